//! Leader leases.
//!
//! A few times a second, the leader asks every member for a lease. It is active (commits, reconciles, schedules) only while it
//! holds leases from a majority of the member list. A node grants leases to one lineage at a time, and to another only after its
//! earlier leases have expired. Two majorities share a node, so two leaders are never active at once.
//!
//! The clock bound: a lease lasts [`LEASE_MS`] on the leader's clock from its *request*; the node holds for [`HOLD_MS`] on its
//! own clock from its *answer*. So clocks need not agree on the time. Within one lease their rates must not differ by more than
//! `HOLD_MS : LEASE_MS`, and they must run during suspend (Linux: `CLOCK_BOOTTIME`).

use super::founding::AFTER_START_MS;
use super::roster::{Count, Roster};
use crate::state::{Lineage, Revision};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long a lease is valid, from the leader's request.
pub const LEASE_MS: u64 = 2_000;
/// How long after answering a node supports no other lineage: a quarter longer, to allow for clock drift.
pub const HOLD_MS: u64 = 2_500;
/// How often the leader asks unless all answer promptly. Several times per lease, so that one lost answer is no lost lease.
pub const ASK_EVERY_MS: u64 = 300;

/// How long a member must report a later epoch before the leader steps aside: the recovery that it promised may be about to
/// succeed. Shorter than an inactive leader's wait before it resigns, since a successor would restart the count.
pub(crate) const BEYOND_MS: u64 = 3_000;
/// How long a leader that steps aside requests no leases, not even its own: until all leases have expired and the nodes present
/// have had time to recover. It may be the candidate itself, and have just started.
pub const STEP_ASIDE_MS: u64 = HOLD_MS + AFTER_START_MS + 3_000;

/// The leases that a leader holds in one term.
#[derive(Clone, Debug, Default)]
pub struct Leases {
    of: BTreeMap<String, Lease>,
    /// The peers that are past this leader's epoch, with the time of the first request that each refused.
    beyond: BTreeMap<String, u64>,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    asked_ms: u64,
    noted: Revision,
}

/// Whether a leader has quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants' comments explain their fields")]
pub enum Standing {
    /// It holds a majority of leases until then, even if none is renewed.
    Quorate { until_ms: u64 },
    /// It holds too few leases. The count is of the members whose lease is valid.
    Waits(Count),
}

impl Leases {
    /// Records a lease requested at `asked_ms`. `noted` is the revision of the peer's newest fsynced member list.
    pub fn granted(&mut self, peer: &str, asked_ms: u64, noted: Revision) {
        self.beyond.remove(peer);
        let lease = self.of.entry(peer.to_owned()).or_insert(Lease { asked_ms, noted });
        // Answers may overtake each other.
        lease.asked_ms = lease.asked_ms.max(asked_ms);
        lease.noted = lease.noted.max(noted);
    }

    /// A peer no longer grants leases: it has promised another epoch, or follows another group.
    pub fn refused(&mut self, peer: &str) {
        self.of.remove(peer);
    }

    /// A peer is past this leader's epoch and grants it no more leases: [`NoLease::Passed`], or [`NoLease::Elsewhere`] with a
    /// newer epoch of the same group. That recovery may have failed or been lost.
    pub fn passed(&mut self, peer: &str, asked_ms: u64) {
        self.refused(peer);
        self.beyond.entry(peer.to_owned()).or_insert(asked_ms);
    }

    /// Whether this leader should stop requesting leases for [`STEP_ASIDE_MS`]. Members are permanently past its epoch, so it
    /// would lead without them and could not make them voters. Without a leader, the group recovers into an epoch that all
    /// members can follow.
    pub fn steps_aside(&self, roster: &Roster, now_ms: u64) -> bool {
        let long = |since: u64| now_ms.saturating_sub(since) >= BEYOND_MS;
        self.beyond.iter().any(|(peer, since)| long(*since) && roster.names(peer))
    }

