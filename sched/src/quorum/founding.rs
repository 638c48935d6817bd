//! Recovery into a new epoch, when the voters are lost and a majority of the member list is present.
//!
//! The node with the newest replica asks the others to promise the next epoch to it. With a majority of promises it starts the
//! epoch from its replica. A node promises only if no leader can count on its lease ([`super::lease`]), only to a candidate whose
//! state is at least as new, and once per epoch. So an epoch has one founder, and contains everything that the promising nodes
//! have seen.

use super::lease::{Grants, HOLD_MS, Promise};
use super::roster::{Count, Roster};
use crate::state::{Lineage, Revision};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The wait while a majority of voters is present and running Raft: one of them will be elected. Busy disks or CPUs slow an
/// election, but would slow a recovery even more.
pub(crate) const ELECTS_WITHIN_MS: u64 = 10_000;
/// How long a node that has just started waits for the others, including the voters, to return.
pub(crate) const AFTER_START_MS: u64 = 10_000;

/// How much of a group's history a node holds, including Raft log entries beyond its replica. Greater is newer, as with Raft logs
/// (Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", 5.4.1): a later term outranks a longer tail from
/// an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The epoch of the history. It is compared first.
    pub epoch: u64,
    /// The Raft term of the last entry, even a no-op such as a new leader's first, which commits the entries of earlier terms.
    /// Without it, an earlier leader's leftover tail would outrank later commits.
    pub term: u64,
    /// The revision after the last entry. It is compared last.
    pub revision: Revision,
}

/// Another node of the group that can be reached now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survivor {
    /// Its peer ID.
    pub peer: String,
    /// As last reported; the node may have advanced since.
    pub position: Position,
}

/// The waiting times before a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundingRules {
    /// How long there must be no active leader: longer than any lease or election.
    pub wait_ms: u64,
    /// The head start of each better-placed candidate.
    pub(crate) turn_ms: u64,
}

impl Default for FoundingRules {
    fn default() -> Self {
        Self { wait_ms: HOLD_MS + 500, turn_ms: 1_500 }
    }
}

impl FoundingRules {
    /// The rules for a node that has seen no active leader since startup.
    #[must_use]
    pub fn after_start(self) -> Self {
        Self { wait_ms: self.wait_ms.max(AFTER_START_MS), ..self }
    }

    /// The rules while enough voters are present to elect a leader.
    #[must_use]
    pub fn with_voters(self) -> Self {
        Self { wait_ms: self.wait_ms.max(ELECTS_WITHIN_MS), ..self }
    }
}

/// The input of [`next`].
#[derive(Clone, Debug)]
pub struct Situation<'a> {
    /// This node's peer ID.
    pub me: &'a str,
    /// How much of the history this node holds.
    pub position: Position,
    /// The member list by which this node counts a majority.
    pub roster: &'a Roster,
    /// Of the same group, alive and connected. Not this node.
    pub survivors: &'a [Survivor],
    /// Time since this node last heard an active leader or gave a promise.
    pub unled_ms: u64,
    /// The waiting times to apply.
    pub rules: &'a FoundingRules,
}

/// What a node does next about recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants' comments explain their fields")]
pub enum Step {
    /// There is a leader, or there was one a moment ago.
    Stay,
    /// No majority is present: only an operator can recover.
    TooFew(Count),
    /// It is another node's turn.
    Wait { founder: String },
    /// Ask the others for their promises.
    Ask { why: String },
}

/// Whether this node should start a recovery now, and if not, why.
pub fn next(situation: &Situation) -> Step {
    let Situation { me, roster, survivors, rules, .. } = situation;
    // Before a group's first member list, any node that has heard of the group would be a majority by itself.
    if situation.unled_ms < rules.wait_ms || roster.members.is_empty() {
        return Step::Stay;
    }
    // A non-member stays out unless no member's state is as new as its own. No node promises to a candidate with older state,
    // including this one, whose log may end with the entry that removes it.
    let as_much = |s: &Survivor| roster.names(&s.peer) && s.position >= situation.position;
    if !roster.names(me) && survivors.iter().any(as_much) {
        return Step::Stay;
    }
    let there = |peer: &str| peer == *me || survivors.iter().any(|survivor| survivor.peer == peer);
    if !roster.has_majority(there) {
        return Step::TooFew(roster.count(there));
    }
    let better = better_placed(situation);
    match better.last() {
        Some(founder) if situation.unled_ms < rules.wait_ms.saturating_add(turn_ms(situation, &better)) => {
            Step::Wait { founder: (*founder).clone() }
        }
        _ => {
            let Count { there, of } = roster.count(there);
            Step::Ask { why: format!("there is no leader, and {there} of {of} nodes are reachable") }
        }
    }
}

