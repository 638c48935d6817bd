//! Whether a node's cluster is unused, so that it may be discarded for another passphrase.
//!
//! A new data directory gets a marker file, which is removed before the first write of a client is proposed. The stored
//! documents cannot tell, because they get a committed write only some time after it was acknowledged.

use crate::node::datadir::{DataDir, Remembered, write_atomically};
use gaggle_gossip::intent::{Intent, KubernetesLists};
use gaggle_sched::state::{Applied, Propose, Refused, Txn, Unavailable};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::OnceCell;

const MARKER: &str = "unused";

/// Marks a directory that no cluster has used.
pub(super) fn mark_if_new(dir: &DataDir) -> anyhow::Result<()> {
    let used = ["cluster.json", "cluster.key", "raft", "view", "intent.redb"];
    if used.iter().all(|name| !dir.path(name).exists()) {
        write_atomically(&dir.path(MARKER), b"")?;
    }
    Ok(())
}

pub(super) fn is_marked(data_dir: &Path) -> bool {
    data_dir.join(MARKER).exists()
}

/// Whether the node has never met a peer and holds no object. When in doubt it is in use.
pub(super) fn is_unused(dir: &DataDir) -> bool {
    let (peers, documents) = (dir.path("remembered.json"), dir.path("intent.redb"));
    let no_peers = |bytes: Vec<u8>| {
        serde_json::from_slice::<Remembered>(&bytes).is_ok_and(|saved| saved.peers.is_empty())
    };
    // Writes without quorum, and those under an older release, leave the marker in place.
    let no_documents =
        || Intent::open(&documents, "", KubernetesLists).is_ok_and(|intent| intent.keys().is_empty());
    dir.path(MARKER).exists()
        && (!peers.exists() || std::fs::read(&peers).is_ok_and(no_peers))
        && !dir.path("intent.redb.damaged-1").exists()
        && (!documents.exists() || no_documents())
}

/// Removes the marker before it passes on the first proposal.
pub(super) struct MarkUsed {
    inner: Arc<dyn Propose>,
    data_dir: PathBuf,
    is_removed: OnceCell<()>,
}

impl MarkUsed {
    pub(super) fn new(inner: Arc<dyn Propose>, data_dir: &Path) -> Self {
        Self { inner, data_dir: data_dir.to_owned(), is_removed: OnceCell::new() }
    }

    async fn remove_marker(&self) -> std::io::Result<()> {
        match tokio::fs::remove_file(self.data_dir.join(MARKER)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
            Ok(()) => tokio::fs::File::open(&self.data_dir).await?.sync_all().await,
        }
    }
}

#[async_trait::async_trait]
impl Propose for MarkUsed {
    async fn propose(&self, txn: Txn) -> Result<Result<Applied, Refused>, Unavailable> {
        // An empty one only confirms a read.
        if !txn.writes.is_empty() {
            let removed = self.is_removed.get_or_try_init(|| self.remove_marker()).await;
            removed.map_err(|error| Unavailable::Never(format!("{}: {error}", self.data_dir.display())))?;
        }
        self.inner.propose(txn).await
    }
}
