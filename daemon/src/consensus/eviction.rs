//! The transaction that evicts a node, and its preconditions.

use super::ConsensusStatus;
use gaggle_gossip::PeerId;
use gaggle_gossip::membership::Member;
use gaggle_sched::controller::{Note, node, notes};
use gaggle_sched::quorum::roster::{Count, Roster};
use gaggle_sched::state::{Expect, Propose, Store, Txn, View, Write};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::str::FromStr;

/// The writes and Events of an eviction.
#[derive(Debug)]
pub(crate) struct Eviction {
    pub txn: Txn,
    pub events: Vec<Note>,
}

/// Why an eviction is refused, for users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotNow {
    #[error("{0}")]
    NoQuorum(String),
    #[error("{0}")]
    NeedsIt(String),
}

impl Eviction {
    /// One transaction: records the peer as evicted, and deletes its Node and pods.
    ///
    /// # Errors
    /// If the cluster has no quorum, or would have none without the node.
    pub(crate) fn of(
        store: &Store,
        consensus: &ConsensusStatus,
        members: &[Member],
        (name, peer): (&str, &str),
        now: &Time,
    ) -> Result<Self, NotNow> {
        require_quorum(consensus)?;
        let (roster, expect) = match Roster::of(store) {
            Some((roster, revision)) => (roster, Expect::Revision(revision)),
            None => (Roster::default(), Expect::Absent),
        };
        check_votes(consensus, members, name, peer)?;
        check_roster(&roster, members, name, peer)?;
        let value = roster.evicting(peer, name).object();
        let mut writes = vec![Write::Put { key: Roster::key(), value, expect, intent: None }];
        let removal = node::evicted(store, name, peer, now);
        writes.extend(removal.writes.into_iter().flat_map(|txn| txn.writes));
        Ok(Self { txn: Txn::from(writes), events: removal.events })
    }
}

/// Stores an eviction's Events, from this `node`. A failure loses nothing: the member list records the eviction too.
pub(crate) async fn tell(view: &View, propose: &dyn Propose, events: &[Note], node: &str) {
    let now = gaggle_base::now();
    for txn in view.read(|store| notes::record(store, events, &now, node)) {
        if let Err(error) = propose.propose(txn).await {
            tracing::debug!(%error, "the event of an eviction was not stored");
        }
    }
}

/// Whether any eviction is possible.
///
/// # Errors
/// If the cluster has no quorum.
pub(crate) fn require_quorum(consensus: &ConsensusStatus) -> Result<(), NotNow> {
    if consensus.quorum && consensus.current {
        return Ok(());
    }
    Err(NotNow::NoQuorum(format!(
        "cannot evict a node without quorum ({}): bring back enough nodes, then try again",
        if consensus.why.is_empty() { "there is no leader" } else { &consensus.why }
    )))
}

/// An eviction takes the node's vote away at once, so the others must be able to go on without it.
fn check_votes(
    consensus: &ConsensusStatus,
    members: &[Member],
    name: &str,
    peer: &str,
) -> Result<(), NotNow> {
    let Ok(peer) = PeerId::from_str(peer) else { return Ok(()) };
    if !consensus.voters.contains(&peer) {
        return Ok(());
    }
    let answers = |voter: &&PeerId| members.iter().any(|member| member.peer == **voter && member.alive);
    let left = consensus.voters.iter().filter(|voter| **voter != peer).filter(answers).count();
    if left * 2 > consensus.voters.len() {
        return Ok(());
    }
    let why = match consensus.voters.len() {
        1 => {
            format!("{name} holds the only vote: run `gaggle down` there instead, or add a third node first")
        }
        of => format!(
            "without {name} only {left} of {of} voters would answer, too few for quorum: wait a few \
             seconds until failed voters are replaced, or bring a node back"
        ),
    };
    Err(NotNow::NeedsIt(why))
}

/// The node stays a member until the list has changed, which takes a majority of the current members.
fn check_roster(roster: &Roster, members: &[Member], name: &str, peer: &str) -> Result<(), NotNow> {
    let is_here = |other: &str| members.iter().any(|member| member.alive && member.peer.to_string() == other);
    let others = |other: &str| other != peer && is_here(other);
    if !roster.names(peer) || roster.has_majority(others) {
        return Ok(());
    }
    let Count { there, of } = roster.count(others);
    Err(NotNow::NeedsIt(format!(
        "without {name} only {there} of {of} nodes are reachable, too few for quorum: run `gaggle down` \
         there instead, or bring a node back first"
    )))
}
