//! When a non-voter saves its replica. A voter has its log instead.

use super::Shell;
use gaggle_sched::raft::ReplicaFile;
use gaggle_sched::state::{Lineage, Revision, View};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

const SAVE_EVERY: Duration = Duration::from_secs(5);

/// The replica's file, and what it was last given.
pub(super) struct Saved {
    /// Locked while it is written.
    file: Arc<Mutex<ReplicaFile>>,
    at: Instant,
    revision: Revision,
    lineage: Option<Lineage>,
}

impl Saved {
    /// `view` is what was read from `path` when this node started.
    pub(super) fn at_start(path: PathBuf, view: &View, now: Instant) -> Self {
        let (lineage, revision) = view.read(|store| (store.lineage().cloned(), store.revision()));
        Self { file: Arc::new(Mutex::new(ReplicaFile::new(path))), at: now, revision, lineage }
    }
}

impl Shell {
    pub(in crate::consensus) fn replica_file(&self) -> Arc<Mutex<ReplicaFile>> {
        self.saved.file.clone()
    }

    /// Starts a save if one is due and the previous one has ended. The first state of a new group is due at once.
    pub(super) fn save(&mut self) {
        let (lineage, revision) = self.view.read(|store| (store.lineage().cloned(), store.revision()));
        let saved = &mut self.saved;
        let is_recent = saved.at.elapsed() < SAVE_EVERY && saved.lineage == lineage;
        if is_recent || saved.revision == revision || self.instance.borrow().is_some() {
            return;
        }
        let Ok(mut file) = saved.file.clone().try_lock_owned() else { return };
        (saved.at, saved.revision, saved.lineage) = (Instant::now(), revision, lineage);
        let view = self.view.clone();
        spawn_blocking(move || {
            if let Err(error) = file.save(&view) {
                tracing::warn!(%error, "failed to save the local replica");
            }
        });
    }

    /// Writes the whole replica, and waits until it is on the disk.
    pub(super) async fn save_now(&self) -> Result<(), String> {
        let mut file = self.saved.file.clone().lock_owned().await;
        let view = self.view.clone();
        let saved = spawn_blocking(move || file.rewrite(&view)).await.map_err(|error| error.to_string())?;
        saved.map_err(|error| format!("{:#}", anyhow::Error::from(error)))
    }
}