    /// Whether a peer's lease counts now.
    pub fn holds(&self, peer: &str, now_ms: u64) -> bool {
        self.of.get(peer).is_some_and(|lease| now_ms.saturating_sub(lease.asked_ms) < LEASE_MS)
    }

    /// Whether a peer has recorded the member list of this revision.
    pub fn noted(&self, peer: &str, roster: Revision) -> bool {
        self.of.get(peer).is_some_and(|lease| lease.noted >= roster)
    }

    /// Whether the leader has quorum at `now_ms`. Its own lease counts too.
    pub fn standing(&self, roster: &Roster, now_ms: u64) -> Standing {
        let there = |peer: &str| self.holds(peer, now_ms);
        if !roster.has_majority(there) {
            return Standing::Waits(roster.count(there));
        }
        // Leases expire one by one; the set that loses its majority first decides.
        let ends = roster.sets().filter_map(|set| {
            let ends = set.iter().filter_map(|peer| self.of.get(peer)).map(|lease| lease.asked_ms + LEASE_MS);
            let mut ends: Vec<u64> = ends.collect();
            ends.sort_unstable_by_key(|end| std::cmp::Reverse(*end));
            ends.get(set.len() / 2).copied()
        });
        // An empty member list needs no leases, and the answer is valid for one lease period.
        Standing::Quorate { until_ms: ends.min().unwrap_or(now_ms + LEASE_MS) }
    }
}

/// How long a sole voter waits for more voters before it commits anyway.
pub(crate) const GROW_WITHIN_MS: u64 = 10_000;
/// The smallest voter set that survives the loss of one voter.
const COMPANY: usize = 3;

/// Whether a leader with this many voters may commit yet. A write acknowledged by a single voter is lost with it, so the leader
/// waits for more voters if enough nodes are available (`there`, of which at most `max_voters` vote).
pub fn may_order(voters: usize, there: usize, max_voters: usize, leads_for_ms: u64) -> bool {
    let has_company = there.min(max_voters) >= COMPANY;
    !has_company || voters >= COMPANY || leads_for_ms >= GROW_WITHIN_MS
}

/// A node's durable promises. They are on disk before any answer that depends on them is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromiseRecord {
    /// The lineage whose leader gets leases; `None` before the first lease.
    pub given: Option<Lineage>,
    /// The epoch of the same group that this node has promised.
    #[serde(rename = "pledge")]
    pub promise: Option<Promise>,
    /// Revision of the newest member list seen in that group.
    pub roster: Revision,
    /// Earlier promises were lost to disk damage. The node promises nothing until `given` is newer than the lineage that the lost
    /// record may have covered.
    #[serde(default)]
    pub unsure: bool,
    /// Promises in up to [`LEFT`] other groups, most recently left last. A node may return to a group, and must remember which
    /// epoch it promised there.
    #[serde(default)]
    pub(crate) left: Vec<Left>,
}

/// A cluster has one group, or a few during a partition. Beyond this limit, the group left first is forgotten.
const LEFT: usize = 16;

/// A node's promises in a group that it has left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Left {
    pub group: String,
    /// The epoch whose leader got leases last.
    pub given: u64,
    /// The highest epoch that got a lease or a promise.
    pub reached: u64,
    pub roster: Revision,
}

impl PromiseRecord {
    /// What was promised in this group, the present one or one that was left.
    fn of(&self, group: &str) -> Option<Left> {
        match self.given.as_ref().filter(|given| given.group == group) {
            Some(given) => {
                let promised = self.promise.as_ref().map_or(0, |promise| promise.epoch);
                let reached = given.epoch.max(promised);
                Some(Left { group: group.to_owned(), given: given.epoch, reached, roster: self.roster })
            }
            None => self.left.iter().find(|left| left.group == group).cloned(),
        }
    }

