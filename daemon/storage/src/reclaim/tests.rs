//! Reclaiming frees what is unused, and no commit in flight loses a piece.

use super::*;
use crate::blobs::{Payload, Room, small_pieces};
use crate::disk::Reserve;
use crate::files::Destination;
use crate::packs::hash_of;
use crate::storage::new_ino;
use crate::test_cluster::Network;
use gaggle_sched::state::{Expect, Resource, Write};
use gaggle_sched::storage::{Extent, Garbage, Inode, Kind, Name, ROOT};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::json;
use tempfile::TempDir;

const SIZE: usize = 1000;

fn start(dir: &TempDir) -> Arc<Network> {
    let network = Network::start(dir, "writer");
    network.add_volume_and_pod("close");
    network.set_is_merging(false);
    network
}

fn install(name: &str, extents: Vec<Extent>) -> FileOp {
    FileOp::Install {
        path: vec![Name::from(name)],
        inode: Inode { extents, ..Inode::new(new_ino(), Kind::File, 0o644, 0) },
    }
}

async fn store(node: &Arc<Storage>, byte: u8) -> (Vec<Extent>, Hold) {
    node.store_content("v", &[byte; SIZE][..], Destination::Anywhere, &[]).await.unwrap()
}

async fn remove(node: &Storage, name: &str) -> Result<(), Error> {
    node.commit_new("v", FileOp::Remove { parent: ROOT, name: Name::from(name), directory: false }).await
}

/// The number of copies that are freed.
async fn reclaim_all(network: &Network) -> usize {
    join_all(network.nodes().iter().map(|node| node.reclaim()))
        .await
        .into_iter()
        .map(Result::unwrap)
        .sum::<u64>() as usize
        / SIZE
}

#[tokio::test]
async fn a_piece_goes_once_its_file_is_deleted_and_no_upload_has_it() {
    let dir = TempDir::new().unwrap();
    let network = start(&dir);
    let [one, other, _] = network.nodes() else { unreachable!() };
    let (extents, hold) = store(one, 1).await;
    assert_eq!(reclaim_all(&network).await, 0, "it is not committed yet");
    one.commit_new("v", install("a", extents)).await.unwrap();
    drop(hold);
    assert_eq!(reclaim_all(&network).await, 0, "it is in use");

    let (_, same) = store(other, 1).await;
    remove(one, "a").await.unwrap();
    assert_eq!(reclaim_all(&network).await, 0, "another upload has the same content");
    drop(same);
    network.set_is_off("first", true);
    assert_eq!(
        one.reclaim().await.unwrap() + network.nodes()[2].reclaim().await.unwrap(),
        0,
        "its writer cannot say so"
    );
    network.set_is_off("first", false);
    assert_eq!(reclaim_all(&network).await, 2);
    assert_eq!(one.read(|records| records.piece_count()), 0);
    assert!(network.nodes().iter().all(|node| node.disk.stored_bytes() == 0));
}

#[tokio::test]
async fn a_pods_piece_stays_until_each_store_is_committed_or_the_pod_ends() {
    let dir = TempDir::new().unwrap();
    let network = start(&dir);
    let node = &network.nodes()[1];
    let pod = Key::new(Resource::fixed("pods"), "default", "pod");
    let pieces = small_pieces(vec![vec![1; SIZE].into()]);
    let hash = pieces[0].0;
    node.holds.hold_for(&pod, [hash, hash]);
    node.store(&Payload::Small(pieces), &[], Room::Granted(Reserve::Owner)).await.unwrap();
    node.holds.note_committed(&pod, [hash]);
    assert_eq!(reclaim_all(&network).await, 0);
    network.put("pods", "default", "pod", json!({"metadata": {"uid": "u"}, "status": {"phase": "Failed"}}));
    assert_eq!(reclaim_all(&network).await, 2);
    assert_eq!(node.transfers.stored_on(hash), [], "a later commit would name these nodes");
}

