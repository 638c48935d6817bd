//! The network protocol for leader leases and for promises of a new epoch.
//!
//! The rules are in `sched::quorum`. This module has the messages ([`Request`], [`Answer`]), a node's own promises
//! ([`Promises`]), and the leader's collection of leases ([`Leader`]).

mod arrivals;
mod leader;
mod promises;
mod server;

pub(super) use leader::{Leader, Leading, Leases};
pub(super) use promises::{Promises, Unkept};
pub(super) use server::{Errand, serve_leases};

use super::rpc::Rpc;
use gaggle_gossip::PeerId;
use gaggle_sched::quorum::founding::{Ask, NoPromise, Position};
use gaggle_sched::quorum::lease::NoLease;
use gaggle_sched::quorum::roster::Count;
use gaggle_sched::state::{Lineage, Revision, Store};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(super) const LEASE_PROTOCOL: &str = "/gaggle/presence/1";
/// Bytes of a request or an answer: names and numbers.
pub(super) const FRAME_LIMIT: usize = 4 << 10;
/// Epochs are the upper bits of revisions, which stay below 2^63: clients read them as signed integers, as etcd's are.
pub(super) const MAX_EPOCH: u64 = (1 << 23) - 1;

/// A leader's request for a lease.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LeaseAsk {
    pub lineage: Lineage,
    pub term: u64,
    /// Whether the leader has quorum.
    #[serde(rename = "acting")]
    pub quorate: bool,
    /// Whether the leader holds the receiver's lease: its last answer arrived.
    pub holds: bool,
    /// The number of leases held, and of members.
    pub there: usize,
    pub of: usize,
    /// Revision of the roster that the leader counts by.
    pub roster: Revision,
}

impl LeaseAsk {
    pub(super) fn count(&self) -> Count {
        Count { there: self.there, of: self.of }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Lease(LeaseAsk),
    /// Asks whether the node would promise. Changes nothing, so a poorly connected node cannot disturb a leader that the others
    /// reach.
    Preview(Ask),
    #[serde(rename = "Pledge")]
    Promise(Ask),
    /// An operator ordered recovery with the nodes present, and the receiver has the newest replica.
    Recover {
        group: String,
    },
    /// Such a recovery started this group, which the receiver should follow.
    Join {
        from: Lineage,
        to: Lineage,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    Lease {
        noted: Revision,
        /// The node holds results that it has yet to merge.
        merging: bool,
    },
    NoLease(NoLease),
    /// The asker is neither the leader nor a voter of the group, as far as this node knows.
    Stranger,
    #[serde(rename = "Pledged")]
    Promised,
    #[serde(rename = "NoPledge")]
    NoPromise(NoPromise),
    /// The result of an operator's request.
    Done(Result<String, String>),
    /// This node cannot keep a promise now (its disk has failed, or it is stuck or stopping); nothing was promised.
    Unable(String),
}

/// Asks a peer.
pub(super) async fn ask(
    rpc: &Rpc,
    peer: PeerId,
    request: &Request,
    deadline: Duration,
) -> Result<Answer, String> {
    let frame = rmp_serde::to_vec_named(request).map_err(|error| error.to_string())?;
    let answer = rpc.call(peer, frame, deadline).await.map_err(|error| error.to_string())?;
    rmp_serde::from_slice(&answer).map_err(|error| format!("the answer of {peer} does not decode: {error}"))
}

/// A store's position in a group's history; zero if it belongs to another group.
pub(super) fn position_in(group: &str, store: &Store) -> Position {
    let lineage = store.lineage().filter(|lineage| lineage.group == group);
    lineage.map_or_else(Position::default, |lineage| Position {
        epoch: lineage.epoch,
        term: store.term(),
        revision: store.revision(),
    })
}
