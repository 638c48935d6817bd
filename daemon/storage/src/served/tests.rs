//! Reads through other nodes and their caches.

use super::*;
use crate::test_cluster::Network;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use tempfile::TempDir;
use tokio_util::task::AbortOnDropHandle;

struct Reader<'a>(&'a Storage, &'a str);

impl Ask for Reader<'_> {
    async fn ask(&self, request: Request) -> Answer {
        self.0.ask_source(&Served { namespace: self.1.into(), handle: "v".into() }, request).await
    }
}

impl Reader<'_> {
    async fn read(&self, version: u8, offset: u64, end: u64) -> Result<Vec<u8>, Failure> {
        read(self, b"file", Version([version; 16]), offset, end).await
    }
}

fn content(version: u8, offset: u64, end: u64) -> Vec<u8> {
    (offset..end).map(|at| (at % 251) as u8 ^ version).collect()
}

/// Connects a source on the node's own machine. It counts its reads, and cuts those of version 9 short.
fn connect(node: &Storage, reads: &Arc<AtomicUsize>) -> AbortOnDropHandle<()> {
    let source = Attached::of(node, "v", true);
    let reads = reads.clone();
    AbortOnDropHandle::new(tokio::spawn(async move {
        while let Some((Request::Read { version, offset, length, .. }, answer)) = source.next_job().await {
            reads.fetch_add(1, SeqCst);
            let end = offset + u64::from(length) - u64::from(version.0[0] == 9);
            answer.send(Ok(Reply::Bytes(content(version.0[0], offset, end).into()))).unwrap();
        }
    }))
}

#[tokio::test]
async fn bytes_cross_the_network_once_for_each_version_and_namespace() {
    let dir = TempDir::new().unwrap();
    let network = Network::start(&dir, "writer");
    let reads = Arc::default();
    let _source = connect(&network.nodes()[0], &reads);
    let far = 5 << 40;
    for (namespace, version, offset, end, total) in [
        ("a", 1, 0, 100, 1),
        ("a", 1, 200, 300, 2),
        ("a", 1, 10, 90, 2),
        ("a", 1, 50, 250, 3),
        ("a", 1, 0, 300, 3),
        ("a", 1, far, far + 100, 4),
        ("a", 2, 0, 100, 5),
        ("b", 1, 0, 100, 6),
    ] {
        let bytes = Reader(&network.nodes()[1], namespace).read(version, offset, end).await;
        assert_eq!(
            (bytes, reads.load(SeqCst)),
            (Ok(content(version, offset, end)), total),
            "{offset}..{end}"
        );
    }
}

#[tokio::test]
async fn a_short_answer_and_a_deleted_cache_give_no_wrong_bytes() {
    let dir = TempDir::new().unwrap();
    let network = Network::start(&dir, "writer");
    let _source = connect(&network.nodes()[0], &Arc::default());
    let reader = Reader(&network.nodes()[1], "a");
    for _ in 0..2 {
        assert!(matches!(reader.read(9, 0, 100).await, Err(Failure::Unavailable(_))));
    }
    reader.read(1, 0, 100).await.unwrap();
    crate::disk::empty_directory(&dir.path().join("first/cache")).unwrap();
    for (offset, end) in [(200, 300), (0, 100), (200, 300)] {
        assert_eq!(reader.read(1, offset, end).await, Ok(content(1, offset, end)));
    }
}

#[tokio::test]
async fn a_source_is_found_again_on_another_node() {
    let dir = TempDir::new().unwrap();
    let network = Network::start(&dir, "writer");
    let reader = Reader(&network.nodes()[1], "a");
    let source = connect(&network.nodes()[0], &Arc::default());
    reader.read(1, 0, 100).await.unwrap();
    source.abort();
    source.await.unwrap_err();
    assert_eq!(reader.read(1, 0, 100).await, Ok(content(1, 0, 100)), "the cache needs no source");
    let away = reader.read(1, 100, 200).await.unwrap_err();
    assert!(matches!(&away, Failure::Unavailable(why) if why.contains("is not connected")), "{away}");
    let _source = connect(&network.nodes()[2], &Arc::default());
    assert_eq!(reader.read(1, 100, 200).await, Ok(content(1, 100, 200)));
}
