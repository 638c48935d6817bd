//! The voters' consent to a new epoch.
//!
//! A majority of the members may hold no copy of the latest commits, which only a majority of the voters is sure to have.
//! So a candidate also needs the promise of every voter that it can reach, and a voter that can still be elected withholds
//! it. Slow voters thus lose nothing and cause no epoch.

use super::founding::NoPromise;
use super::roster::Roster;
use std::collections::BTreeSet;

/// Voters that have produced no leader in this time count as stuck. They no longer object, and are not waited for.
pub(crate) const STUCK_AFTER_MS: u64 = 120_000;

/// What a voter knows when it is asked whether it would promise a new epoch.
#[derive(Clone, Copy, Debug)]
pub struct Prospect {
    /// It may stand for election, and reaches a quorum of voters whose replicas are no newer than its own. Without that
    /// condition, one that was voted out and never told would object by the voters that it remembers.
    pub could_win: bool,
    /// Raft has a leader with a quorum, which has committed in its term. One that asks for no leases then has stepped aside
    /// for a new epoch.
    pub has_leader: bool,
    /// How long it has granted no lease.
    pub unled_ms: u64,
}

impl Prospect {
    /// Whether it refuses, because an election will do.
    pub fn objects(self) -> bool {
        self.could_win && !self.has_leader && self.unled_ms < STUCK_AFTER_MS
    }
}

/// The answers to one round of a candidate's requests.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    promised: BTreeSet<String>,
    awaited: BTreeSet<String>,
}

impl Tally {
    /// `voters` are the other voters that the candidate reaches. It has granted no lease for `unled_ms`.
    pub fn new(candidate: String, voters: BTreeSet<String>, unled_ms: u64) -> Self {
        let awaited = if unled_ms < STUCK_AFTER_MS { voters } else { BTreeSet::new() };
        Self { promised: [candidate].into(), awaited }
    }

    /// `None` is from a peer that cannot promise, and has no objection: its disk has failed, or it does not know the candidate.
    pub fn note(&mut self, peer: &str, answer: Option<Result<(), &NoPromise>>) {
        if answer == Some(Ok(())) {
            self.promised.insert(peer.to_owned());
        }
        if matches!(answer, None | Some(Ok(()) | Err(NoPromise::Unsure | NoPromise::OtherGroup))) {
            self.awaited.remove(peer);
        }
    }

    /// The voters that have refused, or not answered yet.
    pub fn awaited(&self) -> &BTreeSet<String> {
        &self.awaited
    }

    /// Whether the candidate may go on.
    pub fn is_won(&self, roster: &Roster) -> bool {
        self.awaited.is_empty() && roster.has_majority(|peer| self.promised.contains(peer))
    }
}

#[cfg(test)]
mod tests {
    use super::super::founding::Position;
    use super::*;

    fn names(text: &str) -> BTreeSet<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn a_majority_of_members_is_not_enough_while_a_reachable_voter_is_silent_or_refuses() {
        let roster = Roster { members: names("a b c v w"), ..Roster::default() };
        let with_majority = |unled_ms| {
            let mut tally = Tally::new("a".into(), names("v"), unled_ms);
            ["b", "c"].into_iter().for_each(|peer| tally.note(peer, Some(Ok(()))));
            tally
        };
        assert!(!with_majority(STUCK_AFTER_MS - 1).is_won(&roster));
        assert!(with_majority(STUCK_AFTER_MS).is_won(&roster));
        for (answer, is_won) in [
            (Some(Ok(())), true),
            (None, true),
            (Some(Err(&NoPromise::Unsure)), true),
            (Some(Err(&NoPromise::Led)), false),
            (Some(Err(&NoPromise::Passed(9))), false),
            (Some(Err(&NoPromise::Newer(Position::default()))), false),
        ] {
            let mut tally = with_majority(0);
            tally.note("v", answer);
            assert_eq!(tally.is_won(&roster), is_won, "{answer:?}");
        }
        let mut minority = Tally::new("a".into(), names("v"), 0);
        minority.note("v", Some(Ok(())));
        minority.note("b", None);
        assert!(!minority.is_won(&roster));
    }

    #[test]
    fn a_voter_objects_only_while_an_election_can_help() {
        let electing = Prospect { could_win: true, has_leader: false, unled_ms: STUCK_AFTER_MS - 1 };
        assert!(electing.objects());
        assert!(!Prospect { could_win: false, ..electing }.objects());
        assert!(!Prospect { has_leader: true, ..electing }.objects());
        assert!(!Prospect { unled_ms: STUCK_AFTER_MS, ..electing }.objects());
    }
}
