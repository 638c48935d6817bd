//! The interface to the rest of the cluster.

use gaggle_base::pods::Connection;
use gaggle_sched::storage::NodeId;
use std::io;
use std::time::Duration;

/// A node that belongs to the cluster and runs the blob store, whether it is switched on or not.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Identifies it in the storage records.
    pub id: NodeId,
    /// The name of its Node object.
    pub name: String,
    /// How long this node has been unable to reach it; `None` while it can.
    pub away: Option<Duration>,
    /// It is reachable or still reported Ready, and not shutting down. A write waits for a copy on such a node
    /// rather than settle for a single copy.
    pub takes_copies: bool,
    /// Such a node comes late in the choice of nodes for new copies.
    pub on_battery: bool,
}

impl Peer {
    pub(crate) fn is_reachable(&self) -> bool {
        self.away.is_none()
    }
}

/// What the storage service needs to know of the other nodes, and its connections to them.
#[async_trait::async_trait]
pub trait Cluster: Send + Sync + 'static {
    /// Includes this node.
    fn peers(&self) -> Vec<Peer>;

    /// Whether a node is a guest. It takes no copies, and those that it has do not count.
    fn is_guest(&self, _node: NodeId) -> bool {
        false
    }

    /// The Raft leader, if it has quorum and the local replica follows it.
    fn leader(&self) -> Option<NodeId>;

    /// The number of Raft voters, or a lower bound.
    fn voters(&self) -> usize {
        1
    }

    /// Whether this node has an old replica whose files are not merged into the cluster's state yet.
    fn is_merging(&self) -> bool;

    /// An authenticated connection that the other node passes to [`crate::Storage::serve_node`].
    async fn connect(&self, node: NodeId) -> io::Result<Box<dyn Connection>>;
}