/// Whether a minority has been alone long enough to continue, if so configured (`after_ms`), and it is this node's turn to start
/// the group.
pub fn is_left_alone(situation: &Situation, after_ms: u64) -> bool {
    let turn_ms = turn_ms(situation, &better_placed(situation));
    situation.roster.names(situation.me) && situation.unled_ms >= after_ms.saturating_add(turn_ms)
}

/// The present nodes that should start the epoch before this one, best last.
fn better_placed<'a>(situation: &Situation<'a>) -> Vec<&'a String> {
    let rank = |position: Position, peer: &'a str| (position, Reverse(peer));
    let mine = rank(situation.position, situation.me);
    let members = situation.survivors.iter().filter(|s| situation.roster.names(&s.peer));
    let mut better: Vec<_> = members.map(|s| (rank(s.position, &s.peer), &s.peer)).collect();
    better.retain(|(rank, _)| *rank > mine);
    better.sort_unstable();
    better.into_iter().map(|(_, peer)| peer).collect()
}

/// Their total head start.
fn turn_ms(situation: &Situation, better: &[&String]) -> u64 {
    u64::try_from(better.len()).unwrap_or(u64::MAX).saturating_mul(situation.rules.turn_ms)
}

/// A candidate's request for a promise of this epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// The group, and the new epoch that the candidate wants to start.
    pub lineage: Lineage,
    /// How much of the history the candidate holds.
    pub position: Position,
    /// The revision of the member list by which the candidate counts its majority.
    pub roster: Revision,
}

/// Whether a node with this member list accepts the request: any member may ask, and a newer list may name nodes that this one
/// does not.
pub fn may_ask(from: &str, ask: &Ask, roster: &Roster, revision: Revision) -> bool {
    ask.roster > revision || roster.names(from)
}

/// Why a node refuses to promise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum NoPromise {
    #[error("this node follows another group")]
    OtherGroup,
    #[error("this node has reached epoch {0} already")]
    Passed(u64),
    #[error("a leader may still hold a lease from this node")]
    Led,
    #[error("this node lost its stored promise")]
    Unsure,
    #[error("this node has newer state: {0:?}")]
    Newer(Position),
    #[error("this node has a newer member list, of revision {0}")]
    NewerRoster(Revision),
}

