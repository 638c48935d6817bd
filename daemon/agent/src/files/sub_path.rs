//! The way to a `subPath`: made where it is missing, and never out of its volume.
//!
//! Containers write into volumes, also links that lead anywhere on the desktop. So what is mounted has no link in its path any more,
//! and new directories are made from one that is held open to the next. What this does not cover: Docker mounts by name, so that
//! whoever puts a link there between this look and the start, a fraction of a second later, is followed. [`super::pins`] closes that gap.

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::{Mode, fchmod, mkdirat};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

/// Where `path` below the volume at `root` really is. Directories that are missing are made, with the mode of the volume. `path` is
/// relative and has no steps up.
pub fn find(root: &Path, path: &Path) -> io::Result<PathBuf> {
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
            // Somebody else was faster, or it is a link that leads to nothing, which is not opened.
            Err(Errno::EEXIST) => false,
            Err(error) => return Err(error.into()),
        };
        here = File::from(openat(&here, step, directory, Mode::empty())?);
        if is_new {
            // This process' mask has taken some of it away.
            fchmod(&here, mode)?;
        }
    }
    Ok(there.join(missing))
}

/// As [`find`], but it creates nothing.
pub fn find_existing(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let root = fs::canonicalize(root)?;
    let there = fs::canonicalize(root.join(path))?;
    if !there.starts_with(&root) {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "it leads out of its volume"));
    }
    // Only a lookup inside it makes autofs mount a directory.
    _ = fs::metadata(there.join("."));
    Ok(there)
}

/// Where the part of `path` that exists really is, and the rest.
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
