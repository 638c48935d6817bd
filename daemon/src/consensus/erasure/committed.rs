//! Earlier values in the committed state: the history in memory, the saved replica, the Raft files, and damaged copies.

use super::{DELAY, LOOK_EVERY, is_secret};
use anyhow::Context;
use gaggle_gossip::intent::Intent;
use gaggle_sched::raft::{Group, ReplicaFile};
use gaggle_sched::state::{Resource, Store, View};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

pub(in crate::consensus) struct Eraser {
    pub(crate) view: View,
    pub(crate) intent: Intent,
    /// The local Raft instance.
    pub(crate) instance: watch::Receiver<Option<Group>>,
    pub(crate) replica: Arc<Mutex<ReplicaFile>>,
    /// The data directory.
    pub(crate) dir: PathBuf,
}

impl Eraser {
    /// Makes a pass after a Secret has ended. Also after a start or a change of role, when the files may hold any earlier
    /// state. Returns when the node stops.
    pub(crate) async fn run(mut self) {
        let mut revisions = self.view.subscribe();
        let mut erased = self.view.read(Store::ended_secrets);
        loop {
            self.instance.mark_unchanged();
            let (ended, revision) = self.view.read(|store| (store.ended_secrets(), store.revision()));
            sleep(DELAY).await;
            if self.instance.has_changed().is_err() {
                return;
            }
            self.view.write(|store| store.forget_ended_secrets(revision));
            if (ended != erased || self.has_had_secrets())
                && let Err(error) = self.erase(ended != erased).await
            {
                tracing::warn!(error = format!("{error:#}"), "failed to erase deleted Secrets; will retry");
                continue;
            }
            erased = ended;
            while self.view.read(Store::ended_secrets) == erased {
                tokio::select! {
                    _ = self.instance.changed() => break,
                    Ok(()) = revisions.changed() => sleep(LOOK_EVERY).await,
                }
            }
        }
    }

    fn has_had_secrets(&self) -> bool {
        self.view.read(|store| store.count(&Resource::fixed("secrets")) > 0)
            || self.intent.digest_since(None).0.iter().any(|(doc, _)| is_secret(doc))
    }

    async fn erase(&self, has_ended: bool) -> anyhow::Result<()> {
        let (mut replica, view, dir) =
            (self.replica.clone().lock_owned().await, self.view.clone(), self.dir.clone());
        let files = spawn_blocking(move || {
            if has_ended {
                remove_damaged(&dir)
                    .with_context(|| format!("cannot remove damaged files in {}", dir.display()))?;
            }
            anyhow::Ok(replica.rewrite_existing(&view)?)
        });
        let files = files.await?;
        let group = self.instance.borrow().clone();
        if let Some(group) = group {
            group.compact().await?;
        }
        files
    }
}

/// Removes the copies of the log and the documents that were set aside. Nothing can be erased selectively from those.
fn remove_damaged(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        match name.to_str().and_then(|name| name.split_once(".damaged-")) {
            Some(("raft", _)) => fs::remove_dir_all(entry.path())?,
            Some(("intent.redb", _)) => fs::remove_file(entry.path())?,
            _ => continue,
        }
        tracing::info!(path = %entry.path().display(), "removed a damaged copy, which may hold a deleted Secret");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_damaged_copies_of_the_log_and_the_documents_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("raft.damaged-1")).unwrap();
        for name in ["raft.damaged-1/raft.log", "intent.redb.damaged-2", "intent.redb", "notes.damaged-1"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        remove_damaged(dir.path()).unwrap();
        let mut left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["intent.redb", "notes.damaged-1"]);
    }
}
