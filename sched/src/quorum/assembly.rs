//! Group membership: when a node bootstraps a group, which peer it follows, and which of two groups merges into the other.
//!
//! Each node decides locally. Nodes with the same information decide alike, and a merge reinforces itself once begun: the group
//! that gives way gets smaller.

use super::roster::Roster;
use crate::state::Lineage;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A node's role in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The Raft leader.
    Leader,
    /// A voter that is not the leader.
    Voter,
    /// A non-voting replica.
    Follower,
}

/// What another node says about the group it is in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The group's ID and epoch.
    pub lineage: Lineage,
    /// Members of the group, as its leader counts them.
    pub members: usize,
    /// The node's own role in the group.
    pub part: Part,
    /// Whether the node sees quorum.
    pub quorum: bool,
    /// Whether the node sees a majority of the group's members, whichever group they claim.
    pub could_be_quorate: bool,
}

/// Another node, as this one sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Its peer ID.
    pub peer: String,
    /// Whether gossip reports it alive.
    pub alive: bool,
    /// Whether this node can reach it.
    pub connected: bool,
    /// `None` if it reports no group.
    pub group: Option<Claim>,
}

/// The group that this node is in, or remembers from before it was restarted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mine {
    /// The group's ID and epoch.
    pub lineage: Lineage,
    /// This node's count. The leader's count takes precedence if it is known.
    pub members: usize,
    /// Whether a majority of its members is present, as this node sees it.
    pub muster: Muster,
    /// For how long it has not been [`Muster::Together`]; 0 if it is.
    pub apart_for_ms: u64,
    /// Whether this node is one of its voters.
    pub votes: bool,
    /// The active leader as far as this node knows, possibly itself.
    pub quorate: Option<String>,
    /// Whether this node has seen the group with quorum since startup. Otherwise it only remembers the group.
    pub heard: bool,
    /// Whether this node holds any of the group's committed state.
    pub holds: bool,
    /// How long there has been no quorum; since the start if there was none yet.
    pub without_quorum_ms: u64,
}

/// The group to merge into, and how long it has been the same: the caller's record of [`rival`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contest {
    /// The ID and epoch of the group to merge into.
    pub lineage: Lineage,
    /// How long [`rival`] has returned it without interruption.
    pub for_ms: u64,
}

/// The waiting times for bootstrapping and merging groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssemblyRules {
    /// How long membership must be stable before a bootstrap, so that nodes that start together see each other.
    pub(crate) founding_quiet_ms: u64,
    /// How long two leaders' counts must agree on the winner before a group merges.
    pub(crate) merge_hold_ms: u64,
    /// How long a node waits for its leader to merge first. The leader has the best count, and still counts a node that leaves
    /// early, so the remaining nodes could lack quorum.
    pub(crate) led_merge_hold_ms: u64,
    /// How long a remembered group is waited for before another one is joined: others may be switched on a little
    /// later, and hold its newest state.
    pub(crate) rejoin_grace_ms: u64,
}

impl Default for AssemblyRules {
    fn default() -> Self {
        Self { founding_quiet_ms: 700, merge_hold_ms: 500, led_merge_hold_ms: 3_000, rejoin_grace_ms: 10_000 }
    }
}

/// The input of [`decide`].
#[derive(Clone, Debug)]
pub struct Situation<'a> {
    /// This node's peer ID.
    pub me: &'a str,
    /// How long the set of live members has been the same.
    pub quiet_for_ms: u64,
    /// The time since this node started.
    pub up_for_ms: u64,
    /// This node's group; `None` if it has none.
    pub mine: Option<&'a Mine>,
    /// The other nodes that gossip knows, alive or not.
    pub others: &'a [Seen],
    /// `None` while [`rival`] returns no group.
    pub contest: Option<&'a Contest>,
    /// The waiting times to apply.
    pub rules: &'a AssemblyRules,
}

