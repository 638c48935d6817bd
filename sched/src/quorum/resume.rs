//! Resuming a cluster without the nodes that stopped last.
//!
//! The member list shrinks as nodes are switched off, so those that return first may have no quorum by
//! it. If they are more than half of the recently seen nodes, the one with the newest replica starts a
//! new group. The missing members may still run elsewhere, so at-most-once pods wait for them.

use super::founding::Situation;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// How long the missing members are waited for after the last arrival. It is longer than the wait before
/// a new epoch, which loses nothing and is preferred.
pub(crate) const WAIT_MS: u64 = 15_000;
/// The head start of each node with a newer replica.
const TURN_MS: u64 = 5_000;

/// Whether a node should resume the cluster without its missing members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// More than half of the member list is present: an election or a new epoch restores quorum.
    NotNeeded,
    /// Half or fewer of the members and recently seen nodes are present.
    TooFew,
    /// Enough nodes are present, but the missing members or a node with a newer replica still have time.
    Wait,
    /// Start a new group from this node's replica.
    Resume,
}

/// `recent` holds the peer ids of the recently seen nodes. `quiet_ms` is how long there has been neither
/// quorum nor a change in the set of live nodes.
pub fn next(situation: &Situation, recent: &BTreeSet<String>, quiet_ms: u64) -> Step {
    let Situation { me, position, roster, survivors, .. } = situation;
    let is_present = |peer: &str| peer == *me || survivors.iter().any(|survivor| survivor.peer == peer);
    if roster.has_majority(is_present) {
        return Step::NotNeeded;
    }
    let known = || recent.union(&roster.members);
    if known().filter(|peer| is_present(peer)).count() * 2 <= known().count() {
        return Step::TooFew;
    }
    let ahead = survivors
        .iter()
        .filter(|other| (other.position, Reverse(other.peer.as_str())) > (*position, Reverse(*me)));
    if quiet_ms < WAIT_MS + TURN_MS * ahead.count() as u64 { Step::Wait } else { Step::Resume }
}

#[cfg(test)]
mod tests {
    use super::super::founding::{FoundingRules, Position, Survivor};
    use super::super::roster::Roster;
    use super::*;

    /// Nodes are letters. A later letter stopped later and has a newer replica.
    fn step(me: char, others: &str, members: &str, recent: &str, quiet_ms: u64) -> Step {
        let set = |peers: &str| peers.chars().map(String::from).collect();
        let position = |peer: char| Position { term: peer.into(), ..Position::default() };
        let survivors: Vec<_> =
            others.chars().map(|peer| Survivor { peer: peer.into(), position: position(peer) }).collect();
        let situation = Situation {
            me: &me.to_string(),
            position: position(me),
            roster: &Roster { members: set(members), ..Roster::default() },
            survivors: &survivors,
            unled_ms: 0,
            rules: &FoundingRules::default(),
        };
        next(&situation, &set(recent), quiet_ms)
    }

    #[test]
    fn the_newest_replica_of_a_majority_resumes_after_the_wait() {
        assert_eq!(step('b', "a", "c", "abc", WAIT_MS - 1), Step::Wait);
        assert_eq!(step('b', "a", "c", "abc", WAIT_MS), Step::Resume);
        assert_eq!(step('a', "b", "bc", "abc", WAIT_MS), Step::Wait);
        assert_eq!(step('a', "c", "c", "abc", WAIT_MS), Step::NotNeeded);
    }

    #[test]
    fn half_or_fewer_never_resume() {
        assert_eq!(step('a', "", "bc", "abc", u64::MAX), Step::TooFew);
        assert_eq!(step('b', "a", "cd", "abcd", u64::MAX), Step::TooFew);
        assert_eq!(step('a', "xy", "bc", "abc", u64::MAX), Step::TooFew, "unknown nodes do not count");
    }
}