#[tokio::test]
async fn a_commit_with_an_unknown_outcome_and_a_restart_keep_a_piece() {
    let dir = TempDir::new().unwrap();
    let network = start(&dir);
    let node = &network.nodes()[1];
    let (extents, hold) = store(node, 1).await;
    network.set_is_stalled(true);
    let abandoned = timeout(Duration::from_millis(50), node.commit_new("v", install("a", extents))).await;
    assert!(abandoned.is_err());
    drop(hold);
    network.set_is_stalled(false);
    assert_eq!(reclaim_all(&network).await, 0);

    for node in network.nodes() {
        node.disk.unpack_all().unwrap();
    }
    assert_eq!(reclaim_all(&start(&dir)).await, 0, "the holders do not know who has stored it");
}

/// Three nodes write few distinct contents under few names, and so keep storing pieces that are just becoming unused.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn no_commit_loses_a_piece_while_all_nodes_reclaim() {
    let dir = TempDir::new().unwrap();
    let network = start(&dir);
    let write = async |(seed, node): (u64, Arc<Storage>)| {
        let mut random = StdRng::seed_from_u64(seed);
        let name = seed.to_string();
        for _ in 0..100 {
            let byte = random.random_range(0..4);
            let (extents, hold) = store(&node, byte).await;
            tokio::time::sleep(Duration::from_millis(random.random_range(0..4))).await;
            if random.random_bool(0.2) {
                continue;
            }
            node.commit_new("v", install(&name, extents)).await.unwrap();
            drop(hold);
            tokio::time::sleep(Duration::from_millis(random.random_range(0..4))).await;
            let hash = hash_of(&[byte; SIZE]);
            let holders = node.read(|records| records.holders(hash)).unwrap();
            let has_it = |other: &&Arc<Storage>| other.disk.list().unwrap().contains(&hash);
            let copies = Vec::from_iter(network.nodes().iter().filter(has_it).map(|other| other.config.id));
            assert!(
                holders.len() >= 2 && holders.iter().all(|id| copies.contains(id)),
                "{holders:?} {copies:?}"
            );
            remove(&node, &name).await.unwrap();
        }
    };
    let mut reclaimers = tokio::task::JoinSet::new();
    let freed = Arc::new(std::sync::atomic::AtomicU64::new(0));
    for node in network.nodes() {
        let node = node.clone();
        let freed = freed.clone();
        reclaimers.spawn(async move {
            loop {
                freed.fetch_add(node.reclaim().await.unwrap(), std::sync::atomic::Ordering::Relaxed);
            }
        });
    }
    join_all((0..).zip(network.nodes().to_vec()).map(write)).await;
    assert!(reclaimers.try_join_next().is_none(), "a node failed to reclaim");
    reclaimers.shutdown().await;
    assert!(
        freed.load(std::sync::atomic::Ordering::Relaxed) > 20 * SIZE as u64,
        "too little was reclaimed to tell"
    );
    reclaim_all(&network).await;
    assert!(network.nodes().iter().all(|node| node.disk.list().unwrap().is_empty()));
}

#[tokio::test]
async fn a_node_that_needs_room_waits_for_the_purge_that_another_has_begun() {
    let dir = TempDir::new().unwrap();
    let network = start(&dir);
    let [purging, waiting, _] = network.nodes() else { unreachable!() };
    let (extents, _) = store(purging, 1).await;
    purging.commit_new("v", install("a", extents)).await.unwrap();
    let delete = |key| Write::Delete { key, expect: Expect::Any, intent: None };
    // After a purge's first commit, the files belong to no volume, kept or live.
    purging.delete_garbage(&[delete(Key::new(Resource::fixed("persistentvolumes"), "", "v"))]).await;
    assert_eq!(waiting.purge_for_room(waiting.snapshot()).await, Ok(false), "nobody goes on with it");

    let garbage = purging.read(|records| Survey::of(records).unwrap().garbage(records));
    let rest = garbage.into_iter().filter_map(|item| match item {
        Garbage::Record(key, _) => Some(delete(key)),
        Garbage::Log(_) | Garbage::Artifact(_) => None,
    });
    let finish = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        purging.delete_garbage(&Vec::from_iter(rest)).await;
    };
    assert_eq!(tokio::join!(waiting.purge_for_room(waiting.snapshot()), finish).0, Ok(true));
}