/// What a node does next about its group. Each `why` is a reason for people to read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants' comments explain their fields")]
pub enum Decision {
    /// In no group yet, and nothing to do but listen.
    Wait { why: String },
    /// Bootstrap a group with a fresh ID.
    Found { why: String },
    /// Follow this peer, a voter of that group.
    Follow { peer: String, lineage: Lineage, why: String },
    /// Forget the current group and follow the other one.
    Merge { to: Lineage, why: String },
    /// Nothing to change.
    Stay,
}

/// Whether to wait, bootstrap or follow if the node has no group; otherwise whether to stay or merge.
pub fn decide(situation: &Situation) -> Decision {
    match situation.mine {
        None => assemble(situation),
        Some(mine) => stay_or_merge(situation, mine),
    }
}

/// The group that this node's group should merge into, if any. The caller tracks how long it has been the same and passes that in
/// [`Situation::contest`].
pub fn rival(situation: &Situation) -> Option<Lineage> {
    let mine = situation.mine?;
    // A majority has promised the newer epoch, even if it has no quorum yet: it is waiting for its members.
    let anew = claims(situation).filter(|(_, claim)| claim.part != Part::Follower);
    let anew = anew.map(|(_, claim)| &claim.lineage);
    let anew = anew.filter(|other| other.group == mine.lineage.group && other.epoch > mine.lineage.epoch);
    if let Some(newest) = anew.max_by_key(|other| other.epoch) {
        return Some(newest.clone());
    }
    let best = living_groups(situation)
        .filter(|group| group.lineage.group != mine.lineage.group)
        .max_by_key(Group::rank)?;
    (own(situation, mine).rank() < best.rank() || mine.quorate.is_none()).then(|| best.lineage.clone())
}

/// Whether a group's members are present, as one of them sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Muster {
    /// A majority is present and in this group.
    Together,
    /// A majority is present, but too few are in this group: it can neither reach quorum nor recover without the members that
    /// claim another group.
    Scattered,
    /// Half or fewer are present.
    Few,
}

impl Muster {
    /// How `me`, a member of the group, sees the nodes on its member list.
    pub fn of(me: &str, group: &str, roster: &Roster, others: &[Seen]) -> Self {
        let here = || others.iter().filter(|seen| seen.alive && seen.connected);
        let is_of = |seen: &Seen| seen.group.as_ref().is_some_and(|claim| claim.lineage.group == group);
        let stays = |peer: &str| peer == me || here().any(|seen| seen.peer == peer && is_of(seen));
        // A node without a group has forgotten this one, and joins as a new node.
        let is_of_any =
            |peer: &str| peer == me || here().any(|seen| seen.peer == peer && seen.group.is_some());
        match () {
            () if roster.has_majority(stays) => Self::Together,
            () if roster.has_majority(is_of_any) => Self::Scattered,
            () => Self::Few,
        }
    }
}

/// A group that others speak of.
struct Group<'a> {
    lineage: &'a Lineage,
    members: usize,
}

impl<'a> Group<'a> {
    /// The larger group first, then the lower ID, then the newer epoch of the same group.
    fn rank(&self) -> (usize, Reverse<&'a str>, u64) {
        (self.members, Reverse(&self.lineage.group), self.lineage.epoch)
    }
}

fn claims<'a>(situation: &Situation<'a>) -> impl Iterator<Item = (&'a Seen, &'a Claim)> + use<'a> {
    let reachable = situation.others.iter().filter(|seen| seen.alive && seen.connected);
    reachable.filter_map(|seen| Some((seen, seen.group.as_ref()?)))
}

/// Groups with a quorum, counted by their leader where it is heard itself.
fn living_groups<'a>(situation: &Situation<'a>) -> impl Iterator<Item = Group<'a>> + use<'a> {
    let living: Vec<_> =
        claims(situation).filter(|(_, claim)| claim.quorum).map(|(_, claim)| claim).collect();
    let of_leaders: Vec<_> = living.iter().filter(|claim| claim.part == Part::Leader).copied().collect();
    living.into_iter().map(move |claim| {
        let leader = of_leaders.iter().find(|leader| leader.lineage == claim.lineage);
        Group { lineage: &claim.lineage, members: leader.unwrap_or(&claim).members }
    })
}

