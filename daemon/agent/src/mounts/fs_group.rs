//! `securityContext.fsGroup` on persistent volumes. Blocking.
//!
//! Other pods may replace any entry with a symbolic link during the walk. Each entry is therefore opened
//! without following links, and changed through its descriptor.

use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::Path;

/// Mode bits that the kubelet adds.
const FILE_BITS: u32 = 0o660;
const DIRECTORY_BITS: u32 = 0o2770;
/// Bounds the stack and the open descriptors.
const MAX_DEPTH: usize = 256;

/// `securityContext.fsGroupChangePolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangePolicy {
    Always,
    OnRootMismatch,
}

/// Gives the tree at `root` to `group`, unless `marker` records that this pod has done so: modes that an
/// init container sets must stay.
pub(crate) fn apply_once(root: &Path, group: u32, policy: ChangePolicy, marker: &Path) -> io::Result<()> {
    if marker.exists() {
        return Ok(());
    }
    let found = fs::metadata(root)?;
    let root_matches = found.gid() == group && found.mode() & DIRECTORY_BITS == DIRECTORY_BITS;
    if policy == ChangePolicy::Always || !root_matches {
        apply(&root.canonicalize()?, group, 0)?;
    }
    if let Some(parent) = marker.parent() {
        fs::DirBuilder::new().recursive(true).mode(0o711).create(parent)?;
    }
    fs::write(marker, "")
}

fn apply(path: &Path, group: u32, depth: usize) -> io::Result<()> {
    if depth > MAX_DEPTH {
        return Err(io::Error::other(format!("directories are nested more than {MAX_DEPTH} deep")));
    }
    let file = File::from(open(path, OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty())?);
    let (found, pinned) = (file.metadata()?, format!("/proc/self/fd/{}", file.as_raw_fd()));
    if found.is_symlink() {
        return Ok(());
    }
    // Children first, so that a matching root means a finished walk.
    if found.is_dir() {
        for entry in fs::read_dir(&pinned)? {
            match apply(&entry?.path(), group, depth + 1) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }
    }
    if found.gid() != group {
        chown(&pinned, None, Some(group))?;
    }
    let bits = if found.is_dir() { DIRECTORY_BITS } else { FILE_BITS };
    if found.mode() & bits != bits {
        // Read again: chown clears the set-ID bits of executables.
        fs::set_permissions(&pinned, Permissions::from_mode(file.metadata()?.mode() | bits))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_group_gets_access_once_and_links_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        let mode = |path: &str| fs::metadata(at(path)).unwrap().mode() & 0o7777;
        let restrict = |path: &str| fs::set_permissions(at(path), Permissions::from_mode(0o700)).unwrap();
        fs::create_dir_all(at("volume/sub")).unwrap();
        fs::create_dir(at("outside")).unwrap();
        fs::write(at("volume/sub/file"), "").unwrap();
        std::os::unix::fs::symlink(at("outside"), at("volume/link")).unwrap();
        ["volume/sub", "volume/sub/file", "outside"].into_iter().for_each(restrict);
        let group = nix::unistd::getgid().as_raw();
        let apply = |policy, marker| apply_once(&at("volume"), group, policy, &at(marker)).unwrap();

        apply(ChangePolicy::OnRootMismatch, "first/marker");
        assert_eq!((mode("volume/sub"), mode("volume/sub/file"), mode("outside")), (0o2770, 0o760, 0o700));
        restrict("volume/sub");
        apply(ChangePolicy::Always, "first/marker");
        apply(ChangePolicy::OnRootMismatch, "second/marker");
        assert_eq!(mode("volume/sub"), 0o700);
        apply(ChangePolicy::Always, "third/marker");
        assert_eq!(mode("volume/sub"), 0o2770);
    }
}