    /// The record of a node that moves to another group, before it grants anything there.
    fn leaving_for(self, group: &str) -> Self {
        let now = self.given.as_ref().and_then(|given| self.of(&given.group));
        let roster = self.of(group).map_or(Revision::default(), |there| there.roster);
        let mut left = self.left;
        left.retain(|left| left.group != group);
        left.extend(now);
        let surplus = left.len().saturating_sub(LEFT);
        left.drain(..surplus);
        Self { given: None, promise: None, roster, unsure: self.unsure, left }
    }
}

/// A promise to support this candidate's epoch, and no older one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// The epoch that the candidate wants to start.
    pub epoch: u64,
    pub(crate) to: String,
}

/// Why a node gives a leader no lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum NoLease {
    #[error("this node follows no group yet")]
    NoGroup,
    #[error("this node follows epoch {} of group {}", .0.epoch, .0.group)]
    Elsewhere(Lineage),
    #[error("this node has moved to epoch {0}")]
    Passed(u64),
    #[error("a leader of epoch {} of group {} may still hold a lease from this node", .0.epoch, .0.group)]
    Held(Lineage),
}

/// The member's side: its leases and promises.
///
/// The caller writes a changed [`Grants::record`] to disk before it sends the answer that changed it.
#[derive(Clone, Debug)]
pub struct Grants {
    record: PromiseRecord,
    /// Until then a leader of `record.given` may count on this node. Also set at startup, since leases granted just before a
    /// restart are unknown.
    held_until_ms: u64,
}

impl Grants {
    /// A node that starts at `now_ms` with the record from its disk.
    pub fn new(record: PromiseRecord, now_ms: u64) -> Self {
        Self { record, held_until_ms: now_ms + HOLD_MS }
    }

    /// A node that starts at `now_ms` with an unreadable record. Its replica is no substitute: it may be older, or of another
    /// lineage. So the node waits out any lease that it may have granted, whichever leader asks.
    pub fn lost(now_ms: u64) -> Self {
        let record = PromiseRecord { unsure: true, ..PromiseRecord::default() };
        Self { record, held_until_ms: now_ms + HOLD_MS }
    }

    /// The durable part, which the caller writes to disk whenever it changes.
    pub fn record(&self) -> &PromiseRecord {
        &self.record
    }

    /// Whether some leader may still count on this node.
    pub fn is_held(&self, now_ms: u64) -> bool {
        (self.record.given.is_some() || self.record.unsure) && now_ms < self.held_until_ms
    }

    /// Whether this node has promised, or granted leases to, a later epoch. It then takes no part in this lineage.
    pub fn has_passed(&self, lineage: &Lineage) -> bool {
        self.reached(&lineage.group) > lineage.epoch
    }

    /// The highest epoch of a group that this node has promised anything to; 0 if none.
    pub fn reached(&self, group: &str) -> u64 {
        self.record.of(group).map_or(0, |promised| promised.reached)
    }

    /// What was promised in a group.
    pub(super) fn promised(&self, group: &str) -> Option<Left> {
        self.record.of(group)
    }

    /// Records the member list revision in force in that lineage, according to this node's replica; 0 if it has none yet.
    ///
    /// A newer list recorded in an older epoch was not carried over: too few nodes had recorded it for it to count. Keeping it
    /// would refuse every candidate that uses the list in force, forever.
    ///
    /// Nothing is recorded for a group that has had no lease yet while the record covers another group.
    pub fn note_roster(&mut self, of: &Lineage, roster: Revision) {
        if self.record.given.as_ref().is_some_and(|given| given.group != of.group) {
            return;
        }
        let noted = self.record.roster;
        let is_history = self.record.given.as_ref() == Some(of) && noted.epoch() < of.epoch;
        self.record.roster =
            if is_history && roster > Revision::default() { roster } else { noted.max(roster) };
    }

