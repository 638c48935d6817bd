//! A commit must not name a holder that may have collected its copy.

use super::*;
use crate::blobs::{Payload, Room};
use crate::packs::hash_of;
use crate::{Cluster, Config, Peer};
use gaggle_base::pods::Connection;
use gaggle_sched::state::{self, Expect, Key, Propose, Refused, Resource, Txn, View};
use gaggle_sched::storage::{Attributes, Extent, FEATURES_LABEL};
use std::io;
use std::sync::OnceLock;
use tempfile::TempDir;

const GRACE: Duration = Duration::from_secs(40);
const NAMES: [&str; 3] = ["writer", "first", "second"];

/// Nodes that are connected in memory. A leader that is not among them never answers.
struct Network {
    nodes: OnceLock<Vec<Arc<Storage>>>,
    leader: &'static str,
    view: View,
}

#[async_trait::async_trait]
impl Cluster for Network {
    fn peers(&self) -> Vec<Peer> {
        let peer = |name: &str| Peer {
            id: NodeId::of(name),
            name: name.into(),
            away: None,
            takes_copies: NAMES.contains(&name),
            on_battery: false,
        };
        NAMES.into_iter().chain(["stalled"]).map(peer).collect()
    }

    fn leader(&self) -> Option<NodeId> {
        Some(NodeId::of(self.leader))
    }

    /// Keeps the nodes' own garbage collection out of the tests.
    fn is_merging(&self) -> bool {
        true
    }

    async fn connect(&self, id: NodeId) -> io::Result<Box<dyn Connection>> {
        let Some(node) = self.nodes.wait().iter().find(|node| node.config.id == id).cloned() else {
            return std::future::pending().await;
        };
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move { node.serve(Box::new(far)).await });
        Ok(Box::new(near))
    }
}

#[async_trait::async_trait]
impl Propose for Network {
    async fn propose(&self, txn: Txn) -> Result<Result<state::Applied, Refused>, Unavailable> {
        Ok(self.view.write(|store| store.apply(&txn)))
    }
}

/// Starts the nodes. The first of them stores a piece on the other two.
async fn with_stored_piece(dir: &TempDir, leader: &'static str) -> (Vec<Arc<Storage>>, Hash) {
    let network = Arc::new(Network { nodes: OnceLock::new(), leader, view: View::default() });
    let key = Key::new(Resource::fixed("nodes"), "", "writer");
    let value = serde_json::json!({"metadata": {"labels": {FEATURES_LABEL: "2"}}});
    let upgraded = Write::Put { key, value, expect: Expect::Any, intent: None };
    network.propose(upgraded.into()).await.unwrap().unwrap();
    let start = |name: &str| {
        let config = Config {
            id: NodeId::of(name),
            node: name.into(),
            dir: dir.path().join(name),
            grace: GRACE,
            view: network.view.clone(),
            propose: network.clone(),
            cluster: network.clone(),
            events: mpsc::channel(1).0,
        };
        Storage::start(config).unwrap()
    };
    let nodes = network.nodes.get_or_init(|| NAMES.map(start).into()).clone();
    let file = dir.path().join("piece");
    std::fs::write(&file, "piece").unwrap();
    let hash = hash_of(b"piece");
    let others = [nodes[1].config.id, nodes[2].config.id];
    let holders = nodes[0].store(&Payload::Piece(hash, &file), &others, Room::Check).await.unwrap();
    assert_eq!(holders, others);
    (nodes, hash)
}

async fn attempt(writer: &Storage, hash: Hash) -> Option<Outcome> {
    let extents = vec![Extent::Piece(hash, 5)];
    let op = FileOp::SetContent { ino: 2, extents, attributes: Attributes::default() };
    writer.try_batch("volume", &None, &[Operation::File(op)], &HashSet::from([hash])).await
}

#[tokio::test]
async fn a_copy_that_was_collected_during_a_suspend_is_stored_again() {
    let dir = TempDir::new().unwrap();
    let (nodes, hash) = with_stored_piece(&dir, "writer").await;
    nodes[0].transfers.suspend(GRACE / 2);
    std::fs::remove_file(nodes[1].disk.find(hash).unwrap()).unwrap();

    assert!(attempt(&nodes[0], hash).await.is_some());
    let named = nodes[0].placement(hash, &nodes[0].config.cluster.peers()).await.unwrap();
    let holders = nodes.iter().filter(|node| node.disk.list().unwrap().contains(&hash));
    let holders: HashSet<NodeId> = holders.map(|node| node.config.id).collect();
    assert_eq!((named.len(), HashSet::from_iter(named)), (2, holders));
}

#[tokio::test]
async fn a_stalled_commit_of_new_pieces_is_given_up_within_a_quarter_of_the_grace_period() {
    let dir = TempDir::new().unwrap();
    let (nodes, hash) = with_stored_piece(&dir, "stalled").await;
    tokio::time::pause();
    let began = tokio::time::Instant::now();
    assert!(attempt(&nodes[0], hash).await.is_none());
    assert!(began.elapsed() < GRACE / 3, "{:?}", began.elapsed());
}
