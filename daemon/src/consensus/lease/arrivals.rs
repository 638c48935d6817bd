//! The leader's wait for results that arriving nodes may bring. Pure.
//!
//! Desired state spreads as soon as two nodes connect, seconds before their groups merge. A Job that finished on the other side
//! looks new until then. So controllers pause until every reachable node has granted a lease and reported that it has nothing to
//! merge.

use gaggle_gossip::PeerId;
use std::collections::{BTreeMap, BTreeSet};

/// How long a node that grants no lease is waited for. It covers the 10 s for which a returning node
/// waits for its own group, and the expiry of its last lease.
const ANSWER_WITHIN_MS: u64 = 20_000;
/// How long a node that is known to bring results is waited for, reachable or not. It covers a restart.
const RETURN_WITHIN_MS: u64 = 30_000;

#[derive(Clone, Copy)]
enum State {
    Unknown {
        since_ms: u64,
    },
    Merging,
    Merged,
    /// Seen in another group, or lost during its merge.
    Expected {
        since_ms: u64,
    },
}

impl State {
    fn pauses(self, now_ms: u64) -> bool {
        match self {
            Self::Unknown { since_ms } => now_ms.saturating_sub(since_ms) < ANSWER_WITHIN_MS,
            Self::Expected { since_ms } => now_ms.saturating_sub(since_ms) < RETURN_WITHIN_MS,
            Self::Merging => true,
            Self::Merged => false,
        }
    }
}

#[derive(Default)]
pub(super) struct Arrivals(BTreeMap<PeerId, State>);

impl Arrivals {
    pub(super) fn granted(&mut self, peer: PeerId, merging: bool) {
        self.0.insert(peer, if merging { State::Merging } else { State::Merged });
    }

    pub(super) fn refused(&mut self, peer: PeerId, now_ms: u64) {
        if let Some(state @ (State::Merging | State::Merged)) = self.0.get_mut(&peer) {
            *state = State::Unknown { since_ms: now_ms };
        }
    }

    pub(super) fn seen_in_other_group(&mut self, peer: PeerId) {
        if let Some(&State::Unknown { since_ms }) = self.0.get(&peer) {
            self.0.insert(peer, State::Expected { since_ms });
        }
    }

    /// Notes which nodes are reachable, and returns whether controllers should wait for one of them.
    pub(super) fn update(&mut self, reachable: &BTreeSet<PeerId>, now_ms: u64) -> bool {
        self.0.retain(|peer, state| match state {
            _ if reachable.contains(peer) => true,
            State::Merging => {
                *state = State::Expected { since_ms: now_ms };
                true
            }
            State::Expected { .. } => state.pauses(now_ms),
            State::Unknown { .. } | State::Merged => false,
        });
        for peer in reachable {
            self.0.entry(*peer).or_insert(State::Unknown { since_ms: now_ms });
        }
        self.0.values().any(|state| state.pauses(now_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_lasts_from_each_connection_to_the_end_of_the_merge() {
        let (peer, mut arrivals) = (PeerId::random(), Arrivals::default());
        assert!(arrivals.update(&[peer].into(), 0));
        arrivals.granted(peer, true);
        assert!(arrivals.update(&[peer].into(), ANSWER_WITHIN_MS));
        arrivals.granted(peer, false);
        assert!(!arrivals.update(&[peer].into(), ANSWER_WITHIN_MS));
        assert!(!arrivals.update(&[].into(), ANSWER_WITHIN_MS));
        assert!(arrivals.update(&[peer].into(), ANSWER_WITHIN_MS));
    }

    #[test]
    fn a_node_that_keeps_refusing_does_not_stop_the_cluster() {
        let (peer, mut arrivals) = (PeerId::random(), Arrivals::default());
        assert!(arrivals.update(&[peer].into(), 0));
        arrivals.refused(peer, ANSWER_WITHIN_MS - 1);
        assert!(!arrivals.update(&[peer].into(), ANSWER_WITHIN_MS));
    }
}