/// This node's group, also by its active leader's count, if any: a recently received count may be smaller than the one that the
/// other group's leader uses, and then each group would merge into the other.
fn own<'a>(situation: &Situation, mine: &'a Mine) -> Group<'a> {
    let quorate = claims(situation).filter(|(_, claim)| claim.part == Part::Leader && claim.quorum);
    let counts = quorate.filter(|(_, claim)| claim.lineage == mine.lineage).map(|(_, claim)| claim.members);
    Group { lineage: &mine.lineage, members: counts.max().unwrap_or(mine.members) }
}

/// Whether a voter of that group is present to replicate from.
fn is_followed(situation: &Situation, lineage: &Lineage) -> bool {
    claims(situation).any(|(_, claim)| claim.part != Part::Follower && claim.lineage == *lineage)
}

/// A group to join if this node holds no state of its own group and cannot follow it, for example because its leader has merged.
/// Nothing is lost, and the other group may need this node for quorum.
fn way_out(situation: &Situation, mine: &Mine) -> Option<Lineage> {
    let waited = mine.without_quorum_ms >= situation.rules.rejoin_grace_ms;
    if mine.holds || !waited || is_followed(situation, &mine.lineage) {
        return None;
    }
    best_to_follow(situation).map(|(_, claim)| claim.lineage.clone())
}

/// A group's prospects, from all claims about it. Nodes that see the same claims rank groups alike.
#[derive(Clone, Copy)]
struct Hope<'a> {
    has_quorum: bool,
    /// One of its voters is here.
    is_led: bool,
    could_be_quorate: bool,
    members: usize,
    /// The group's newest epoch.
    lineage: &'a Lineage,
}

impl<'a> Hope<'a> {
    fn of(claim: &'a Claim) -> Self {
        let Claim { lineage, members, part, quorum, could_be_quorate } = claim;
        let is_led = *part != Part::Follower;
        Self { has_quorum: *quorum, is_led, could_be_quorate: *could_be_quorate, members: *members, lineage }
    }

    fn with(self, other: Self) -> Self {
        Self {
            has_quorum: self.has_quorum || other.has_quorum,
            is_led: self.is_led || other.is_led,
            could_be_quorate: self.could_be_quorate || other.could_be_quorate,
            members: self.members.max(other.members),
            lineage: if other.lineage.epoch > self.lineage.epoch { other.lineage } else { self.lineage },
        }
    }

    fn rank(&self) -> (bool, bool, usize, Reverse<&'a str>) {
        (self.has_quorum, self.is_led, self.members, Reverse(&self.lineage.group))
    }
}

/// A group to join if this one lacks members for quorum: an active one, or the most promising of those that could have quorum
/// with the nodes present. Either the members are scattered over groups that may all lack quorum, or most of this group is absent
/// and another may need this node. The node's own desired state is kept as offline writes.
fn gathering(situation: &Situation, mine: &Mine) -> Option<Lineage> {
    if mine.quorate.is_some() || mine.apart_for_ms < situation.rules.rejoin_grace_ms {
        return None;
    }
    let own = Hope {
        has_quorum: false,
        is_led: mine.votes,
        could_be_quorate: mine.muster != Muster::Few,
        members: mine.members,
        lineage: &mine.lineage,
    };
    let mut groups = BTreeMap::from([(mine.lineage.group.as_str(), own)]);
    for (_, claim) in claims(situation) {
        let (group, said) = (claim.lineage.group.as_str(), Hope::of(claim));
        let hope = groups.get(group).map_or(said, |known| known.with(said));
        groups.insert(group, hope);
    }
    let best = groups
        .into_values()
        .filter(|hope| hope.has_quorum || hope.could_be_quorate)
        .max_by_key(Hope::rank)?;
    (best.lineage.group != mine.lineage.group).then(|| best.lineage.clone())
}