    /// Grants a lease if this node follows exactly that lineage (`mine`), is not past it, and no leader of another lineage can
    /// still count on this node.
    ///
    /// # Errors
    /// The reason for the refusal; nothing has changed.
    pub fn grant(&mut self, leader: &Lineage, mine: Option<&Lineage>, now_ms: u64) -> Result<(), NoLease> {
        let mine = mine.ok_or(NoLease::NoGroup)?;
        if mine != leader {
            return Err(NoLease::Elsewhere(mine.clone()));
        }
        if self.has_passed(leader) {
            return Err(NoLease::Passed(self.reached(&leader.group)));
        }
        if self.record.given.as_ref() != Some(leader) {
            if self.is_held(now_ms) {
                return Err(NoLease::Held(self.record.given.clone().unwrap_or_else(|| leader.clone())));
            }
            // A node that does not know which lineage the lost record covered learns it here, and stays unsure.
            let unsure = self.record.unsure && self.record.given.is_none();
            let record = self.record_for(&leader.group);
            self.record = PromiseRecord { given: Some(leader.clone()), unsure, ..record };
        }
        self.held_until_ms = self.held_until_ms.max(now_ms + HOLD_MS);
        Ok(())
    }

    /// Promises an epoch of the group that this node follows; see [`super::founding::promise`].
    pub(super) fn promise(&mut self, mine: &Lineage, promise: Promise) {
        let record = self.record_for(&mine.group);
        let given = record.given.clone().or_else(|| Some(mine.clone()));
        self.record = PromiseRecord { given, promise: Some(promise), unsure: false, ..record };
    }

