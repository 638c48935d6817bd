//! The private node's data directory, and the file locks by which its commands and the node know of each other.
//!
//! The kernel releases a lock when its process ends, so a killed command or node needs no cleanup.

use anyhow::{Context, Result, bail, ensure};
use gaggle_client_base::failure::Usage;
use std::fs::{self, File, TryLockError};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Each command holds it shared. The node stops once it has it exclusively. It also marks the directory as a private node's.
const COMMANDS: &str = "commands.lock";
/// Held by the command that looks for the node, and starts it.
const START: &str = "start.lock";
/// Held by the node.
const NODE: &str = "node.lock";
const LOG: &str = "node.log";
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// After this, the user is told what the command waits for.
const TELL_AFTER: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct Directory(PathBuf);

/// Keeps the node running.
pub(crate) struct Hold {
    directory: Directory,
    lock: File,
}

impl Directory {
    /// Refuses one that has other content, since it may be that of a cluster's node.
    pub(super) fn create(path: &Path) -> Result<Self> {
        let unusable = || format!("cannot use {} for --local; name another with --data-dir", path.display());
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path).with_context(unusable)?;
        let entries = fs::read_dir(path).with_context(unusable)?;
        let names: Vec<_> = entries.flatten().map(|entry| entry.file_name()).collect();
        if !names.iter().any(|name| name == COMMANDS) {
            ensure!(
                names.iter().all(|name| name == "lost+found"),
                Usage(format!(
                    "{} belongs to a node of `gaggle up`, or has other files. --local needs a directory of its own: name \
                     an empty one with --data-dir, or set neither that nor GAGGLE_DATA_DIR",
                    path.display()
                ))
            );
            fs::set_permissions(path, fs::Permissions::from_mode(0o700)).with_context(unusable)?;
        }
        let directory = Self(path.into());
        directory.open(COMMANDS)?;
        Ok(directory)
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn log(&self) -> PathBuf {
        self.0.join(LOG)
    }

    /// It replaces the log of the last start.
    pub(super) fn create_log(&self) -> Result<File> {
        let log = self.open(LOG)?;
        log.set_len(0)?;
        Ok(log)
    }

    fn open(&self, name: &str) -> Result<File> {
        let path = self.0.join(name);
        let file = File::options().create(true).read(true).append(true).mode(0o600).open(&path);
        file.with_context(|| format!("cannot open {}", path.display()))
    }

    /// Waits for the lock.
    fn lock(&self, name: &str, how: fn(&File) -> std::io::Result<()>) -> Result<File> {
        let file = self.open(name)?;
        how(&file).with_context(|| format!("cannot lock {}", self.0.join(name).display()))?;
        Ok(file)
    }

    fn is_free(&self, name: &str, how: fn(&File) -> Result<(), TryLockError>) -> Result<bool> {
        match how(&self.open(name)?) {
            Ok(()) => Ok(true),
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => bail!("cannot lock {}: {error}", self.0.join(name).display()),
        }
    }

    /// Waits for a node that is stopping.
    pub(super) fn hold(&self) -> Result<Hold> {
        if !self.is_free(COMMANDS, File::try_lock_shared)? {
            eprintln!("waiting for the private node of the last command to stop");
        }
        Ok(Hold { directory: self.clone(), lock: self.lock(COMMANDS, File::lock_shared)? })
    }

    pub(super) fn lock_start(&self) -> Result<File> {
        self.lock(START, File::lock)
    }

    pub(super) fn is_node_running(&self) -> Result<bool> {
        Ok(!self.is_free(NODE, File::try_lock_shared)?)
    }

    /// For the node, which keeps the lock until it ends.
    pub(super) fn lock_node(&self) -> Result<File> {
        self.lock(NODE, File::lock)
    }

    /// For the node. New commands wait while it keeps the lock.
    pub(super) fn await_last_command(&self) -> Result<File> {
        self.lock(COMMANDS, File::lock)
    }

    fn has_commands(&self) -> Result<bool> {
        Ok(!self.is_free(COMMANDS, File::try_lock)? && self.is_free(COMMANDS, File::try_lock_shared)?)
    }
}

impl Hold {
    /// Waits until the node has stopped, unless another command uses it.
    pub(super) fn release(self) -> Result<()> {
        let Self { directory, lock } = self;
        let log = directory.log();
        ensure!(directory.is_node_running()?, "the private node has ended early; see {}", log.display());
        drop(lock);
        let mut tell_at = Some(Instant::now() + TELL_AFTER);
        while directory.is_node_running()? && !directory.has_commands()? {
            if tell_at.take_if(|at| at.elapsed() > Duration::ZERO).is_some() {
                eprintln!("stopping the private node");
            }
            std::thread::sleep(LOOK_EVERY);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_other_content_is_left_alone() {
        let parent = tempfile::tempdir().unwrap();
        fs::write(parent.path().join("cluster.json"), "").unwrap();
        assert!(Directory::create(parent.path()).is_err_and(|error| error.is::<Usage>()));
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1);

        let own = parent.path().join("a/b");
        Directory::create(&own).unwrap();
        fs::write(own.join("cluster.json"), "").unwrap();
        assert!(Directory::create(&own).is_ok());
    }

    #[test]
    fn the_node_lasts_until_its_last_command_ends() {
        let parent = tempfile::tempdir().unwrap();
        let directory = &Directory::create(parent.path()).unwrap();
        let [first, second] = [(); 2].map(|()| directory.hold().unwrap());
        let running = directory.lock_node().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(move || drop((running, directory.await_last_command().unwrap())));
            first.release().unwrap();
            assert!(directory.is_node_running().unwrap());
            second.release().unwrap();
            assert!(!directory.is_node_running().unwrap());
        });
        assert!(directory.hold().unwrap().release().unwrap_err().to_string().contains("ended early"));
    }
}
