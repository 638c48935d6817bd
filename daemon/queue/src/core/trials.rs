//! A node's first tasks. A broken node fails tasks at once, and so would take them all before another node had shown that they can
//! succeed. That comparison is how the client finds faulty nodes.

use super::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MAX_FAILURES: u32 = 3;
/// Long enough for a worker to start elsewhere.
const PAUSE: Duration = Duration::from_secs(4);

/// What a node may get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Allowance {
    /// One task, once the last is reported.
    One,
    Nothing,
    Any,
}

#[derive(Clone, Copy)]
enum Trial {
    Failing { count: u32 },
    Paused { until: Duration },
    Passed,
}

#[derive(Default)]
pub(super) struct Trials(BTreeMap<Node, Trial>);

impl Trials {
    pub(super) fn note_success(&mut self, node: &Node) {
        self.0.insert(node.clone(), Trial::Passed);
    }

    pub(super) fn note_failure(&mut self, node: &Node, now: Duration) {
        let trial = self.0.entry(node.clone()).or_insert(Trial::Failing { count: 0 });
        match trial {
            Trial::Failing { count } if *count + 1 < MAX_FAILURES => *count += 1,
            Trial::Failing { .. } => *trial = Trial::Paused { until: now + PAUSE },
            Trial::Paused { .. } | Trial::Passed => {}
        }
    }

    pub(super) fn allowance(&self, node: &Node, ready: &BTreeSet<Node>, now: Duration) -> Allowance {
        // The command is at fault then, and the user should learn that soon.
        let another_fails =
            || self.0.iter().any(|(other, trial)| other != node && !matches!(trial, Trial::Passed));
        match self.0.get(node) {
            _ if ready.len() < 2 => Allowance::Any,
            None | Some(Trial::Failing { .. }) => Allowance::One,
            Some(Trial::Paused { until }) if now < *until && !another_fails() => Allowance::Nothing,
            Some(_) => Allowance::Any,
        }
    }

    /// The nodes that get nothing now.
    pub(super) fn paused(&self, ready: &BTreeSet<Node>, now: Duration) -> impl Iterator<Item = &Node> {
        self.0.keys().filter(move |node| self.allowance(node, ready, now) == Allowance::Nothing)
    }
}
