//! A commit must not name a holder that may have collected its copy, or fail because a replica lags.

use super::*;
use crate::blobs::{Payload, Room};
use crate::disk::Reserve;
use crate::packs::hash_of;
use crate::test_cluster::{GRACE, Network};
use gaggle_sched::state::{Key, Resource};
use gaggle_sched::storage::{Attributes, Draft, Extent, Inode, Kind, Name, ROOT};
use tempfile::TempDir;

/// Starts the nodes. The first of them stores a piece on the other two.
async fn with_stored_piece(dir: &TempDir, leader: &'static str) -> (Vec<Arc<Storage>>, Hash) {
    let nodes = Network::start(dir, leader).nodes().to_vec();
    let file = dir.path().join("piece");
    std::fs::write(&file, "piece").unwrap();
    let hash = hash_of(b"piece");
    let others = [nodes[1].config.id, nodes[2].config.id];
    let holders =
        nodes[0].store(&Payload::Piece(hash, &file), &others, Room::Check(Reserve::Owner)).await.unwrap();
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

#[tokio::test]
async fn an_operation_does_not_fail_on_a_replica_that_lacks_the_last_commit() {
    let dir = TempDir::new().unwrap();
    let network = Network::start(&dir, "writer");
    let writer = &network.nodes()[0];
    network.add_volume_and_pod("close");
    let session = |number: u64| {
        let pod = Key::new(Resource::fixed("pods"), "default", "pod");
        Some(Session { pod, pod_uid: "u".into(), mount: 1, number, after: number - 1 })
    };
    let create_on_previous_leader = |session, name: &str, ino| {
        let inode = Inode::new(ino, Kind::Directory, 0o755, 0);
        let op = FileOp::Create { parent: ROOT, name: Name::from(name), inode };
        let mut draft = writer.config.view.read(Draft::new);
        draft
            .apply(&Request::Files { volume: "v".into(), session, op, placed: Vec::new(), now_ns: 0 })
            .unwrap();
        network.commit_without_applying(draft.finish().unwrap());
    };
    let remove = |name: &str| FileOp::Remove { parent: ROOT, name: Name::from(name), directory: true };

    create_on_previous_leader(session(1), "own", 10);
    assert_eq!(writer.commit("v", session(2), remove("own"), &[]).await, Ok(()));
    create_on_previous_leader(None, "other", 11);
    assert_eq!(writer.commit("v", session(3), remove("other"), &[]).await, Ok(()));

    assert_eq!(writer.commit("v", session(4), remove("other"), &[]).await, Err(Error::NotFound));
    let after_lost_commit = writer.commit("v", session(9), remove("other"), &[]).await;
    assert!(matches!(after_lost_commit, Err(Error::Disrupted(_))), "{after_lost_commit:?}");
}

fn mkdir(name: &str, ino: u64) -> Request {
    let inode = Inode::new(ino, Kind::Directory, 0o755, 0);
    let op = FileOp::Create { parent: ROOT, name: Name::from(name), inode };
    Request::Files { volume: "v".into(), session: None, op, placed: Vec::new(), now_ns: 0 }
}

#[tokio::test]
async fn the_leader_answers_a_submission_whose_first_transaction_was_refused() {
    let dir = TempDir::new().unwrap();
    let network = Network::start(&dir, "writer");
    let writer = &network.nodes()[0];
    network.add_volume_and_pod("close");
    let mut earlier = writer.config.view.read(Draft::new);
    earlier.apply(&mkdir("earlier", 10)).unwrap();
    network.commit_without_applying(earlier.finish().unwrap());

    assert_eq!(writer.try_commit(mkdir("later", 11)).await, Some(Ok(())));
    assert_eq!(network.refusals(), 1);
    for name in ["earlier", "later"] {
        assert!(writer.read(|records| records.tree("v").lookup(ROOT, &Name::from(name)).is_ok()), "{name}");
    }
}
