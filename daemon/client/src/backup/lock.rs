//! How the commands that change a repository know of each other.
//!
//! Each creates a file `locks/PURPOSE.COMPUTER.RANDOM` and then looks for others, so of two commands at least one sees the
//! other. A killed command leaves its file. On the same computer, that shows at once, as the system's lock on the file is
//! gone. Elsewhere, and in a bucket, the file counts until it has not been renewed for [`EXPIRY`].

use super::repository::{LOCKS, Repository};
use anyhow::{Context, ensure};
use gaggle_client_base::platform;
use std::cell::Cell;
use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Once;
use std::time::{Duration, SystemTime};

pub(crate) const PRUNE: &str = "prune";
const RENEWAL: Duration = Duration::from_secs(60);
/// A deletion that begins within this time of a renewal ends before the expiry, even through an outage.
const VALIDITY: Duration = Duration::from_secs(5 * 60);
pub(crate) const EXPIRY: Duration = Duration::from_secs(20 * 60);

pub(super) struct Lock<'a> {
    repository: &'a Repository,
    name: String,
    /// In a directory.
    file: Option<File>,
    /// By the wall clock, which goes on while the computer sleeps. It stops following renewals after a gap.
    renewed: Cell<SystemTime>,
}

fn this_computer() -> io::Result<String> {
    Ok(blake3::hash(platform::hostname()?.as_encoded_bytes()).to_hex()[..8].into())
}

fn name(purpose: &str, computer: &str) -> String {
    format!("{purpose}.{computer}.{:016x}", rand::random::<u64>())
}

/// The file gets its name only when it is locked. It names no computer if the file system cannot lock.
fn create(top: &Path, purpose: &str) -> io::Result<(String, File)> {
    let file = tempfile::NamedTempFile::new_in(top.join(LOCKS))?;
    let computer = if file.as_file().try_lock().is_ok() { this_computer()? } else { "any".into() };
    let name = name(purpose, &computer);
    let key = Path::new(LOCKS).join(&name);
    let file = file.persist(top.join(&key))?;
    platform::give_to_invoker(top, [key.as_path()])?;
    Ok((name, file))
}

pub(crate) fn has_purpose(name: &str, purpose: &str) -> bool {
    name.split('.').next() == Some(purpose)
}

impl<'a> Lock<'a> {
    /// Shows other commands that `work` is under way.
    pub(super) async fn hold<T>(
        repository: &'a Repository,
        purpose: &str,
        work: impl AsyncFnOnce(&Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let renewed = Cell::new(SystemTime::now());
        let lock = match repository {
            Repository::Directory(top) => {
                let (name, file) = create(top, purpose)
                    .with_context(|| format!("cannot write to {LOCKS} in {repository}"))?;
                Self { repository, name, file: Some(file), renewed }
            }
            Repository::Bucket { .. } => {
                let lock = Self { repository, name: name(purpose, "any"), file: None, renewed };
                lock.renew().await?;
                lock
            }
        };
        let renewals = async {
            loop {
                tokio::time::sleep(RENEWAL).await;
                if let Err(error) = lock.renew().await {
                    eprintln!("Warning: {error:#}");
                }
            }
        };
        let outcome = tokio::select! {
            outcome = work(&lock) => outcome,
            never = renewals => never,
        };
        let Self { name, file, .. } = lock;
        drop(file);
        remove(repository, &name).await;
        outcome
    }

    async fn renew(&self) -> anyhow::Result<()> {
        let began = SystemTime::now();
        let key = format!("{LOCKS}/{}", self.name);
        match self.file.as_ref() {
            // A write gets the time of a file server's clock, but needs room on the disk.
            Some(mut file) => {
                let written = file.write_all(b".").and_then(|()| file.sync_data());
                written
                    .or_else(|_| file.set_modified(began))
                    .with_context(|| format!("cannot renew {key} in {}", self.repository))?;
            }
            None => self.repository.put(&key, Vec::new()).await?,
        }
        if self.ensure_unbroken().is_ok() {
            self.renewed.set(began);
        }
        Ok(())
    }

    /// Fails if other commands may have taken this one for killed.
    pub(crate) fn ensure_unbroken(&self) -> anyhow::Result<()> {
        ensure!(
            self.renewed.get().elapsed().unwrap_or_default() < VALIDITY,
            "the lock in {} was not renewed in time; repeat the command",
            self.repository
        );
        Ok(())
    }

    /// The names of the locks of other running commands. Removes those of killed ones.
    pub(super) async fn others(&self) -> anyhow::Result<Vec<String>> {
        self.renew().await?;
        let mut locks = self.repository.list(LOCKS).await?;
        let own = locks.remove(&self.name).with_context(|| {
            format!("the lock {LOCKS}/{} in {} was removed; repeat the command", self.name, self.repository)
        })?;
        let mut running = Vec::new();
        for (name, stamp) in locks {
            let is_recent = own.modified.0.abs_diff(stamp.modified.0) < EXPIRY.as_secs();
            if !self.is_running_here(&name).unwrap_or(is_recent) {
                remove(self.repository, &name).await;
            } else if !name.starts_with('.') {
                running.push(name);
            }
        }
        Ok(running)
    }

    /// `None` if this computer cannot tell.
    fn is_running_here(&self, name: &str) -> Option<bool> {
        let Repository::Directory(top) = self.repository else { return None };
        if name.split('.').nth(1)? != this_computer().ok()? {
            return None;
        }
        match File::open(top.join(LOCKS).join(name)).ok()?.try_lock_shared() {
            Ok(()) => Some(false),
            Err(TryLockError::WouldBlock) => Some(true),
            Err(TryLockError::Error(_)) => None,
        }
    }

    /// After this, no piece is deleted while the lock is held.
    pub(crate) async fn await_pruning(&self) -> anyhow::Result<()> {
        let warning = Once::new();
        while let Some(other) = self.others().await?.iter().find(|name| has_purpose(name, PRUNE)) {
            warning.call_once(|| {
                eprintln!("waiting until {} is pruned; {}", self.repository, advice_if_killed(other))
            });
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Removes what killed commands were writing, unless a running one may be writing it.
    pub(crate) async fn remove_temporary_files(&self) -> anyhow::Result<()> {
        let keys = self.repository.temporary_files()?;
        if !keys.is_empty() && self.others().await?.is_empty() {
            for key in keys {
                if let Err(error) = self.repository.delete(&key).await {
                    eprintln!("Warning: {error:#}");
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn advice_if_killed(name: &str) -> String {
    format!("if that command was killed, {LOCKS}/{name} expires within {} minutes", EXPIRY.as_secs() / 60)
}

async fn remove(repository: &Repository, name: &str) {
    static WARNING: Once = Once::new();
    if let Err(error) = repository.delete(&format!("{LOCKS}/{name}")).await {
        WARNING.call_once(|| eprintln!("Warning: {error:#}; the lock expires by itself"));
    }
}
