//! The choice of the differing buckets that a comparison reconciles. Pure.
//!
//! While clients write, copies always differ by the changes in flight. Reconciling every such bucket would list all documents,
//! for each peer in each round. So a bucket is skipped until it has been quiet for a round, except for a few in rotation, which
//! find lost changes even under continuous writes.

use super::index::{Hash, bucket_of};

/// Busy buckets of one comparison. With more than these differing, each has its turn within 64 comparisons.
const BUSY_PER_COMPARISON: usize = 4;

/// The history of comparisons with one peer. For a new peer, no bucket counts as busy.
pub(super) struct Busy {
    /// This node's hashes at the last comparison.
    before: Vec<Hash>,
    /// The bucket at which the rotation continues.
    turn: u8,
}

impl Busy {
    /// The rotation starts at a different bucket for each peer, so that many peers find a lost change sooner.
    pub(super) fn new(peer: &str) -> Self {
        Self { before: Vec::new(), turn: bucket_of(peer) }
    }

    /// The buckets to go through, given all hashes of both sides.
    pub(super) fn choose(&mut self, ours: &[Hash], theirs: &[Hash]) -> Vec<u8> {
        let differs = |other: &[Hash], bucket: u8| {
            other.get(usize::from(bucket)).is_some_and(|hash| *hash != ours[usize::from(bucket)])
        };
        let in_turn = (0..=u8::MAX).map(|offset| self.turn.wrapping_add(offset));
        let (mut busy, still): (Vec<u8>, Vec<u8>) = in_turn
            .filter(|bucket| differs(theirs, *bucket))
            .partition(|bucket| differs(&self.before, *bucket));
        self.turn = busy.get(BUSY_PER_COMPARISON).copied().unwrap_or(self.turn);
        self.before = ours.to_vec();
        busy.truncate(BUSY_PER_COMPARISON);
        [still, busy].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::super::index::BUCKETS;
    use super::*;
    use std::collections::BTreeSet;

    fn all(n: usize) -> Vec<Hash> {
        vec![[n as u8; 32]; BUCKETS]
    }

    #[test]
    fn a_new_peer_and_what_has_been_still_are_gone_through_at_once() {
        let mut busy = Busy { turn: 0, ..Busy::new("peer") };
        assert_eq!(busy.choose(&all(1), &all(0)).len(), BUCKETS);
        let mut ours = all(2);
        ours[200] = [1; 32];
        assert_eq!(busy.choose(&ours, &all(0)), [200, 0, 1, 2, 3]);
        assert_eq!(busy.choose(&ours, &all(0)).len(), BUCKETS);
        assert!(busy.choose(&ours, &ours).is_empty());
    }

    #[test]
    fn under_endless_writes_a_comparison_is_short_and_every_bucket_has_its_turn() {
        let (mut busy, mut seen) = (Busy::new("peer"), BTreeSet::new());
        busy.choose(&all(0), &all(0));
        for round in 1..=BUCKETS / BUSY_PER_COMPARISON {
            let chosen = busy.choose(&all(round), &all(round - 1));
            assert_eq!(chosen.len(), BUSY_PER_COMPARISON);
            seen.extend(chosen);
        }
        assert_eq!(seen.len(), BUCKETS);
    }
}
