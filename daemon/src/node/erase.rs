//! Erasing a node's state. Only files that gaggle creates are removed, since the directory may hold others.

use super::datadir::DataDir;
use anyhow::Context;
use nix::mount::{MntFlags, umount2};
use std::ffi::OsString;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// Everything that belongs to one cluster, in the order of removal. The cluster's key goes last, so that an interrupted
/// erase never leaves state that another cluster could adopt.
const STATE: &[&str] = &[
    "unused",
    "pods",
    "storage",
    "raft",
    "view",
    "word",
    "unmerged-",
    "intent.redb",
    "set-aside.redb",
    "set-aside.json",
    "evicted.json",
    "pod-subnet.json",
    "addresses",
    "name.json",
    "pause.json",
    "admin.kubeconfig",
    "guard",
    "node.key",
    "remembered.json",
    "spellings.key",
    "invitation.json",
    "account.kubeconfig",
    "rekey.json",
    "prepared.key",
    "committed.key",
    "former-keys",
    "rekey-notices",
    "cluster.json",
    "cluster.key",
    "left.json",
];

/// Whether `name` is the file `known`, its temporary, or a damaged copy of it.
fn is_form_of(known: &str, name: &str) -> bool {
    let name = name.strip_suffix(".tmp").unwrap_or(name);
    match name.strip_prefix(known) {
        Some(rest) if known.ends_with('-') => rest.ends_with(".replica") || rest.ends_with(".new"),
        Some(rest) => rest.is_empty() || rest.starts_with(".damaged-") || rest == ".new",
        None => Path::new(known).with_extension("new") == Path::new(name),
    }
}

/// Removes the cluster's state. Saved options stay.
pub(crate) fn erase(dir: &DataDir) -> anyhow::Result<()> {
    erase_except(dir, &[])
}

/// The same, but leaves these paths, which are relative to the directory.
pub(crate) fn erase_except(dir: &DataDir, kept: &[PathBuf]) -> anyhow::Result<()> {
    erase_listed(dir, STATE, kept)
}

/// Removes only these parts of the state.
pub(crate) fn erase_parts(dir: &DataDir, parts: &[&str]) -> anyhow::Result<()> {
    erase_listed(dir, parts, &[])
}

fn erase_listed(dir: &DataDir, parts: &[&str], kept: &[PathBuf]) -> anyhow::Result<()> {
    let root = dir.path("").canonicalize()?;
    let kept = Vec::from_iter(kept.iter().map(|path| root.join(path)));
    let names = names_in(&root)?;
    for known in parts {
        for name in names.iter().filter(|name| name.to_str().is_some_and(|name| is_form_of(known, name))) {
            remove_except(&root.join(name), &kept)?;
        }
    }
    Ok(fs::File::open(root)?.sync_all()?)
}

fn names_in(dir: &Path) -> anyhow::Result<Vec<OsString>> {
    let names = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    names.with_context(|| format!("cannot list {}", dir.display()))
}

fn remove_except(path: &Path, kept: &[PathBuf]) -> anyhow::Result<()> {
    if kept.iter().any(|kept| kept == path) {
        Ok(())
    } else if kept.iter().any(|kept| kept.starts_with(path)) {
        names_in(path)?.iter().try_for_each(|name| remove_except(&path.join(name), kept))
    } else {
        remove(path).with_context(|| format!("cannot remove {}", path.display()))
    }
}

fn remove(path: &Path) -> anyhow::Result<()> {
    let removed = if fs::symlink_metadata(path).is_ok_and(|about| about.is_dir()) {
        // Removal must not reach into a pod's NFS share or shared volume.
        let mounts = mount_points(&fs::read("/proc/self/mounts")?);
        for point in mounts.iter().rev().filter(|point| point.starts_with(path) && *point != path) {
            umount2(point, MntFlags::MNT_DETACH)
                .with_context(|| format!("cannot unmount {}", point.display()))?;
        }
        match fs::remove_dir_all(path) {
            // A disk of its own is emptied and stays.
            Err(error) if error.kind() == ErrorKind::ResourceBusy && mounts.iter().any(|at| at == path) => {
                Ok(())
            }
            removed => removed,
        }
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

/// The second column of a mount table, with its octal escapes resolved.
fn mount_points(table: &[u8]) -> Vec<PathBuf> {
    let unescape = |field: &[u8]| {
        let mut parts = field.split(|byte| *byte == b'\\');
        let mut bytes = parts.next().unwrap_or_default().to_vec();
        for part in parts {
            let (digits, rest) = part.split_at_checked(3)?;
            bytes.push(u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok()?);
            bytes.extend(rest);
        }
        Some(PathBuf::from(OsString::from_vec(bytes)))
    };
    table
        .split(|byte| *byte == b'\n')
        .filter_map(|line| unescape(line.split(|byte| *byte == b' ').nth(1)?))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_gaggles_own_files_are_erased() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = DataDir::open(scratch.path()).unwrap();
        let kept =
            ["cluster.yaml", "lock", "notes.tmp", "options.json", "phrase", "unmerged-notes.txt", "view.png"];
        let erased = ["cluster.key", "cluster.new", "intent.redb.damaged-1", "unmerged-1.replica", "view"];
        let interrupted = ["unmerged-1.replica.tmp", "view.tmp", "word.tmp"];
        kept.iter()
            .chain(&erased)
            .chain(&interrupted)
            .for_each(|name| fs::write(dir.path(name), "").unwrap());
        fs::create_dir_all(dir.path("pods/a/b")).unwrap();
        erase(&dir).unwrap();
        let mut left: Vec<_> =
            fs::read_dir(scratch.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, kept);
    }

    #[test]
    fn mount_points_with_spaces_are_recognised() {
        let table = b"proc /proc proc rw 0 0\nnas:/x /my\\040data/pods/nfs/1 nfs rw 0 0\n";
        assert_eq!(mount_points(table), [Path::new("/proc"), Path::new("/my data/pods/nfs/1")]);
    }
}