/// Answers a candidate for a new epoch. `mine` is the lineage that this node follows, `position` how much it holds. After a
/// promise, [`Grants::record`] must be on disk before the answer is sent.
///
/// # Errors
/// The reason for the refusal; nothing has changed.
pub fn promise(
    grants: &mut Grants,
    ask: &Ask,
    from: &str,
    mine: Option<&Lineage>,
    position: Position,
    now_ms: u64,
) -> Result<(), NoPromise> {
    let mine = mine.filter(|mine| mine.group == ask.lineage.group).ok_or(NoPromise::OtherGroup)?;
    let record = grants.record();
    let given = record.given.as_ref().filter(|given| given.group == mine.group);
    let promised = grants.promised(&mine.group);
    let begun = mine.epoch.max(promised.as_ref().map_or(0, |promised| promised.given));
    if begun >= ask.lineage.epoch {
        return Err(NoPromise::Passed(begun));
    }
    // The same candidate may ask again, unless this node has since been in another group and forgotten the candidate.
    let is_again = given.is_some()
        && record
            .promise
            .as_ref()
            .is_some_and(|promise| promise.epoch == ask.lineage.epoch && promise.to == from);
    let reached = grants.reached(&mine.group);
    if reached >= ask.lineage.epoch && !is_again {
        return Err(NoPromise::Passed(reached));
    }
    if record.unsure {
        return Err(NoPromise::Unsure);
    }
    if grants.is_held(now_ms) {
        return Err(NoPromise::Led);
    }
    // A member list recorded in an epoch no longer counts once a majority has left that epoch.
    let counts = promised.filter(|promised| promised.given >= ask.position.epoch);
    if let Some(promised) = counts.filter(|promised| promised.roster > ask.roster) {
        return Err(NoPromise::NewerRoster(promised.roster));
    }
    if position > ask.position {
        return Err(NoPromise::Newer(position));
    }
    grants.promise(mine, Promise { epoch: ask.lineage.epoch, to: from.to_owned() });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::lease::PromiseRecord;
    use super::*;

    /// Or the two would wait for each other for ever: nobody else may found where the leader holds the newest state.
    #[test]
    fn a_leader_that_steps_aside_after_a_restart_has_the_time_to_found() {
        let rules = FoundingRules::default().after_start();
        assert!(rules.wait_ms >= AFTER_START_MS);
        assert!(super::super::lease::STEP_ASIDE_MS > rules.wait_ms + rules.turn_ms);
    }

    fn lineage(epoch: u64) -> Lineage {
        Lineage { group: "g".into(), epoch }
    }

    fn at(revision: u64) -> Position {
        Position { epoch: 1, term: 1, revision: Revision(revision) }
    }

    fn roster(members: &str) -> Roster {
        Roster { members: members.split_whitespace().map(str::to_owned).collect(), ..Roster::default() }
    }

    fn survivor(peer: &str, revision: u64) -> Survivor {
        Survivor { peer: peer.into(), position: at(revision) }
    }

    fn step(me: &str, revision: u64, survivors: &[Survivor], unled_ms: u64) -> Step {
        let (roster, rules) = (roster("a b c d e"), FoundingRules::default());
        next(&Situation { me, position: at(revision), roster: &roster, survivors, unled_ms, rules: &rules })
    }

    #[test]
    fn the_newest_view_founds_when_more_than_half_is_there() {
        let two = [survivor("a", 7), survivor("c", 9)];
        assert_eq!(step("b", 8, &two, 2_999), Step::Stay);
        assert_eq!(step("b", 8, &two[..1], 3_000), Step::TooFew(Count { there: 2, of: 5 }));
        assert_eq!(step("b", 8, &two, 3_000), Step::Wait { founder: "c".into() });
        assert!(matches!(step("b", 8, &two, 4_500), Step::Ask { .. }), "the better one had its turn");
        assert!(matches!(step("b", 9, &two, 3_000), Step::Ask { .. }), "the lower id of two equals");
        assert_eq!(step("x", 9, &two, 3_000), Step::Stay, "not of the roster");
        assert_eq!(
            step("x", 99, &two, 3_000),
            Step::TooFew(Count { there: 2, of: 5 }),
            "it does not count itself"
        );
        let three = [survivor("a", 7), survivor("c", 9), survivor("d", 9)];
        assert!(matches!(step("x", 99, &three, 3_000), Step::Ask { .. }), "nobody who belongs could found");
    }

    #[test]
    fn a_group_without_a_roster_is_not_founded_anew() {
        let (roster, rules) = (Roster::default(), FoundingRules::default());
        let mine = Situation {
            me: "a",
            position: at(9),
            roster: &roster,
            survivors: &[],
            unled_ms: 9_000,
            rules: &rules,
        };
        assert_eq!(next(&mine), Step::Stay, "more than half of nobody is there, on every side of every cut");
    }

    #[test]
    fn who_is_about_to_belong_no_more_founds_if_it_holds_the_newest() {
        let rules = FoundingRules::default();
        let joint = Roster { before: Some(roster("a b c d").members), ..roster("a c d") };
        let others = [survivor("c", 7), survivor("d", 7)];
        let (me, position) = ("b", at(8));
        let mine =
            Situation { me, position, roster: &joint, survivors: &others, unled_ms: 3_000, rules: &rules };
        assert!(matches!(next(&mine), Step::Ask { .. }), "it would pledge itself to nobody who holds less");
        let others = [survivor("b", 8), survivor("d", 7)];
        let theirs = Situation { me: "c", position: at(7), survivors: &others, ..mine };
        assert_eq!(next(&theirs), Step::Wait { founder: "b".into() });
    }

    #[test]
    fn those_who_are_left_alone_go_on_one_after_the_other() {
        let (roster, rules) = (roster("a b c d e"), FoundingRules::default());
        let others = [survivor("a", 9)];
        let alone = |me: &str, revision: u64, unled_ms: u64| {
            let position = at(revision);
            let situation =
                Situation { me, position, roster: &roster, survivors: &others, unled_ms, rules: &rules };
            is_left_alone(&situation, 60_000)
        };
        assert!(!alone("b", 9, 60_000), "a holds as much and has the lower id");
        assert!(alone("b", 9, 61_500), "it had its turn, or its owner does not wish so");
        assert!(alone("b", 10, 60_000) && !alone("b", 10, 59_999));
        assert!(!alone("x", 99, 99_999), "not of the roster");
    }

    #[test]
    fn a_later_term_beats_a_longer_tail() {
        let late = Position { epoch: 1, term: 3, revision: Revision(5) };
        assert!(late > Position { epoch: 1, term: 2, revision: Revision(50) });
    }

    fn ask(epoch: u64, revision: u64) -> Ask {
        Ask { lineage: lineage(epoch), position: at(revision), roster: Revision(4) }
    }

    #[test]
    fn who_knows_a_newer_roster_is_no_stranger() {
        let (known, ask) = (roster("a b c"), ask(2, 9));
        assert!(may_ask("b", &ask, &known, Revision(9)));
        assert!(!may_ask("x", &ask, &known, Revision(4)));
        assert!(may_ask("x", &ask, &known, Revision(3)), "it may have been named since");
    }

    #[test]
    fn a_node_promises_once_per_epoch_and_only_upwards() {
        let mine = lineage(1);
        let mut grants = Grants::new(PromiseRecord::default(), 0);
        let mut answer = |ask: &Ask, from: &str| promise(&mut grants, ask, from, Some(&mine), at(5), 9_000);
        assert_eq!(answer(&ask(1, 5), "a"), Err(NoPromise::Passed(1)));
        assert_eq!(answer(&ask(3, 4), "a"), Err(NoPromise::Newer(at(5))));
        assert_eq!(answer(&ask(3, 5), "a"), Ok(()));
        assert_eq!(answer(&ask(3, 5), "a"), Ok(()), "asked again: the first answer was lost");
        assert_eq!(answer(&ask(3, 6), "b"), Err(NoPromise::Passed(3)));
        assert_eq!(answer(&ask(2, 6), "b"), Err(NoPromise::Passed(3)));
        assert_eq!(answer(&ask(4, 6), "b"), Ok(()));
        let other = Lineage { group: "h".into(), epoch: 1 };
        assert_eq!(
            promise(&mut grants, &ask(5, 6), "b", Some(&other), at(1), 9_000),
            Err(NoPromise::OtherGroup)
        );
        assert_eq!(promise(&mut grants, &ask(5, 6), "b", None, at(1), 9_000), Err(NoPromise::OtherGroup));
    }

    #[test]
    fn a_node_that_is_led_or_knows_a_newer_roster_does_not_promise() {
        let mine = lineage(1);
        let mut grants = Grants::new(PromiseRecord::default(), 0);
        grants.grant(&mine, Some(&mine), 1_000).unwrap();
        let held = 1_000 + HOLD_MS;
        assert_eq!(promise(&mut grants, &ask(2, 9), "a", Some(&mine), at(5), held - 1), Err(NoPromise::Led));
        grants.note_roster(&mine, Revision(5));
        let newer = Err(NoPromise::NewerRoster(Revision(5)));
        assert_eq!(promise(&mut grants, &ask(2, 9), "a", Some(&mine), at(5), held), newer);
        let gone_on = Ask { position: Position { epoch: 2, ..at(1) }, ..ask(3, 0) };
        assert_eq!(promise(&mut grants.clone(), &gone_on, "a", Some(&mine), at(5), held), Ok(()));
        let knows = Ask { roster: Revision(5), ..ask(2, 9) };
        assert_eq!(promise(&mut grants, &knows, "a", Some(&mine), at(5), held), Ok(()));
        // From then on the old epoch gets no lease, and the new one does.
        assert!(grants.grant(&mine, Some(&mine), held).is_err());
        assert_eq!(grants.grant(&lineage(2), Some(&lineage(2)), held), Ok(()));
    }
}
