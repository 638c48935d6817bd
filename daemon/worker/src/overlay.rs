//! How a container's root file system differs from its image, read from the overlay's upper directory. It runs on the node.
//!
//! The container can replace a directory with a link at any moment, so the upper directory is walked by descriptors. It cannot
//! change the lower layers, where a path is used only after each of its ancestors was found to be a directory.

#[expect(dead_code, reason = "the program reads other fields")]
mod mounts;
mod version;

use crate::protocol::Change;
use std::collections::HashMap;
use std::ffi::{CStr, CString, OsString, c_char, c_void};
use std::fs::{self, DirEntry, File, Metadata};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use version::Version;

const MAX_ENTRIES: usize = 5000;
const MAX_DEPTH: usize = 64;
const MAX_CACHED: usize = 2 * MAX_ENTRIES;
/// The entries of a walk that is remembered. Each keeps its directory open.
const MAX_REMEMBERED: usize = 64;
/// `O_DIRECTORY | O_NOFOLLOW`.
const ONLY_DIRECTORY: i32 =
    if cfg!(any(target_arch = "aarch64", target_arch = "arm", target_arch = "powerpc64")) {
        0o140_000
    } else {
        0o600_000
    };

/// The layers of a container's root file system.
pub struct Overlay {
    upper: File,
    /// The topmost first.
    lower: Vec<PathBuf>,
    /// The attributes of a directory that is opaque or renamed.
    attributes: [&'static CStr; 2],
    cache: HashMap<PathBuf, Option<Original>>,
    /// The last walk, if it was short and nothing had just changed.
    last: Option<Walk>,
}

/// What the image has at a path.
#[derive(Clone)]
struct Original {
    access: [u32; 3],
    /// The indexes of the layers whose directories are merged there.
    layers: Vec<usize>,
}

/// The state of one call of [`Overlay::changes`].
#[derive(Default)]
struct Walk {
    changes: Vec<Change>,
    entries: usize,
    is_cut_short: bool,
    /// Each from before it was read.
    root: Version,
    seen: Vec<(DirEntry, Version)>,
}

impl Overlay {
    /// That of a process. Fails if its root is no overlay, or if this process cannot read the layers.
    pub fn of_process(pid: u32) -> io::Result<Self> {
        Self::from_table(&fs::read(format!("/proc/{pid}/mountinfo"))?)
    }

    fn from_table(table: &[u8]) -> io::Result<Self> {
        let unsupported = |why| io::Error::new(io::ErrorKind::Unsupported, why);
        let root = mounts::parse(table).filter(|mount| mount.point == Path::new("/")).last();
        let root =
            root.filter(|root| root.kind == b"overlay").ok_or(unsupported("the root is no overlay"))?;
        let upper = root.options("upperdir=").flat_map(|list| split(&list)).find(|path| path.is_absolute());
        let upper = upper.ok_or(unsupported("the overlay has no absolute upper directory"))?;
        // A runtime changes into this directory to shorten a long list of layers.
        let base = upper.ancestors().nth(2).unwrap_or(&upper);
        let listed = root.options("lowerdir=").flat_map(|list| split(&list));
        let added = root.options("lowerdir+=").map(|path| OsString::from_vec(path).into());
        let lower = listed.chain(added).map(|path| base.join(path).canonicalize());
        let lower = lower.collect::<io::Result<_>>()?;
        let attributes = if root.options("userxattr").next().is_some() {
            [c"user.overlay.opaque", c"user.overlay.redirect"]
        } else if geteuid() == 0 {
            [c"trusted.overlay.opaque", c"trusted.overlay.redirect"]
        } else {
            return Err(unsupported("only root can read the overlay's attributes"));
        };
        Ok(Self { upper: File::open(upper)?, lower, attributes, cache: HashMap::new(), last: None })
    }

    /// The last [`Self::changes`], if a few system calls show that they still hold.
    pub fn same_changes(&self) -> Option<Vec<Change>> {
        let Walk { changes, root, seen, .. } = self.last.as_ref()?;
        let has = |file: io::Result<Metadata>, version: &Version| {
            file.is_ok_and(|file| Version::of(&file) == *version)
        };
        (has(self.upper.metadata(), root)
            && seen.iter().all(|(entry, version)| has(entry.metadata(), version)))
        .then(|| changes.clone())
    }

