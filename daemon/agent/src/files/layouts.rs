//! A confined node's record of which pod has each UID, and of which of its volumes containers can write.
//!
//! The agent writes ConfigMaps and Secrets by path. In a directory that was an `emptyDir`, it would follow a container's
//! symlinks out of the pod. So a record lasts as long as the pod's directory, also across restarts, and is kept outside it.

use crate::identity::PodId;
use gaggle_sched::claims::pod_volumes;
use k8s_openapi::api::core::v1::Pod;
use sha2::{Digest, Sha256};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

const PRUNE_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub(crate) enum LayoutError {
    #[error("the pod's volumes have changed, or another pod had its UID")]
    Changed,
    #[error("it cannot record the pod in its data directory ({0})")]
    Unrecorded(io::ErrorKind),
}

pub(crate) struct Layouts {
    /// For each UID, a symlink whose target is the digest. Unlike a file, that appears whole or not at all.
    records: PathBuf,
    pods: PathBuf,
    pruned_at: Instant,
}

impl Layouts {
    pub(crate) fn new(agent_dir: &Path) -> Self {
        Self { records: agent_dir.join("layouts"), pods: agent_dir.join("pods"), pruned_at: Instant::now() }
    }

    /// Records a pod's layout, or compares it with the record. Its names must have been checked.
    pub(crate) fn pin(&self, id: &PodId, pod: &Pod) -> Result<(), LayoutError> {
        let writable =
            pod_volumes(pod).filter(|volume| volume.empty_dir.is_some()).map(|volume| &volume.name);
        let names: Vec<_> =
            [&id.namespace, &id.name].into_iter().chain(writable).map(String::as_str).collect();
        let digest = format!("{:x}", Sha256::digest(names.join("/")));
        let record = self.records.join(&id.uid);
        match fs::read_link(&record) {
            Ok(recorded) if recorded == Path::new(&digest) => Ok(()),
            Ok(_) => Err(LayoutError::Changed),
            Err(_) => fs::create_dir_all(&self.records)
                .and_then(|()| symlink(digest, record))
                .map_err(|error| LayoutError::Unrecorded(error.kind())),
        }
    }

    /// Periodically removes the records of pods that are not in use and have no directory.
    pub(crate) fn prune(&mut self, is_in_use: impl Fn(&str) -> bool) {
        if self.pruned_at.elapsed() < PRUNE_EVERY {
            return;
        }
        self.pruned_at = Instant::now();
        for uid in super::pods_with_files(&self.records) {
            if !is_in_use(&uid) && self.pods.join(&uid).try_exists().is_ok_and(|exists| !exists) {
                // The next round tries again.
                _ = fs::remove_file(self.records.join(uid));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_stays_while_its_pod_is_in_use_or_has_files() {
        let dir = tempfile::tempdir().unwrap();
        let mut layouts = Layouts::new(dir.path());
        let id =
            |name: &str, uid: &str| PodId { namespace: "default".into(), name: name.into(), uid: uid.into() };
        let uids = ["used", "stored", "gone"];
        uids.iter().for_each(|uid| layouts.pin(&id("first", uid), &Pod::default()).unwrap());
        fs::create_dir_all(dir.path().join("pods/stored")).unwrap();
        layouts.pruned_at -= PRUNE_EVERY;
        layouts.prune(|uid| uid == "used");
        assert_eq!(
            uids.map(|uid| layouts.pin(&id("second", uid), &Pod::default()).is_ok()),
            [false, false, true]
        );
    }
}
