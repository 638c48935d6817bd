//! Directories of volumes of the class `local`.
//!
//! A directory is removed only when its PersistentVolume is Released with the policy Delete. The absence of
//! the object is never a reason: it may be missing only until two groups have merged.

use super::{Mounter, blocking};
use crate::engine::Engine;
use crate::removal;
use gaggle_common::ticks;
use gaggle_sched::claims::{self, LOCAL_DRIVER, VOLUMES};
use gaggle_sched::controller::Note;
use gaggle_sched::state::{Key, Propose, Store, View, Write};
use k8s_openapi::api::core::v1::PersistentVolume;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// The parent of all local volumes, in the agent's directory.
const DIR: &str = "volumes";
const RECLAIM_EVERY: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_secs(60);

fn path(agent_dir: &Path, handle: &str) -> Result<PathBuf, String> {
    if Path::new(handle).file_name() != Some(handle.as_ref()) {
        return Err(format!("the volumeHandle \"{handle}\" must be a plain file name"));
    }
    Ok(agent_dir.join(DIR).join(handle))
}

/// Returns the volume's directory, creating it on first use.
pub async fn create(agent_dir: &Path, handle: &str) -> Result<PathBuf, String> {
    let path = path(agent_dir, handle)?;
    let dir = path.clone();
    let created = blocking(move || {
        if !dir.is_dir() {
            // The parent keeps the host's other users out.
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
            fs::set_permissions(&dir, Permissions::from_mode(0o777))?;
        }
        Ok(dir)
    });
    created.await.map_err(|error| format!("cannot create {}: {error}", path.display()))
}

/// Removes the directories of this node's released volumes, then their objects.
pub async fn reclaim_forever(
    mounter: Arc<Mounter>,
    engine: watch::Receiver<Option<Arc<dyn Engine>>>,
    view: View,
    current: watch::Receiver<bool>,
    propose: Arc<dyn Propose>,
    notes: mpsc::Sender<Note>,
) {
    let mut due = ticks::next_tick(RECLAIM_EVERY);
    loop {
        tokio::time::sleep_until(due).await;
        due = ticks::next_tick(RECLAIM_EVERY);
        if !*current.borrow() {
            continue;
        }
        for (key, handle, deletion) in view.read(|store| released(store, &mounter.node)) {
            let engine = engine.borrow().clone();
            match remove(&mounter.dir, &handle, engine.as_deref()).await {
                // A deletion that fails is found again in the next round.
                Ok(()) => drop(propose.propose(deletion.into()).await),
                Err(error) => {
                    let _ =
                        notes.try_send(Note::warning(&key, "agent", "VolumeFailedDelete", error.to_string()));
                    due = tokio::time::Instant::now() + RETRY_AFTER;
                }
            }
        }
    }
}

fn released(store: &Store, node: &str) -> Vec<(Key, String, Write)> {
    let due = store.list(&VOLUMES, None).filter_map(|(key, object)| {
        let volume = object.typed::<PersistentVolume>()?;
        claims::reclaiming_node(&volume).filter(|holder| *holder == node)?;
        let deletion = claims::delete_volume(&key, object, &gaggle_base::now())?;
        Some((key, claims::handle(&volume, LOCAL_DRIVER)?.to_owned(), deletion))
    });
    due.collect()
}

async fn remove(agent_dir: &Path, handle: &str, engine: Option<&dyn Engine>) -> io::Result<()> {
    let path = path(agent_dir, handle).map_err(io::Error::other)?;
    removal::remove(&path, engine).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_cannot_name_another_directory() {
        assert_eq!(path(Path::new("/agent"), "pvc-1").unwrap(), Path::new("/agent/volumes/pvc-1"));
        for handle in ["", ".", "..", "../pods", "/etc", "a/b", "a/"] {
            assert!(path(Path::new("/agent"), handle).is_err(), "{handle}");
        }
    }
}