    /// `None` if there are too many.
    pub fn changes(&mut self) -> io::Result<Option<Vec<Change>>> {
        if self.cache.len() > MAX_CACHED {
            self.cache.clear();
        }
        self.last = None;
        let began = SystemTime::now();
        let mut walk = Walk { root: Version::of(&self.upper.metadata()?), ..Walk::default() };
        let root = self.original(Path::new(""), &Vec::from_iter(0..self.lower.len()))?;
        self.visit(&self.upper.try_clone()?, Path::new(""), root, &mut walk)?;
        let changes = (!walk.is_cut_short).then(|| walk.changes.clone());
        let is_settled =
            walk.root.is_settled(began) && walk.seen.iter().all(|(_, version)| version.is_settled(began));
        self.last = Some(walk).filter(|walk| is_settled && walk.entries == walk.seen.len());
        Ok(changes)
    }

    /// Adds a directory of the upper layer and what is below it. `path` is relative to the root.
    fn visit(
        &mut self,
        directory: &File,
        path: &Path,
        original: Option<Original>,
        walk: &mut Walk,
    ) -> io::Result<()> {
        let opened = PathBuf::from(format!("/proc/self/fd/{}/.", directory.as_raw_fd()));
        let metadata = directory.metadata()?;
        let is_detached = original.is_some() && self.is_detached(&opened)?;
        if is_detached || original.as_ref().is_none_or(|original| original.access != access(&metadata)) {
            let version = hash((metadata.ino(), access(&metadata), is_detached));
            walk.changes.push(Change { path: absolute(path), is_added: original.is_none(), version });
        }
        let layers = original.map(|original| original.layers).unwrap_or_default();
        for entry in fs::read_dir(&opened)? {
            walk.entries += 1;
            walk.is_cut_short |= walk.entries > MAX_ENTRIES || path.iter().count() >= MAX_DEPTH;
            if walk.is_cut_short {
                break;
            }
            let entry = entry?;
            let path = path.join(entry.file_name());
            let original = self.original(&path, &layers)?;
            let (file, place) = (entry.metadata()?, entry.path());
            if walk.seen.len() < MAX_REMEMBERED {
                walk.seen.push((entry, Version::of(&file)));
            }
            if file.is_dir() {
                let inner = File::options().read(true).custom_flags(ONLY_DIRECTORY).open(place)?;
                self.visit(&inner, &path, original, walk)?;
                continue;
            }
            let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()];
            let version = hash((file.ino(), access(&file), file.len(), times));
            let is_added = original.is_none() && !is_whiteout(&file);
            walk.changes.push(Change { path: absolute(&path), is_added, version });
        }
        Ok(())
    }

    /// Looks a path up in the layers that are merged in its parent.
    fn original(&mut self, path: &Path, candidates: &[usize]) -> io::Result<Option<Original>> {
        if let Some(known) = self.cache.get(path) {
            return Ok(known.clone());
        }
        let mut found = None;
        for &index in candidates {
            let place = self.lower[index].join(path);
            let metadata = match place.symlink_metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                result => result?,
            };
            if is_whiteout(&metadata) {
                break;
            }
            let original = found.get_or_insert(Original { access: access(&metadata), layers: Vec::new() });
            if !metadata.is_dir() {
                break;
            }
            // An opaque directory does not end the search. What it hides then counts as changed, which is safe.
            original.layers.push(index);
        }
        self.cache.insert(path.into(), found.clone());
        Ok(found)
    }

    /// Whether a directory of the upper layer does not show what the image has at its path.
    fn is_detached(&self, directory: &Path) -> io::Result<bool> {
        let path = CString::new(directory.as_os_str().as_bytes())?;
        // SAFETY: both strings end with a zero, and with a size of 0 nothing is written.
        let size = |name: &CStr| unsafe { lgetxattr(path.as_ptr(), name.as_ptr(), std::ptr::null_mut(), 0) };
        Ok(self.attributes.iter().any(|name| size(name) > 0))
    }
}

unsafe extern "C" {
    fn lgetxattr(path: *const c_char, name: *const c_char, value: *mut c_void, size: usize) -> isize;
    safe fn geteuid() -> u32;
}

/// The paths of a list in which a backslash protects the next byte. Those after `::` hold only data, and are left out.
fn split(list: &[u8]) -> Vec<PathBuf> {
    let mut bytes = list.iter().copied();
    let next = || {
        let mut path = Vec::new();
        while let Some(byte) = bytes.next().filter(|byte| *byte != b':') {
            path.extend(if byte == b'\\' { bytes.next() } else { Some(byte) });
        }
        (!path.is_empty()).then(|| OsString::from_vec(path).into())
    };
    std::iter::from_fn(next).collect()
}

fn access(metadata: &Metadata) -> [u32; 3] {
    [metadata.mode(), metadata.uid(), metadata.gid()]
}

fn is_whiteout(metadata: &Metadata) -> bool {
    metadata.file_type().is_char_device() && metadata.rdev() == 0
}

fn absolute(path: &Path) -> Vec<u8> {
    [b"/", path.as_os_str().as_bytes()].concat()
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests;
