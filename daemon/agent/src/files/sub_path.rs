//! Resolution of a `subPath`, which creates missing directories and never leaves the volume.
//!
//! Containers can write symlinks to anywhere on the node into a volume. So the mounted path is fully resolved, and each new
//! directory is created relative to its open parent. Not covered: Docker mounts by name, and follows a link created between this
//! check and the start. [`super::pins`] closes that gap.

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::{Mode, fchmod, mkdirat};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

/// Resolves `path` below the volume at `root`, creating missing directories with the volume's mode. `path` is relative and has no
/// `..`.
pub(crate) fn find(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let root = fs::canonicalize(root)?;
    let (there, missing) = resolve(&root, path)?;
    let inside = there
        .strip_prefix(&root)
        .map_err(|_| io::Error::new(io::ErrorKind::PermissionDenied, "it leads out of its volume"))?;
    let missing: PathBuf = missing.components().filter(|step| matches!(step, Component::Normal(_))).collect();
    if missing.as_os_str().is_empty() {
        return Ok(there);
    }
    let directory = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let mut here = File::from(open(&root, directory, Mode::empty())?);
    let mode = Mode::from_bits_truncate(here.metadata()?.permissions().mode());
    for step in inside {
        here = File::from(openat(&here, step, directory, Mode::empty())?);
    }
    for step in &missing {
        let is_new = match mkdirat(&here, step, mode) {
            Ok(()) => true,
            // It was created concurrently, or it is a dangling link, which is not opened.
            Err(Errno::EEXIST) => false,
            Err(error) => return Err(error.into()),
        };
        here = File::from(openat(&here, step, directory, Mode::empty())?);
        if is_new {
            // The umask has cleared some bits.
            fchmod(&here, mode)?;
        }
    }
    Ok(there.join(missing))
}

/// As [`find`], but it creates nothing.
pub(crate) fn find_existing(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let root = fs::canonicalize(root)?;
    let there = fs::canonicalize(root.join(path))?;
    if !there.starts_with(&root) {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "it leads out of its volume"));
    }
    // Only a lookup inside it makes autofs mount a directory.
    _ = fs::metadata(there.join("."));
    Ok(there)
}

/// The resolved part of `path` that exists, and the rest.
fn resolve<'p>(root: &Path, path: &'p Path) -> io::Result<(PathBuf, &'p Path)> {
    for there in path.ancestors() {
        match fs::canonicalize(root.join(there)) {
            Ok(resolved) => return Ok((resolved, path.strip_prefix(there).unwrap_or(path))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt, symlink};

    fn volume() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap().join("volume");
        fs::create_dir(&root).unwrap();
        fs::set_permissions(&root, fs::Permissions::from_mode(0o2777)).unwrap();
        (dir, root)
    }

    #[test]
    fn a_missing_directory_is_made_as_open_as_its_volume_and_found_again() {
        let (_dir, root) = volume();
        assert_eq!(find(&root, Path::new("a/./b")).unwrap(), root.join("a/b"));
        for made in ["a", "a/b"] {
            assert_eq!(fs::metadata(root.join(made)).unwrap().mode() & 0o7777, 0o2777, "{made}");
        }
        fs::set_permissions(root.join("a/b"), fs::Permissions::from_mode(0o700)).unwrap();
        fs::write(root.join("a/b/file"), "x").unwrap();
        for there in ["a/b", "a/b/file"] {
            assert_eq!(find(&root, Path::new(there)).unwrap(), root.join(there));
        }
        assert_eq!(
            fs::metadata(root.join("a/b")).unwrap().mode() & 0o777,
            0o700,
            "what is there is left as it is"
        );
        assert!(find(&root, Path::new("a/b/file/c")).is_err());
    }

    #[test]
    fn links_that_a_container_has_planted_lead_nowhere_outside() {
        let (_dir, root) = volume();
        let outside = root.with_file_name("outside");
        fs::create_dir(&outside).unwrap();
        fs::create_dir(root.join("real")).unwrap();
        symlink("real", root.join("within")).unwrap();
        symlink(&outside, root.join("absolute")).unwrap();
        symlink("../outside", root.join("up")).unwrap();
        symlink("../outside/new", root.join("dangling")).unwrap();
        assert_eq!(find(&root, Path::new("within/new")).unwrap(), root.join("real/new"));
        for path in ["absolute", "absolute/new", "up", "up/new", "dangling", "dangling/new"] {
            assert!(find(&root, Path::new(path)).is_err(), "{path}");
        }
        assert_eq!(find_existing(&root, Path::new("within/new")).unwrap(), root.join("real/new"));
        for path in ["absolute", "up", "dangling", "within/absent"] {
            assert!(find_existing(&root, Path::new(path)).is_err(), "{path}");
        }
        assert!(!root.join("real/absent").exists());
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0, "and nothing is made there");
    }
}
