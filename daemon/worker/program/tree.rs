//! Trees of files: copying them, removing them, and bringing them back to an earlier state. No link is followed.

use crate::sys;
use crate::version::Version;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const COPY_BYTES: u64 = 512 << 10;

/// Is asked before each write of a copy, and may wait or refuse.
pub type Permit<'a> = &'a dyn Fn() -> io::Result<()>;

/// The state of a file, or of a directory and all below it in the same mount.
pub struct Snapshot {
    stamp: Stamp,
    /// `None` unless it is a directory that can be listed. A mount point has no snapshot.
    entries: Option<BTreeMap<OsString, Option<Snapshot>>>,
    /// While the directory has this version, it has those names.
    listed: Cell<Option<Version>>,
}

#[derive(PartialEq)]
struct Stamp {
    inode: u64,
    access: [u32; 3],
    /// The size and the times. Those of directories and devices change with ordinary use.
    content: Option<(u64, [i64; 4])>,
}

impl Stamp {
    fn of(file: &Metadata) -> Self {
        let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()];
        let content = (file.is_file() || file.is_symlink()).then_some((file.len(), times));
        Self { inode: file.ino(), access: [file.mode(), file.uid(), file.gid()], content }
    }
}

impl Snapshot {
    pub fn take(path: &Path, mount_points: &BTreeSet<PathBuf>) -> io::Result<Self> {
        let metadata = path.symlink_metadata()?;
        let inner = |name: OsString| {
            let path = path.join(&name);
            let snapshot = (!mount_points.contains(&path)).then(|| Self::take(&path, mount_points));
            Ok((name, snapshot.transpose()?))
        };
        let entries = match metadata.is_dir().then(|| names(path)) {
            // It is closed to tasks too.
            Some(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied && !sys::may_write(path) => {
                None
            }
            Some(names) => Some(names?.into_iter().map(inner).collect::<io::Result<_>>()?),
            None => None,
        };
        Ok(Self { stamp: Stamp::of(&metadata), entries, listed: Cell::default() })
    }

    /// Removes what was added since. Fails if anything else differs.
    pub fn restore(&self, path: &Path) -> io::Result<()> {
        self.restore_entry(path, &path.symlink_metadata()?)
    }

    fn restore_entry(&self, path: &Path, metadata: &Metadata) -> io::Result<()> {
        if Stamp::of(metadata) != self.stamp {
            return Err(io::Error::other(format!("{} has changed", path.display())));
        }
        let Some(known) = &self.entries else { return Ok(()) };
        let version = Version::of(metadata);
        if self.listed.get() == Some(version) {
            return known
                .iter()
                .try_for_each(|(name, it)| it.as_ref().map_or(Ok(()), |it| it.restore(&path.join(name))));
        }
        let is_settled = version.is_settled(SystemTime::now());
        let mut missing = known.len();
        for entry in fs::read_dir(path)?.collect::<io::Result<Vec<_>>>()? {
            let Some(snapshot) = known.get(&entry.file_name()) else {
                remove(&entry.path())?;
                continue;
            };
            missing -= 1;
            if let Some(snapshot) = snapshot {
                snapshot.restore_entry(&entry.path(), &entry.metadata()?)?;
            }
        }
        if missing == 0 {
            self.listed.set(is_settled.then_some(version));
            Ok(())
        } else {
            Err(io::Error::other(format!("{} has lost a file", path.display())))
        }
    }
}

pub fn path_of(bytes: &[u8]) -> &Path {
    OsStr::from_bytes(bytes).as_ref()
}

pub fn names(directory: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect()
}

pub fn create_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)
}

/// Like `rm -rf`, but also for directories that a task has closed to itself.
pub fn remove(path: &Path) -> io::Result<()> {
    let metadata = match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result?,
    };
    if !metadata.is_dir() {
        return fs::remove_file(path);
    }
    if metadata.mode() & 0o700 != 0o700 {
        fs::set_permissions(path, PermissionsExt::from_mode(0o700))?;
    }
    names(path)?.iter().try_for_each(|name| remove(&path.join(name)))?;
    fs::remove_dir(path)
}

/// Copies one entry as `cp -P` does, a directory without what is in it. A regular file is returned still open.
pub fn copy_entry(from: &Path, metadata: &Metadata, to: &Path, permit: Permit) -> io::Result<Option<File>> {
    let mode = metadata.mode() & 0o777;
    permit()?;
    if metadata.is_dir() {
        DirBuilder::new().mode(mode | 0o700).create(to)?;
    } else if metadata.is_symlink() {
        symlink(from.read_link()?, to)?;
    } else if !metadata.is_file() {
        // The client refuses a result with any special file, and says why.
        sys::make_pipe(to)?;
    } else {
        let mut source = File::open(from)?;
        let mut target = File::options().write(true).create_new(true).mode(mode).open(to)?;
        // `io::copy` would send the volume much smaller writes.
        let mut buffer = vec![0; metadata.len().clamp(1, COPY_BYTES) as usize];
        while let length @ 1.. = source.read(&mut buffer)? {
            permit()?;
            target.write_all(&buffer[..length])?;
        }
        return Ok(Some(target));
    }
    Ok(None)
}
