//! The lab's directory: finding it, locking it and removing it.

use crate::bench::{Bench, Site};
use crate::cluster::Cluster;
use anyhow::{Context, Result, bail, ensure};
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::PathBuf;

const DIR_VARIABLE: &str = "GAGGLE_LAB_DIR";
const DEFAULT_DIR: &str = "/var/lib/gaggle-lab";
/// The paths of the nodes' sockets must fit into 108 bytes.
const MAX_DIR_BYTES: usize = 45;
pub(crate) const DATA_DIR_VARIABLE: &str = "GAGGLE_DATA_DIR";
/// What gaggle's commands look for in a data directory.
pub(crate) const ADMIN_KUBECONFIG: &str = "admin.kubeconfig";
/// In the cluster's directory: what `gaggle dashboard` has printed. `up` writes it last.
pub(crate) const DASHBOARD_FILE: &str = "dashboard";

pub(super) struct Lab {
    pub site: Site,
}

/// Held while a command changes the lab. It removes the lab's directory if that is empty.
pub(super) struct Lock(File, PathBuf);

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.1);
        let _ = self.0.unlock();
    }
}

impl Lab {
    pub(super) fn locate() -> Result<Self> {
        let dir = std::path::absolute(std::env::var_os(DIR_VARIABLE).unwrap_or(DEFAULT_DIR.into()))?;
        let dir: PathBuf = dir.components().collect();
        let bytes = dir.as_os_str().as_encoded_bytes();
        ensure!(
            bytes.len() <= MAX_DIR_BYTES
                && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(byte)),
            "{DIR_VARIABLE} must be a path of at most {MAX_DIR_BYTES} letters, digits and /._-, not {}",
            dir.display()
        );
        Ok(Self { site: Site::of_lab(&dir) })
    }

    /// For the user's clients.
    pub(super) fn kubeconfig(&self) -> PathBuf {
        self.site.base.join("lab.kubeconfig")
    }

    /// Root runs the programs that the directory's files name, so no other user may write there.
    fn check_access(&self) -> Result<()> {
        ensure!(nix::unistd::Uid::effective().is_root(), "a lab needs root: use sudo");
        let dir = &self.site.base;
        ensure!(
            dir.symlink_metadata()
                .ok()
                .is_none_or(|found| found.is_dir() && found.uid() == 0 && found.mode() & 0o022 == 0),
            "{} must be a directory that only root can write to; {DIR_VARIABLE} names another",
            dir.display()
        );
        Ok(())
    }

    pub(super) fn lock(&self) -> Result<Lock> {
        self.check_access()?;
        let dir = &self.site.base;
        DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(dir)
            .with_context(|| format!("creating {}", dir.display()))?;
        self.check_access()?;
        let file = File::open(dir)?;
        ensure!(
            file.try_lock().is_ok(),
            "another `gaggle lab` command is changing the lab: wait for it, or end it"
        );
        Ok(Lock(file, dir.clone()))
    }

    /// The lab's nodes, if it is running.
    pub(super) fn find(&self) -> Result<Option<Bench>> {
        self.check_access()?;
        let live = self.site.live()?;
        live.iter().find(|dir| dir.join(DASHBOARD_FILE).exists()).map(|dir| Bench::attach(dir)).transpose()
    }

    pub(super) fn inspect<T>(&self, action: impl FnOnce(&Cluster) -> Result<T>) -> Result<T> {
        let Some(bench) = self.find()? else { bail!("no lab is running: start one with `gaggle lab up`") };
        action(&Cluster::attach(&bench)?)
    }

    pub(super) fn change(&self, action: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
        let _lock = self.lock()?;
        self.inspect(action)
    }

    /// Returns whether there was anything to remove.
    pub(super) fn remove(&self) -> Result<bool> {
        let found = self.site.remove_all()?;
        if self.kubeconfig().exists() {
            fs::remove_file(self.kubeconfig())?;
        }
        Ok(found)
    }
}
