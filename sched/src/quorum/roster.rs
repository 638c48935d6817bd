//! The member list and its changes.
//!
//! Both a leader ([`super::lease`]) and a candidate for a new epoch ([`super::founding`]) need a majority of the member list.
//! That is safe only while any two such majorities share a node. A change of the list would break this, so it goes through a
//! joint stage, like Raft's membership changes (Ongaro, "Consensus: Bridging Theory and Practice", 4.3): while some node may know
//! only the old list, a majority means one of the old list and one of the new.

use crate::state::{Key, Resource, Revision, Store};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const ROSTERS: Resource = Resource::fixed("rosters.gaggle.dev");
const NAME: &str = "flock";

/// How many evicted keys are remembered. Past it the oldest name (in order of peer ids) is forgotten, which only means that
/// such a node, if it still exists and is switched on, could join again.
pub const EVICTED_LIMIT: usize = 1024;

/// The members by peer ID, alive or not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The peer IDs of the current members.
    pub members: BTreeSet<String>,
    /// The members before the last change, until a majority of them is known to have recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<BTreeSet<String>>,
    /// Evicted peers, with their former names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub evicted: BTreeMap<String, String>,
}

/// Present and total members, in the set that lacks most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count {
    /// The number of members that are present.
    pub there: usize,
    /// The number of members in the set.
    pub of: usize,
}

impl Roster {
    /// Where the roster is kept in the scheduling state. No client sees this resource.
    pub fn key() -> Key {
        Key::new(ROSTERS, "", NAME)
    }

    /// The roster that a store holds and the revision it was written at; `None` before a group's first.
    pub fn of(store: &Store) -> Option<(Self, Revision)> {
        let object = store.get(&Self::key())?;
        let roster = serde_json::from_value(object.value().get("roster")?.clone()).ok()?;
        Some((roster, object.revision()))
    }

    /// The object to store.
    pub fn object(&self) -> serde_json::Value {
        serde_json::json!({"metadata": {"name": NAME}, "roster": self})
    }

    /// The sets that each need a majority.
    pub(super) fn sets(&self) -> impl Iterator<Item = &BTreeSet<String>> {
        std::iter::once(&self.members).chain(&self.before)
    }

    /// Whether a peer is on the current or the previous list.
    pub fn names(&self, peer: &str) -> bool {
        self.sets().any(|set| set.contains(peer))
    }

    /// Whether a majority of both the old and the new members is present.
    pub fn has_majority(&self, there: impl Fn(&str) -> bool) -> bool {
        self.sets().all(|set| is_majority(set, &there))
    }

    /// The count to show to users: that of the set which lacks most.
    pub fn count(&self, there: impl Fn(&str) -> bool) -> Count {
        let counts = self.sets().map(|set| Count { there: present(set, &there), of: set.len() });
        let lacks = |count: &Count| (count.of / 2 + 1).saturating_sub(count.there);
        counts.max_by_key(lacks).unwrap_or(Count { there: 0, of: 0 })
    }

    /// The next step towards these members, if one is due: into the joint stage, or out of it.
    ///
    /// `noted` says of a peer whether it has durably noted this very roster.
    pub fn next(&self, wanted: &BTreeSet<String>, noted: impl Fn(&str) -> bool) -> Option<Self> {
        match &self.before {
            Some(before) => is_majority(before, &noted).then(|| Self { before: None, ..self.clone() }),
            None if *wanted == self.members => None,
            // The old list is empty, so it needs no joint stage.
            None if self.members.is_empty() => Some(Self { members: wanted.clone(), ..self.clone() }),
            None => {
                let before = Some(self.members.clone());
                Some(Self { members: wanted.clone(), before, ..self.clone() })
            }
        }
    }

    /// With this peer refused from now on. The members change on their own, by [`Roster::next`].
    pub fn evicting(&self, peer: &str, name: &str) -> Self {
        let mut roster = self.clone();
        roster.evicted.insert(peer.to_owned(), name.to_owned());
        while roster.evicted.len() > EVICTED_LIMIT {
            roster.evicted.pop_first();
        }
        roster
    }
}

fn present(set: &BTreeSet<String>, there: &impl Fn(&str) -> bool) -> usize {
    set.iter().filter(|peer| there(peer)).count()
}

/// More than half. An empty set always has a majority.
fn is_majority(set: &BTreeSet<String>, there: &impl Fn(&str) -> bool) -> bool {
    set.is_empty() || present(set, there) * 2 > set.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(peers: &str) -> BTreeSet<String> {
        peers.split_whitespace().map(str::to_owned).collect()
    }

    fn roster(members: &str) -> Roster {
        Roster { members: set(members), ..Roster::default() }
    }

    #[test]
    fn half_is_no_majority() {
        let four = roster("a b c d");
        assert!(!four.has_majority(|peer| "a b".contains(peer)));
        assert!(four.has_majority(|peer| "a b c".contains(peer)));
        assert_eq!(four.count(|peer| "a b".contains(peer)), Count { there: 2, of: 4 });
    }

    #[test]
    fn a_change_needs_both_majorities_until_the_old_members_know_of_it() {
        let wanted = set("a c d e f");
        let joint = roster("a b c").next(&wanted, |_| true).expect("a change is due");
        assert_eq!((&joint.members, &joint.before), (&wanted, &Some(set("a b c"))));
        assert!(!joint.has_majority(|peer| "a b c".contains(peer)), "three of the new five are missing");
        assert!(!joint.has_majority(|peer| "d e f".contains(peer)), "none of the old ones");
        assert!(joint.has_majority(|peer| "a c d".contains(peer)));

        assert_eq!(joint.next(&wanted, |peer| peer == "a"), None, "one of three has noted it");
        assert_eq!(joint.next(&set("a"), |peer| peer == "a"), None, "no second change during the first");
        let settled = joint.next(&wanted, |peer| "a b".contains(peer)).expect("two of three have");
        assert_eq!(settled, roster("a c d e f"));
        assert_eq!(settled.next(&wanted, |_| true), None);
    }

    #[test]
    fn the_first_members_need_no_joint_stage() {
        assert_eq!(Roster::default().next(&set("a"), |_| false), Some(roster("a")));
    }

    #[test]
    fn it_is_read_back_as_it_was_stored() {
        let mut store = Store::default();
        assert_eq!(Roster::of(&store), None);
        let roster = roster("a b").next(&set("a"), |_| false).unwrap().evicting("b", "bob");
        let write = crate::state::Write::put(Roster::key(), roster.object(), crate::state::Expect::Absent);
        let applied = store.apply(&write.into()).unwrap();
        assert_eq!(Roster::of(&store), Some((roster, applied.revision)));
    }

    #[test]
    fn evictions_are_bounded() {
        let mut full = Roster::default();
        for n in 0..=EVICTED_LIMIT {
            full = full.evicting(&format!("{n:05}"), "x");
        }
        assert_eq!(full.evicted.len(), EVICTED_LIMIT);
        assert!(full.evicted.contains_key("01024") && !full.evicted.contains_key("00000"));
    }
}
