//! Which calls of a mount wait for a commit. The mount talks to a node in the same process, without FUSE.

use super::client::Client;
use super::file::{OpenFile, Position};
use super::open::SharedFile;
use super::protocol::DAEMON_SOCKET;
use super::service;
use super::socket::Socket;
use super::volume::Volume;
use crate::test_cluster::Network;
use gaggle_base::pods::PodRef;
use gaggle_sched::storage::{Attributes, Error, Ino, Inode, Kind, Name, ROOT};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::timeout;

const FILE: Ino = 10;

/// A volume in which one mount has written and committed [`FILE`], and a second mount of it.
async fn with_committed_file(dir: &TempDir, durability: &str) -> (Arc<Network>, [Arc<Volume>; 2]) {
    let network = Network::start(dir, "writer");
    network.add_volume_and_pod(durability);

    let node = network.nodes()[0].clone();
    let socket = Arc::new(Socket::new(dir.path(), DAEMON_SOCKET).unwrap());
    socket.listen(move |stream| service::serve(node.clone(), stream)).unwrap();
    let pod =
        PodRef { namespace: "default".into(), name: "pod".into(), uid: "u".into(), node: "writer".into() };
    let mounts = std::array::from_fn(|_| {
        Volume::start(Client::new(socket.clone(), dir.path().into(), pod.clone(), "v".into()), Duration::MAX)
    });

    let inode = Inode::new(FILE, Kind::File, 0o600, 0);
    let (file, _) = mounts[0].create_and_open(ROOT, Name::from("file"), inode).await.unwrap();
    write_and_commit(&mounts[0], file, b"text").await;
    (network, mounts)
}

async fn write_and_commit(volume: &Volume, file: Arc<SharedFile>, bytes: &[u8]) {
    volume.edit(&file, async |state: &mut OpenFile| state.write(Position::At(0), bytes).await).await.unwrap();
    volume.close(&file).await.unwrap();
    volume.outbox.flush().await.unwrap();
}

fn with_mode(mode: u16) -> Attributes {
    Attributes { mode: Some(mode), ..Attributes::default() }
}

async fn chmod(volume: &Volume, ino: Ino, mode: u16) {
    assert!(volume.files.get(ino).is_none(), "the outbox still holds the file");
    assert_eq!(volume.set_attributes(ino, None, None, with_mode(mode)).await.unwrap().inode.mode, mode);
}

fn committed_mode_and_size(network: &Network) -> (u16, u64) {
    let inode = network.nodes()[0].read(|records| records.tree("v").inode(FILE)).unwrap();
    (inode.mode, inode.size())
}

#[tokio::test]
async fn with_durability_fsync_a_chmod_of_a_file_does_not_wait() {
    let dir = TempDir::new().unwrap();
    let (network, [_, volume]) = with_committed_file(&dir, "fsync").await;
    network.set_has_leader(false);
    timeout(Duration::from_secs(30), chmod(&volume, FILE, 0o755)).await.expect("it waits for a leader");
    assert_eq!(committed_mode_and_size(&network), (0o600, 4));

    network.set_has_leader(true);
    volume.create(ROOT, Name::from("marker"), Inode::new(FILE + 1, Kind::Directory, 0o755, 0)).await.unwrap();
    assert_eq!(committed_mode_and_size(&network), (0o755, 4), "a later change has overtaken it");
}

#[tokio::test]
async fn with_durability_close_a_chmod_is_committed_when_it_returns() {
    let dir = TempDir::new().unwrap();
    let (network, [_, volume]) = with_committed_file(&dir, "close").await;
    chmod(&volume, FILE, 0o755).await;
    assert_eq!(committed_mode_and_size(&network), (0o755, 4));
}

#[tokio::test]
async fn with_durability_fsync_a_chmod_of_a_directory_is_committed_when_it_returns() {
    let dir = TempDir::new().unwrap();
    let (network, [_, volume]) = with_committed_file(&dir, "fsync").await;
    chmod(&volume, ROOT, 0o711).await;
    assert_eq!(network.nodes()[0].read(|records| records.tree("v").inode(ROOT)).unwrap().mode, 0o711);
}

#[tokio::test]
async fn an_open_sees_another_mounts_write_while_a_chmod_is_pending() {
    let dir = TempDir::new().unwrap();
    let (network, [writer, reader]) = with_committed_file(&dir, "fsync").await;
    // The change is not entered into the outbox, so it stays pending however slowly the test runs.
    let (pending, _) = reader.open(FILE, false).await.unwrap();
    reader.edit(&pending, async |state: &mut OpenFile| state.set_attributes(with_mode(0o755))).await.unwrap();
    write_and_commit(&writer, writer.open(FILE, false).await.unwrap().0, b"new text").await;

    let (file, stat) = reader.open(FILE, false).await.unwrap();
    assert_eq!((stat.inode.mode, stat.size), (0o755, 8));
    assert_eq!(file.state.lock().await.read(0, 100).await.unwrap(), b"new text");

    reader.outbox.commit(&file).await.unwrap();
    assert_eq!(committed_mode_and_size(&network), (0o755, 8));
}

#[tokio::test]
async fn a_query_of_another_release_gets_an_error() {
    let dir = TempDir::new().unwrap();
    let network = Network::start(&dir, "writer");
    let storage = network.nodes()[0].clone();
    let socket = Socket::new(dir.path(), "other.sock").unwrap();
    socket.listen(move |stream| service::serve(storage.clone(), stream)).unwrap();
    let call = serde_json::json!({"volume": "v", "query": "Usage"});
    let error = socket.call::<Result<(), Error>>(&call).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("replace all its pods"), "{error}");
}
