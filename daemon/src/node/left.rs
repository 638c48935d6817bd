//! Erasing a node that has left its cluster, except for data of which it has the last copy.
//!
//! A marker file stands until the daemon has ended, so that the next command finishes the job after a power cut.

use super::datadir::{DataDir, read_if_present, remove_if_present, write_atomically};
use super::erase::{erase_except, erase_parts};
use crate::guard::agent_dir;
use anyhow::{Context, Result};
use gaggle_agent::local_volumes;
use gaggle_client_base::logins::Logins;
use gaggle_storage::LastCopies;
use std::path::{Path, PathBuf};

/// Lists the paths that stay.
const MARKER: &str = "left.json";
const STORAGE: &str = "storage";
/// They go first, so that a failure with any other file leaves no access.
const CREDENTIALS: [&str; 8] = [
    "cluster.key",
    "admin.kubeconfig",
    "account.kubeconfig",
    "invitation.json",
    "spellings.key",
    "rekey.json",
    "prepared.key",
    "committed.key",
];
/// They grant nothing. With them, only its own cluster can take kept data back, also after a rekey.
const FOR_REJOINING: [&str; 4] = ["cluster.json", "remembered.json", "former-keys", "name.json"];

/// The volume data that only a stopped node may have.
#[derive(Default)]
pub(crate) struct LastData {
    /// For people.
    pub descriptions: Vec<String>,
    /// Relative to the data directory.
    paths: Vec<PathBuf>,
}

impl LastData {
    pub(crate) fn find(dir: &Path) -> Result<Self> {
        let mut last = Self::default();
        let shared = match LastCopies::noted(&dir.join(STORAGE)) {
            Some(copies) if copies.is_empty() => None,
            Some(copies) => Some(format!("the last reachable copy of {copies}")),
            None => Some("perhaps the last copy of some volume data, as it did not stop cleanly".into()),
        };
        if let Some(description) = shared {
            last.descriptions.push(description);
            last.paths.extend(LastCopies::FILES.map(|name| Path::new(STORAGE).join(name)));
            // The cluster's records name a copy's holder by this key.
            last.paths.push("node.key".into());
        }
        for volume in local_volumes(&agent_dir(dir)).context("cannot list the local volumes")? {
            last.descriptions.push(format!("the local volume in {}", volume.display()));
            last.paths.push(volume.strip_prefix(dir)?.into());
        }
        Ok(last)
    }
}

/// Erases all but the last copies, which it returns. The marker stays for [`finish`].
pub(crate) fn erase(dir: &DataDir) -> Result<LastData> {
    let last = LastData::find(&dir.path(""))?;
    let mut kept = last.paths.clone();
    kept.extend(FOR_REJOINING.iter().filter(|_| !last.paths.is_empty()).map(PathBuf::from));
    let marked = write_atomically(&dir.path(MARKER), &serde_json::to_vec(&kept)?);
    // A full disk is no reason to keep the key.
    marked.unwrap_or_else(|error| tracing::warn!("{error:#}"));
    erase_all_but(dir, kept)?;
    Ok(last)
}

fn erase_all_but(dir: &DataDir, mut kept: Vec<PathBuf>) -> Result<()> {
    erase_parts(dir, &CREDENTIALS)?;
    let logins = Logins::here().remove_all(&dir.path(""));
    kept.push(MARKER.into());
    erase_except(dir, &kept)?;
    logins.with_context(|| format!("cannot remove the kubeconfigs in {}", Logins::here()))
}

/// Repeats an [`erase`] that was interrupted, or during which the daemon's tasks may still have written.
pub(crate) fn finish(path: &Path) -> Result<()> {
    let marker = path.join(MARKER);
    if !marker.exists() {
        return Ok(());
    }
    let dir = DataDir::open(path)?;
    // Another command may have finished it meanwhile.
    let Some(bytes) = read_if_present(&marker)? else { return Ok(()) };
    let damaged = || format!("{} is damaged: run `gaggle reset`", marker.display());
    erase_all_but(&dir, serde_json::from_slice(&bytes).with_context(damaged)?)?;
    remove_if_present(&marker)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const STATE: [&str; 10] = [
        "admin.kubeconfig",
        "cluster.json",
        "cluster.key",
        "intent.redb",
        "node.key",
        "options.json",
        "pods/1234/secret",
        "raft/raft.log",
        "storage/cache/read",
        "storage/pieces/copy",
    ];

    fn write(root: &Path, name: &str, text: &str) {
        fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
        fs::write(root.join(name), text).unwrap();
    }

    fn files(dir: &Path, root: &Path) -> Vec<String> {
        let mut found = Vec::new();
        for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
            match path.is_dir() {
                true => found.extend(files(&path, root)),
                false => found.push(path.strip_prefix(root).unwrap().display().to_string()),
            }
        }
        found.sort();
        found
    }

    /// What remains of a node that has these files beside the usual ones. A task writes once more after the first pass.
    fn remains(more: &[(&str, &str)]) -> String {
        let scratch = tempfile::tempdir().unwrap();
        let root = scratch.path();
        let dir = DataDir::open(root).unwrap();
        STATE.iter().for_each(|name| write(root, name, ""));
        more.iter().for_each(|(name, text)| write(root, name, text));
        fs::create_dir_all(root.join("pods/volumes/empty")).unwrap();
        let last = erase(&dir).unwrap();
        assert_eq!(last.descriptions.is_empty(), !root.join("cluster.json").exists());
        drop(dir);
        write(root, "view", "");
        finish(root).unwrap();
        files(root, root).join(" ")
    }

    #[test]
    fn only_last_copies_stay_and_never_a_credential() {
        let note = "storage/last-copies.json";
        assert_eq!(remains(&[(note, "{}")]), "lock options.json");
        assert_eq!(
            remains(&[(note, "{}"), ("pods/volumes/pvc-1/db", "")]),
            "cluster.json lock options.json pods/volumes/pvc-1/db"
        );
        assert_eq!(
            remains(&[(note, r#"{"volume a/b": 1}"#)]),
            format!("cluster.json lock node.key options.json {note} storage/pieces/copy")
        );
        assert_eq!(
            remains(&[]),
            "cluster.json lock node.key options.json storage/pieces/copy",
            "without a note"
        );
    }
}
