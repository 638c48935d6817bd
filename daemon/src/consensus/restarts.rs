//! A grace period for nodes whose daemon restarts, so that their pods are not replaced meanwhile.

use gaggle_sched::controller::node::NodeReport;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The problem that a node gossips just before its daemon exits for a restart.
pub(crate) const RESTARTING: &str = "the daemon is restarting";
/// After this long, a node that has not returned is treated as failed.
const PATIENCE: Duration = Duration::from_secs(30);

/// By peer: its last report, and when the restart began.
#[derive(Default)]
pub(crate) struct Restarts(BTreeMap<String, (NodeReport, Instant)>);

impl Restarts {
    /// Notes the restarts that were not announced, as after a crash: the `starting` peers that have a report in `previous`,
    /// the last result of [`Self::bridge`].
    pub(crate) fn detect(&mut self, previous: &[NodeReport], starting: &BTreeSet<String>, now: Instant) {
        for last in previous.iter().filter(|last| !last.leaving && starting.contains(&last.peer)) {
            let restarting = NodeReport {
                alive: true,
                since: Duration::ZERO,
                ready: false,
                problem: RESTARTING.to_owned(),
                ..last.clone()
            };
            self.0.entry(last.peer.clone()).or_insert((restarting, now));
        }
    }

    /// Reports a restarting node as alive but not ready, both while it is silent and until its new daemon publishes its metadata.
    pub(crate) fn bridge(&mut self, mut reports: Vec<NodeReport>, now: Instant) -> Vec<NodeReport> {
        for report in &reports {
            if report.problem != RESTARTING {
                self.0.remove(&report.peer);
            } else if !self.0.contains_key(&report.peer) {
                let silent_for = if report.alive { Duration::ZERO } else { report.since };
                let last = NodeReport { alive: true, ..report.clone() };
                self.0.extend(now.checked_sub(silent_for).map(|at| (report.peer.clone(), (last, at))));
            }
        }
        // An expired entry stays while gossip repeats the announcement, or it would start again.
        let is_patient = |at: &Instant| now.duration_since(*at) < PATIENCE;
        self.0.retain(|peer, (_, at)| is_patient(at) || reports.iter().any(|report| report.peer == *peer));
        for (last, _) in self.0.values().filter(|(_, at)| is_patient(at)) {
            reports.retain(|report| report.peer != last.peer);
            reports.push(last.clone());
        }
        reports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What gossip says of the node.
    #[derive(Clone, Copy)]
    enum Gossip {
        Alive(&'static str),
        Dead(&'static str),
        Left,
        Starting,
    }
    use Gossip::{Alive, Dead, Left, Starting};

    /// Whether the node counts as alive after each step, at the given second.
    fn alive(steps: &[(u64, Gossip)]) -> Vec<bool> {
        let mut restarts = Restarts::default();
        let mut reports = Vec::new();
        let start = Instant::now();
        let report = |alive, problem: &str| NodeReport {
            peer: "a".into(),
            alive,
            problem: problem.into(),
            ..NodeReport::default()
        };
        let step = |&(seconds, gossip): &(u64, Gossip)| {
            let now = start + Duration::from_secs(seconds);
            let reported = match gossip {
                Alive(problem) => Some(report(true, problem)),
                Dead(problem) => Some(report(false, problem)),
                Left => Some(NodeReport { leaving: true, ..report(false, "") }),
                Starting => None,
            };
            let starting = BTreeSet::from_iter(reported.is_none().then(|| "a".to_owned()));
            restarts.detect(&reports, &starting, now);
            reports = restarts.bridge(Vec::from_iter(reported), now);
            reports.iter().any(|report| report.alive)
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn a_restart_is_bridged_and_a_later_crash_is_not() {
        let announced = Alive(RESTARTING);
        let silent = Dead(RESTARTING);
        let steps = [(0, announced), (2, silent), (4, Starting), (5, Alive("")), (7, Dead(""))];
        assert_eq!(alive(&steps), [true, true, true, true, false]);
        assert_eq!(
            alive(&[(0, announced), (29, silent), (30, silent), (31, silent)]),
            [true, true, false, false]
        );
    }

    #[test]
    fn a_daemon_that_starts_after_a_crash_is_bridged_for_a_limited_time() {
        let steps = [(0, Alive("")), (1, Starting), (9, Starting), (10, Alive("")), (12, Dead(""))];
        assert_eq!(alive(&steps), [true, true, true, true, false]);
        let steps = [(0, Dead("")), (1, Starting), (30, Starting), (31, Starting), (32, Starting)];
        assert_eq!(alive(&steps), [false, true, true, false, false]);
    }

    #[test]
    fn a_first_start_and_a_return_after_leaving_are_no_restarts() {
        assert_eq!(alive(&[(0, Starting), (1, Left), (2, Starting)]), [false, false, false]);
    }
}
