//! Directories of volumes of the class `local`.
//!
//! A directory is removed only when its PersistentVolume is [`released`] and being deleted. The absence of
//! the object is never a reason: it may be missing only until two groups have merged.

use super::{Mounter, blocking};
use crate::engine::Engine;
use crate::monitor::disk;
use crate::removal;
use gaggle_common::ticks;
use gaggle_sched::claims::released::{self, Released, Step};
use gaggle_sched::controller::Note;
use gaggle_sched::state::{Propose, View, Write};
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

/// The directories of the local volumes that may hold files.
pub fn local_volumes(agent_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(agent_dir.join(DIR)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut dirs = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    dirs.retain(|dir| !is_empty(dir));
    dirs.sort();
    Ok(dirs)
}

/// Returns the volume's directory, creating it on first use.
pub(crate) async fn create(agent_dir: &Path, handle: &str) -> Result<PathBuf, String> {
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

/// Keeps the directories of this node's released volumes for a while, and then removes them and their objects.
pub(crate) async fn reclaim_forever(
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
        let now = gaggle_base::now();
        let steps =
            view.read(|store| released::due(store, &mounter.node, || disk::is_short(&mounter.dir), &now));
        for (volume, step) in steps {
            let engine = engine.borrow().clone();
            match take_step(&mounter.dir, &volume, step, engine.as_deref()).await {
                // A write that fails is found again in the next round.
                Ok(Some(write)) => drop(propose.propose(write.into()).await),
                Ok(None) => {}
                Err(error) => {
                    let note = Note::warning(volume.key(), "agent", "VolumeFailedDelete", error.to_string());
                    let _ = notes.try_send(note);
                    due = tokio::time::Instant::now() + RETRY_AFTER;
                }
            }
        }
    }
}

async fn take_step(
    agent_dir: &Path,
    volume: &Released,
    step: Step,
    engine: Option<&dyn Engine>,
) -> io::Result<Option<Write>> {
    let path = path(agent_dir, &volume.handle).map_err(io::Error::other)?;
    let now = gaggle_base::now();
    Ok(match step {
        Step::Inspect => {
            match blocking(move || Ok((!is_empty(&path)).then(|| disk::contents(path)))).await? {
                Some(contents) => Some(volume.keep(contents, &now)),
                None => volume.give_up(&now),
            }
        }
        Step::GiveUp => volume.give_up(&now),
        Step::Erase => {
            removal::remove(&path, engine).await.map_err(io::Error::other)?;
            volume.finish(&now)
        }
    })
}

/// A directory that a pod has made unreadable may hold files.
fn is_empty(dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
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
