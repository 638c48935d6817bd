//! Copies of a file or a directory tree. Containers may write on either side, so no link is followed out of it.

use cap_std::ambient_authority;
use cap_std::fs::{Dir, OpenOptions, OpenOptionsExt};
use nix::libc::{O_DIRECTORY, O_NOFOLLOW, O_NONBLOCK};
use std::fs::{File, Permissions};
use std::io::{self, Read, Take};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

/// A pipe must not block the reader.
const READ_FLAGS: i32 = O_NOFOLLOW | O_NONBLOCK;

/// A file's content is limited to the size that it had when it was opened.
pub(crate) enum Entry {
    Directory { mode: u32 },
    File { mode: u32, content: Take<File> },
    Link(PathBuf),
}

impl Entry {
    fn of(file: File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let mode = metadata.permissions().mode() & 0o777;
        match metadata.file_type() {
            kind if kind.is_dir() => Ok(Self::Directory { mode }),
            kind if kind.is_file() => Ok(Self::File { mode, content: file.take(metadata.len()) }),
            _ => Err(io::Error::other("it is neither a file nor a directory")),
        }
    }
}

/// Visits `root` and all below it, parents first, with the paths that they would have if `root` were at `place`.
///
/// Devices, pipes, sockets and set-id bits are left out.
pub(crate) fn walk(
    root: &Path,
    place: &Path,
    mut visit: impl FnMut(&Path, Entry) -> io::Result<()>,
) -> io::Result<()> {
    let top = File::options().read(true).custom_flags(READ_FLAGS).open(root)?;
    let entry = Entry::of(top.try_clone()?)?;
    let mut unread = Vec::from_iter(matches!(entry, Entry::Directory { .. }).then(PathBuf::new));
    visit(place, entry)?;
    let top = Dir::from_std_file(top);
    while let Some(dir) = unread.pop() {
        for child in top.read_dir(Path::new(".").join(&dir))? {
            let path = dir.join(child?.file_name());
            let kind = top.symlink_metadata(&path)?.file_type();
            let entry = if kind.is_symlink() {
                Entry::Link(top.read_link_contents(&path)?)
            } else if kind.is_dir() || kind.is_file() {
                Entry::of(
                    top.open_with(&path, OpenOptions::new().read(true).custom_flags(READ_FLAGS))?.into_std(),
                )?
            } else {
                continue;
            };
            visit(&place.join(&path), entry)?;
            unread.extend(kind.is_dir().then_some(path));
        }
    }
    Ok(())
}

/// Copies `from` to `below` in the directory `volume`. Directories are merged, and each file is replaced in one step,
/// by way of the name `temporary`.
pub(crate) fn copy(
    from: &Path,
    volume: &Path,
    below: &Path,
    temporary: &str,
    owner: Option<u32>,
) -> io::Result<()> {
    let volume = Dir::open_ambient_dir(volume, ambient_authority())?;
    let settle = |file: &File, mode: u32| {
        // An NFS server, or a daemon that is not root, may refuse. The modes usually admit every user.
        _ = fchown(file, owner, None);
        let inherited = file.metadata()?.permissions().mode() & 0o2000;
        file.set_permissions(Permissions::from_mode(mode | inherited))
    };
    let make_dir = |path: &Path, mode: u32| match volume.create_dir(path) {
        Ok(()) => settle(
            &volume.open_with(path, OpenOptions::new().read(true).custom_flags(O_DIRECTORY))?.into_std(),
            mode,
        ),
        Err(_) if volume.is_dir(path) => Ok(()),
        Err(error) => Err(error),
    };
    let parents: Vec<_> = below.ancestors().skip(1).filter(|parent| *parent != Path::new("")).collect();
    parents.iter().rev().try_for_each(|parent| make_dir(parent, 0o777))?;
    walk(from, below, |path, entry| {
        let partial = path.with_file_name(temporary);
        let written = match entry {
            Entry::Directory { mode } => return make_dir(path, mode),
            Entry::Link(target) => volume.symlink_contents(target, &partial),
            Entry::File { mode, mut content } => {
                volume.open_with(&partial, OpenOptions::new().write(true).create_new(true)).and_then(|file| {
                    let mut file = file.into_std();
                    io::copy(&mut content, &mut file)?;
                    settle(&file, mode)
                })
            }
        };
        // If a killed daemon left the temporary file, this attempt fails and the next one succeeds.
        written
            .and_then(|()| volume.rename(&partial, &volume, path))
            .inspect_err(|_| _ = volume.remove_file(&partial))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_copy_merges_directories_and_follows_no_link_out_of_either_side() {
        let dir = tempfile::tempdir().unwrap();
        let [from, volume, outside] = ["from", "volume", "outside"].map(|name| dir.path().join(name));
        [&from.join("sub"), &volume.join("in"), &outside]
            .iter()
            .for_each(|dir| fs::create_dir_all(dir).unwrap());
        for file in [from.join("sub/new"), from.join("same"), volume.join("in/kept"), outside.join("file")] {
            fs::write(file, "text").unwrap();
        }
        symlink(&outside, from.join("link")).unwrap();
        symlink(outside.join("old"), volume.join("in/same")).unwrap();
        symlink(&outside, volume.join("out")).unwrap();
        let copy = |from: &Path, below: &str| copy(from, &volume, below.as_ref(), ".partial", None);
        copy(&from, "in").unwrap();
        copy(&from.join("same"), "a/b/c").unwrap();
        for file in ["in/sub/new", "in/same", "in/kept", "a/b/c"] {
            assert_eq!(fs::read_to_string(volume.join(file)).unwrap(), "text");
        }
        assert_eq!(fs::read_link(volume.join("in/link")).unwrap(), outside);
        assert!(copy(&from, "out").is_err() && copy(&from, "out/in").is_err());
        assert!(copy(&from.join("link"), "other").is_err() && copy(&from.join("same"), "in").is_err());
        assert_eq!((fs::read_dir(&outside).unwrap().count(), volume.join(".partial").exists()), (1, false));
    }
}
