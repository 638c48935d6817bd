//! One node's side of consensus: its peers, its group, the voter that it follows, and its local Raft instance.
//!
//! The rules are in `sched::quorum`; this is the I/O around them. One task owns the state, and the rest of the daemon holds
//! watches. A voter's state machine writes its replica; every other node's replica follows a voter's stream. Readers of the
//! replica see no difference.

mod adopt;
pub mod adoption;
mod carry_over;
mod clones;
mod erasure;
mod events;
mod evicted;
pub(crate) mod eviction;
mod follow;
mod handle;
mod lease;
mod orphans;
mod outages;
mod progress;
mod propose;
mod raft_net;
mod reports;
mod restarts;
mod returning;
mod roster;
mod rpc;
mod shell;
mod sync;
mod threads;

pub(crate) use adopt::uncommitted;
pub(crate) use adopt::{OfflineDocuments, adopt_forever, apply_forever, compact_forever};
pub(crate) use clones::until_cloned;
pub(crate) use erasure::{restate_forever, rewrite_forever};
pub(crate) use evicted::{bring_forever, refuse_forever, until_evicted};
pub(crate) use handle::LeaveProgress;
pub(crate) use handle::{Consensus, ConsensusConfig};
pub(crate) use propose::ToLeader;
pub(crate) use reports::starting_peers;
pub(crate) use reports::{images_by_node, node_reports};
pub(crate) use restarts::{RESTARTING, Restarts};
pub(crate) use shell::is_guest;
pub(crate) use sync::exchange;
pub(crate) use threads::{Runtimes, Threads};

use crate::node::options::NodeKind;
use gaggle_gossip::PeerId;
use serde::Serialize;

const RAFT: &str = "/gaggle/raft/1";
const FOLLOW: &str = "/gaggle/follow/1";
const PROPOSE: &str = "/gaggle/propose/1";
const INTENT: &str = "/gaggle/intent/1";

/// A node's role in its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Part {
    Leader,
    Voter,
    #[default]
    Follower,
}

/// This node's knowledge of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConsensusStatus {
    /// Empty while no group is known.
    pub group: String,
    pub epoch: u64,
    pub term: u64,
    pub leader: Option<PeerId>,
    pub voters: Vec<PeerId>,
    pub part: Part,
    /// A leader holds leases from a majority of the members, and commits writes.
    pub quorum: bool,
    /// The nodes that grant the leader leases (without a leader: those present), and the total members; 0 of 0 while unknown.
    pub there: usize,
    pub roster: usize,
    /// A majority of members is connected and in this group, though perhaps slow: there is or soon will be an active leader.
    pub(crate) gathered: bool,
    /// The view is following the group now, and this node's earlier results are merged into it. Otherwise
    /// what it shows may be old.
    pub current: bool,
    /// What this node is doing or waiting for, for users.
    pub why: String,
}
