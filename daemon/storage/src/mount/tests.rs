//! Which calls of a mount wait for a commit. The mount talks to a node in the same process, without FUSE.

use super::client::Client;
use super::file::{OpenFile, Position};
use super::protocol::DAEMON_SOCKET;
use super::service;
use super::socket::Socket;
use super::volume::Volume;
use crate::test_cluster::Network;
use gaggle_base::pods::PodRef;
use gaggle_sched::claims::SHARED_DRIVER;
use gaggle_sched::storage::{Attributes, DURABILITY_ANNOTATION, Ino, Inode, Kind, Name, ROOT};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::timeout;

const FILE: Ino = 10;

/// A mount that has written and closed [`FILE`], and has seen it committed.
async fn with_committed_file(dir: &TempDir, durability: &str) -> (Arc<Network>, Arc<Volume>) {
    let network = Network::start(dir, "writer");
    let volume = json!({"spec": {
        "csi": {"driver": SHARED_DRIVER, "volumeHandle": "v"},
        "capacity": {"storage": "1Mi"},
        "claimRef": {"namespace": "default", "name": "claim"},
    }});
    let claim = json!({"metadata": {"annotations": {DURABILITY_ANNOTATION: durability}}, "spec": {"volumeName": "v"}});
    network.put("persistentvolumes", "", "v", volume);
    network.put("persistentvolumeclaims", "default", "claim", claim);
    network.put("pods", "default", "pod", json!({"metadata": {"uid": "u"}}));

    let node = network.nodes()[0].clone();
    let socket = Arc::new(Socket::new(dir.path(), DAEMON_SOCKET).unwrap());
    socket.listen(move |stream| service::serve(node.clone(), stream)).unwrap();
    let pod =
        PodRef { namespace: "default".into(), name: "pod".into(), uid: "u".into(), node: "writer".into() };
    let volume = Volume::start(Client::new(socket, dir.path().into(), pod, "v".into()), Duration::MAX);

    let inode = Inode::new(FILE, Kind::File, 0o600, 0);
    let (file, _) = volume.create_and_open(ROOT, Name::from("file"), inode).await.unwrap();
    volume
        .edit(&file, async |state: &mut OpenFile| state.write(Position::At(0), b"text").await)
        .await
        .unwrap();
    volume.close(&file).await.unwrap();
    volume.outbox.flush().await.unwrap();
    (network, volume)
}

async fn chmod(volume: &Volume, mode: u16) {
    assert!(volume.files.get(FILE).is_none(), "the outbox still holds the file");
    let attributes = Attributes { mode: Some(mode), ..Attributes::default() };
    assert_eq!(volume.set_attributes(FILE, None, None, attributes).await.unwrap().inode.mode, mode);
}

fn committed_mode_and_size(network: &Network) -> (u16, u64) {
    let inode = network.nodes()[0].read(|records| records.tree("v").inode(FILE)).unwrap();
    (inode.mode, inode.size())
}

#[tokio::test]
async fn with_durability_fsync_a_late_chmod_of_the_last_file_does_not_wait() {
    let dir = TempDir::new().unwrap();
    let (network, volume) = with_committed_file(&dir, "fsync").await;
    network.set_has_leader(false);
    timeout(Duration::from_secs(30), chmod(&volume, 0o755)).await.expect("it waits for a leader");
    assert_eq!(committed_mode_and_size(&network), (0o600, 4));

    network.set_has_leader(true);
    volume.create(ROOT, Name::from("marker"), Inode::new(FILE + 1, Kind::Directory, 0o755, 0)).await.unwrap();
    assert_eq!(committed_mode_and_size(&network), (0o755, 4), "a later change has overtaken it");
}

#[tokio::test]
async fn with_durability_close_a_chmod_is_committed_when_it_returns() {
    let dir = TempDir::new().unwrap();
    let (network, volume) = with_committed_file(&dir, "close").await;
    chmod(&volume, 0o755).await;
    assert_eq!(committed_mode_and_size(&network), (0o755, 4));
}