/// Whether another node is the active leader of this node's group and still claims that group.
fn waits_for_its_leader(situation: &Situation, mine: &Mine) -> bool {
    let Some(leader) = mine.quorate.as_deref().filter(|leader| *leader != situation.me) else { return false };
    let left =
        |(seen, claim): (&Seen, &Claim)| seen.peer == leader && claim.lineage.group != mine.lineage.group;
    !claims(situation).any(left)
}

fn stay_or_merge(situation: &Situation, mine: &Mine) -> Decision {
    if let Some(to) = way_out(situation, mine) {
        let why = "this node's Raft group never started, and none of its voters is reachable".into();
        return Decision::Merge { to, why };
    }
    if let Some(to) = gathering(situation, mine) {
        let why = match mine.muster {
            Muster::Few => "this node's Raft group has no reachable majority, and the other group has",
            Muster::Scattered | Muster::Together => {
                "the members of this node's Raft group have joined other groups"
            }
        };
        return Decision::Merge { to, why: why.into() };
    }
    let Some(to) = rival(situation) else { return Decision::Stay };
    if to.group == mine.lineage.group {
        let why = "the cluster recovered into a new epoch while this node was away".into();
        return Decision::Merge { to, why };
    }
    let rules = situation.rules;
    let hold_ms =
        if waits_for_its_leader(situation, mine) { rules.led_merge_hold_ms } else { rules.merge_hold_ms };
    let held = situation.contest.is_some_and(|c| c.lineage == to && c.for_ms >= hold_ms);
    let outranked = living_groups(situation)
        .filter(|group| *group.lineage == to)
        .any(|group| own(situation, mine).rank() < group.rank());
    // A smaller group that this node has seen active has already lost, with or without quorum. One that is only remembered, or
    // was the larger, may return.
    let lost = outranked && mine.heard;
    let given_up = mine.quorate.is_none() && mine.without_quorum_ms >= rules.rejoin_grace_ms;
    if held && (lost || given_up) {
        let why = if lost { "it is the larger group" } else { "this node's own group did not come back" };
        return Decision::Merge { to, why: why.into() };
    }
    Decision::Stay
}

/// The peer to follow for a node that has no group.
fn best_to_follow<'a>(situation: &Situation<'a>) -> Option<(&'a Seen, &'a Claim)> {
    let followable = claims(situation).filter(|(_, claim)| claim.part != Part::Follower);
    followable.max_by_key(|(seen, claim)| {
        let rank = Group { lineage: &claim.lineage, members: claim.members }.rank();
        (claim.quorum, rank, claim.part == Part::Leader, Reverse(&seen.peer))
    })
}

fn assemble(situation: &Situation) -> Decision {
    if let Some((seen, claim)) = best_to_follow(situation) {
        let why = if claim.quorum {
            "its Raft group has quorum"
        } else {
            "its group is known, and waits for its quorum"
        };
        return Decision::Follow { peer: seen.peer.clone(), lineage: claim.lineage.clone(), why: why.into() };
    }
    let alive = || situation.others.iter().filter(|seen| seen.alive);
    if let Some(seen) = alive().find(|seen| seen.group.is_some()) {
        return Decision::Wait {
            why: format!("{} is in a group whose voters are not reached yet", seen.peer),
        };
    }
    let quiet = situation.rules.founding_quiet_ms;
    if situation.quiet_for_ms < quiet || situation.up_for_ms < quiet {
        return Decision::Wait { why: "waiting for other nodes".into() };
    }
    let lowest = alive().filter(|seen| seen.connected).map(|seen| seen.peer.as_str()).min();
    match lowest.filter(|peer| *peer < situation.me) {
        Some(peer) => Decision::Wait { why: format!("waiting for {peer} to bootstrap the Raft group") },
        None => Decision::Found { why: "no peer has a Raft group, and this node has the lowest ID".into() },
    }
}

#[cfg(test)]
mod tests;