    /// The record as it applies to this group.
    fn record_for(&self, group: &str) -> PromiseRecord {
        match self.record.given.as_ref().is_some_and(|given| given.group == group) {
            true => self.record.clone(),
            false => self.record.clone().leaving_for(group),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roster(members: &str) -> Roster {
        Roster { members: members.split_whitespace().map(str::to_owned).collect(), ..Roster::default() }
    }

    fn lineage(epoch: u64) -> Lineage {
        Lineage { group: "g".into(), epoch }
    }

    #[test]
    fn a_leader_acts_until_its_majority_has_run_out() {
        let roster = roster("a b c");
        let mut leases = Leases::default();
        leases.granted("a", 1_000, Revision::default());
        assert_eq!(leases.standing(&roster, 1_000), Standing::Waits(Count { there: 1, of: 3 }));
        leases.granted("b", 400, Revision::default());
        assert_eq!(leases.standing(&roster, 1_000), Standing::Quorate { until_ms: 2_400 });
        assert_eq!(leases.standing(&roster, 2_399), Standing::Quorate { until_ms: 2_400 });
        assert_eq!(leases.standing(&roster, 2_400), Standing::Waits(Count { there: 1, of: 3 }));
        leases.granted("c", 2_000, Revision::default());
        assert_eq!(leases.standing(&roster, 2_400), Standing::Quorate { until_ms: 3_000 });
        leases.refused("c");
        assert_eq!(leases.standing(&roster, 2_400), Standing::Waits(Count { there: 1, of: 3 }));
    }

    #[test]
    fn an_old_answer_that_comes_late_does_not_shorten_a_lease() {
        let mut leases = Leases::default();
        leases.granted("a", 900, Revision(7));
        leases.granted("a", 300, Revision(5));
        assert!(leases.holds("a", 900 + LEASE_MS - 1) && leases.noted("a", Revision(7)));
        assert!(!leases.holds("a", 900 + LEASE_MS));
    }

    #[test]
    fn a_leader_steps_aside_for_members_who_have_gone_beyond_its_epoch() {
        let mut leases = Leases::default();
        leases.passed("b", 1_000);
        leases.passed("x", 0);
        leases.passed("b", 5_000);
        assert!(!leases.steps_aside(&roster("a b c"), 1_000 + BEYOND_MS - 1));
        assert!(leases.steps_aside(&roster("a b c"), 1_000 + BEYOND_MS));
        assert!(!leases.steps_aside(&roster("a c"), 99_999), "x and b are strangers");
        leases.granted("b", 5_300, Revision::default());
        assert!(!leases.steps_aside(&roster("a b c"), 99_999), "it has come back, with the epoch");
    }

    #[test]
    fn strangers_do_not_count() {
        let mut leases = Leases::default();
        for peer in ["x", "y", "z", "a"] {
            leases.granted(peer, 0, Revision::default());
        }
        assert_eq!(leases.standing(&roster("a b c"), 10), Standing::Waits(Count { there: 1, of: 3 }));
    }

    #[test]
    fn a_node_leases_only_to_the_lineage_it_follows_and_not_below_its_promise() {
        let mut grants = Grants::new(PromiseRecord::default(), 0);
        assert_eq!(grants.grant(&lineage(1), None, 5), Err(NoLease::NoGroup));
        assert_eq!(grants.grant(&lineage(1), Some(&lineage(2)), 5), Err(NoLease::Elsewhere(lineage(2))));
        assert!(!grants.is_held(6), "a refusal holds nothing, and nothing was given before");
        assert_eq!(grants.grant(&lineage(1), Some(&lineage(1)), 5), Ok(()));
        assert!(grants.is_held(5 + HOLD_MS - 1) && !grants.is_held(5 + HOLD_MS));
        grants.promise(&lineage(1), Promise { epoch: 2, to: "a".into() });
        assert_eq!(grants.grant(&lineage(1), Some(&lineage(1)), 6), Err(NoLease::Passed(2)));
        assert_eq!(grants.grant(&lineage(2), Some(&lineage(2)), 5 + HOLD_MS), Ok(()));
        assert_eq!(grants.grant(&lineage(1), Some(&lineage(1)), 99_999), Err(NoLease::Passed(2)));
    }

    #[test]
    fn a_node_that_lost_its_record_waits_out_what_it_may_have_given() {
        let mut grants = Grants::lost(1_000);
        let early = grants.grant(&lineage(1), Some(&lineage(1)), 1_000 + HOLD_MS - 1);
        assert_eq!(early, Err(NoLease::Held(lineage(1))));
        assert_eq!(grants.grant(&lineage(1), Some(&lineage(1)), 1_000 + HOLD_MS), Ok(()));
        assert!(grants.record().unsure, "it may have pledged itself beyond that");
        assert_eq!(grants.grant(&lineage(2), Some(&lineage(2)), 1_000 + 2 * HOLD_MS), Ok(()));
        assert!(!grants.record().unsure, "what it promised before is history");
    }

    #[test]
    fn a_founder_orders_nothing_before_others_vote_if_they_can() {
        assert!(may_order(1, 1, 7, 0) && may_order(1, 2, 7, 0), "nobody could vote beside it");
        assert!(!may_order(1, 3, 7, 0) && !may_order(1, 5, 7, GROW_WITHIN_MS - 1));
        assert!(may_order(3, 5, 7, 0));
        assert!(may_order(1, 5, 1, 0), "one voter is what its owner asked for");
        assert!(may_order(1, 5, 7, GROW_WITHIN_MS), "they do not come to vote");
    }

    #[test]
    fn both_sets_of_a_joint_roster_bound_how_long_a_leader_acts() {
        let joint = roster("a b c").next(&roster("c d e").members, |_| false).unwrap();
        let mut leases = Leases::default();
        for (peer, asked_ms) in [("a", 500), ("b", 400), ("c", 300), ("d", 100), ("e", 0)] {
            leases.granted(peer, asked_ms, Revision::default());
        }
        assert_eq!(leases.standing(&joint, 600), Standing::Quorate { until_ms: 2_100 });
    }

    #[test]
    fn a_roster_that_a_founding_went_on_without_is_forgotten_when_its_state_is_seen() {
        let at = |epoch, n| Revision(Revision::first_of(epoch).0 + n);
        let mut grants = Grants::new(PromiseRecord::default(), 0);
        grants.grant(&lineage(2), Some(&lineage(2)), HOLD_MS).unwrap();
        grants.note_roster(&lineage(2), at(1, 3));
        grants.note_roster(&lineage(2), at(2, 5));
        grants.note_roster(&lineage(2), at(2, 4));
        assert_eq!(grants.record().roster, at(2, 5), "within an epoch the newest counts");
        grants.grant(&lineage(3), Some(&lineage(3)), 3 * HOLD_MS).unwrap();
        grants.note_roster(&lineage(3), Revision::default());
        assert_eq!(grants.record().roster, at(2, 5), "the new epoch may have carried it over");
        grants.note_roster(&lineage(3), at(1, 3));
        assert_eq!(grants.record().roster, at(1, 3), "it has not");
        grants.note_roster(&lineage(3), at(3, 1));
        grants.note_roster(&lineage(3), at(1, 3));
        assert_eq!(grants.record().roster, at(3, 1));
    }

    #[test]
    fn no_two_lineages_may_count_on_a_node_at_once_also_after_a_restart() {
        let other = Lineage { group: "h".into(), epoch: 9 };
        let mut grants = Grants::new(PromiseRecord::default(), 0);
        grants.grant(&lineage(1), Some(&lineage(1)), 1_000).unwrap();
        grants.note_roster(&lineage(1), Revision(7));
        let held = Err(NoLease::Held(lineage(1)));
        assert_eq!(grants.grant(&other, Some(&other), 1_000 + HOLD_MS - 1), held);

        let mut restarted = Grants::new(grants.record().clone(), 2_000);
        assert_eq!(restarted.grant(&other, Some(&other), 2_000 + HOLD_MS - 1), held);
        assert_eq!(restarted.grant(&lineage(1), Some(&lineage(1)), 2_001), Ok(()), "its own goes on at once");
        assert_eq!(restarted.grant(&other, Some(&other), 2_001 + HOLD_MS), Ok(()));
        let left = Left { group: "g".into(), given: 1, reached: 1, roster: Revision(7) };
        let record = PromiseRecord { given: Some(other), left: vec![left], ..PromiseRecord::default() };
        assert_eq!(restarted.record(), &record, "rosters of different groups do not compare");
    }

    #[test]
    fn what_was_promised_in_a_group_is_not_forgotten_in_the_next_one() {
        let of = |group: &str, epoch| Lineage { group: group.into(), epoch };
        let mut grants = Grants::new(PromiseRecord::default(), 0);
        let mut now = 0;
        let mut serve = |grants: &mut Grants, lineage: &Lineage| {
            now += HOLD_MS;
            grants.grant(lineage, Some(lineage), now)
        };
        serve(&mut grants, &of("g", 5)).unwrap();
        grants.note_roster(&of("g", 5), Revision(70));
        grants.promise(&of("g", 5), Promise { epoch: 6, to: "founder".into() });
        serve(&mut grants, &of("h", 9)).unwrap();
        assert_eq!((grants.record().roster, &grants.record().promise), (Revision::default(), &None));
        grants.note_roster(&of("g", 5), Revision(99));
        assert_eq!(grants.record().roster, Revision::default(), "the word is about another group");
        assert_eq!(serve(&mut grants, &of("g", 5)), Err(NoLease::Passed(6)));
        assert!(grants.has_passed(&of("g", 5)) && !grants.has_passed(&of("g", 6)));
        serve(&mut grants, &of("g", 6)).unwrap();
        assert_eq!((grants.record().roster, grants.reached("h")), (Revision(70), 9));
        for n in 0..2 * LEFT as u64 {
            serve(&mut grants, &of(&format!("n{n}"), 1)).unwrap();
        }
        assert_eq!((grants.record().left.len(), grants.reached("g"), grants.reached("n20")), (LEFT, 0, 1));
    }
}
