//! Teardown that outlives its owner.
//!
//! A small shell process holds one end of a pipe. When the owner drops its cluster, panics or is killed, the pipe closes and the
//! shell removes everything. If the shell is killed too, the next cluster sweeps up: a cluster is abandoned when the lock in its
//! directory is free.

use super::layout::Layout;
use super::site::Site;
use anyhow::{Context, Result, bail};
use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const SCRIPT: &str = include_str!("reap.sh");
/// A directory this young may belong to an owner that has not locked it yet.
const YOUNG: std::time::Duration = std::time::Duration::from_secs(10);

/// The process that will remove the test cluster.
#[derive(Debug)]
pub(crate) struct Reaper {
    child: Child,
    // Held while the owner lives, so that no other process sweeps its cluster.
    lock: File,
}

impl Reaper {
    /// Starts the reaper, before any other part of the cluster is created.
    pub(super) fn start(layout: &Layout) -> Result<Self> {
        let lock = File::create(layout.dir.join("lock")).context("making the bench's lock")?;
        lock.try_lock().context("locking the bench")?;
        let child =
            reap(&layout.name, &layout.dir).stdin(Stdio::piped()).spawn().context("starting the reaper")?;
        Ok(Self { child, lock })
    }

    /// Starts a process as the new owner. It holds the lock as its standard input and the pipe as its standard output.
    pub(super) fn hand_over(&mut self, owner: &mut Command) -> Result<Child> {
        let pipe = self.child.stdin.take().context("the cluster has another owner")?;
        Ok(owner.stdin(self.lock.try_clone()?).stdout(pipe).spawn()?)
    }

    /// Removes the cluster and waits for that.
    pub(super) fn finish(mut self) {
        drop(self.child.stdin.take());
        if let Err(error) = self.child.wait() {
            eprintln!("the bench was not taken away: {error}");
        }
    }
}

/// The directories of the tests' clusters whose owners are alive.
pub fn live() -> Result<Vec<PathBuf>> {
    Site::of_tests().live()
}

/// Removes what killed tests left behind, and returns the clusters' names.
pub fn sweep() -> Result<Vec<String>> {
    Site::of_tests().sweep()
}

impl Site {
    pub(crate) fn live(&self) -> Result<Vec<PathBuf>> {
        Ok(self.directories()?.into_iter().filter(|dir| !is_abandoned(dir)).collect())
    }

    /// Removes the clusters that have no owner.
    pub(crate) fn sweep(&self) -> Result<Vec<String>> {
        let abandoned = self.directories()?.into_iter().filter(|dir| is_abandoned(dir));
        // A directory may have been removed manually.
        let is_orphan =
            |(dir, pid): &(PathBuf, u32)| !dir.exists() && !Path::new(&format!("/proc/{pid}")).exists();
        let orphans = self.namespaces().filter(is_orphan).map(|(dir, _)| dir);
        abandoned.chain(orphans).collect::<BTreeSet<_>>().iter().map(|dir| take_away(dir)).collect()
    }

    /// Removes every cluster, and returns whether there was one.
    pub(crate) fn remove_all(&self) -> Result<bool> {
        let found = self.all()?;
        for dir in &found {
            take_away(dir)?;
        }
        if let Some(left) = self.all()?.first() {
            bail!(
                "cannot remove {}; a process may be stuck in the kernel. Try again, or reboot",
                left.display()
            );
        }
        Ok(!found.is_empty())
    }

    fn all(&self) -> Result<BTreeSet<PathBuf>> {
        Ok(self.directories()?.into_iter().chain(self.namespaces().map(|(dir, _)| dir)).collect())
    }

    /// For each network namespace, the directory of its cluster and the process that created it.
    fn namespaces(&self) -> impl Iterator<Item = (PathBuf, u32)> {
        let entries = std::fs::read_dir("/run/netns").into_iter().flatten().flatten();
        let clusters = entries.filter_map(|entry| self.cluster_of(entry.file_name().to_str()?));
        clusters.map(|(name, pid)| (self.base.join(name), pid))
    }

    fn directories(&self) -> Result<Vec<PathBuf>> {
        let entries = match std::fs::read_dir(&self.base) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error).with_context(|| format!("listing {}", self.base.display())),
        };
        let own =
            entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with(&self.prefix));
        let mut found: Vec<_> = own.map(|entry| entry.path()).collect();
        found.sort();
        Ok(found)
    }
}

fn take_away(dir: &Path) -> Result<String> {
    let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    reap(&name, dir).stdin(Stdio::null()).status().with_context(|| format!("removing {name}"))?;
    Ok(name)
}

fn is_abandoned(dir: &Path) -> bool {
    match File::open(dir.join("lock")) {
        Ok(lock) => !matches!(lock.try_lock(), Err(TryLockError::WouldBlock)),
        Err(_) => std::fs::metadata(dir)
            .and_then(|metadata| metadata.modified())
            .is_ok_and(|made| made.elapsed().is_ok_and(|age| age > YOUNG)),
    }
}

/// In its own session, so that it survives the owner's terminal and process group.
fn reap(name: &str, dir: &Path) -> Command {
    let mut command = Command::new("setsid");
    command.args(["bash", "-c", SCRIPT, "reap", name]).arg(dir).stdout(Stdio::null()).stderr(Stdio::null());
    command
}
