//! The regular files and directories below one directory. No link leads out of it.

use super::reading::{Files, failure_of, nanoseconds, stamp};
use crate::platform::{self, FileId};
use crate::volume::printable;
use cap_std::fs::Dir;
use gaggle_base::platform::{to_bytes, to_path};
use gaggle_base::served::{Attributes, Failure, PAGE};
use gaggle_sched::storage::Name;
use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// Entries that are named as left out.
const MAX_WARNINGS: usize = 100;

/// A served directory.
pub struct Directory {
    root: PathBuf,
    /// That of the root when serving began.
    id: FileId,
    host: OsString,
    warn: Box<dyn Fn(String) + Send + Sync>,
    warned: Mutex<HashSet<PathBuf>>,
}

fn denied(why: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, why.to_string())
}

impl Directory {
    /// `warn` is told of the entries that are left out.
    pub fn open(
        host: &OsStr,
        path: &Path,
        warn: impl Fn(String) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let root = path.canonicalize()?;
        std::fs::read_dir(&root)?;
        if platform::last_change(&root.metadata()?).is_none() {
            return Err(io::Error::new(
                ErrorKind::Unsupported,
                "this system keeps no change times; use `volume put`",
            ));
        }
        Ok(Self {
            id: platform::file_id(&root)?,
            root,
            host: host.into(),
            warn: Box::new(warn),
            warned: Mutex::default(),
        })
    }

    /// Its canonical path.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Opened for each request, so that its file system can be mounted again meanwhile. Its absence is no answer, and
    /// neither is the empty mount point.
    fn dir(&self) -> io::Result<Dir> {
        let open = || {
            let dir = Dir::open_ambient_dir(&self.root, cap_std::ambient_authority())?;
            if platform::file_id(&self.root)? != self.id && dir.entries()?.next().is_none() {
                return Err(io::Error::other("it is another, empty directory now; mount its disk again"));
            }
            Ok(dir)
        };
        open().map_err(|error| io::Error::other(format!("{}: {error}", printable(&self.root))))
    }

    fn attributes(&self, dir: &Dir, path: &Path) -> io::Result<Attributes> {
        let mut metadata = dir.symlink_metadata(Path::new(".").join(path))?;
        if metadata.is_symlink() {
            metadata =
                dir.metadata(path).map_err(|error| denied(format!("cannot follow the link: {error}")))?;
            if metadata.is_dir() {
                return Err(denied("it is a link to a directory"));
            }
        }
        match metadata.file_type() {
            kind if kind.is_dir() => Ok(Attributes {
                mtime_ns: nanoseconds(metadata.modified()?.into_std()),
                ..Attributes::directory()
            }),
            kind if kind.is_file() => {
                Ok(stamp(&self.host, &self.root.join(path), &platform::open_in(dir, path)?)?.attributes)
            }
            _ => Err(denied("it is not a regular file")),
        }
    }

    fn failure(&self, path: &Path, error: io::Error) -> Failure {
        if error.kind() != ErrorKind::PermissionDenied {
            return failure_of(error);
        }
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if warned.len() < MAX_WARNINGS && warned.insert(path.into()) {
            let more = if warned.len() == MAX_WARNINGS { "; further ones are not named" } else { "" };
            (self.warn)(format!("{} is not served: {error}{more}", printable(&self.root.join(path))));
        }
        Failure::Denied
    }

    fn names(dir: &Dir, path: &Path, after: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let entries = dir.read_dir(Path::new(".").join(path))?;
        let names = entries.map(|entry| Ok(to_bytes(&entry?.file_name()).into_owned()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.retain(|name| **name > *after);
        names.sort_unstable();
        Ok(names)
    }
}

impl Files for Directory {
    fn stat(&self, path: &Path) -> Result<Attributes, Failure> {
        self.dir().and_then(|dir| self.attributes(&dir, path)).map_err(|error| self.failure(path, error))
    }

    fn list(&self, path: &Path, after: &[u8]) -> Result<Vec<(Name, Attributes)>, Failure> {
        let dir = self.dir().map_err(failure_of)?;
        let names = Self::names(&dir, path, after).map_err(|error| self.failure(path, error))?;
        let entries = names.into_iter().filter_map(|name| {
            let path = path.join(to_path(&name));
            match self.attributes(&dir, &path).map_err(|error| self.failure(&path, error)) {
                Err(Failure::NotFound | Failure::Denied) => None,
                found => Some(found.map(|attributes| (name.into(), attributes))),
            }
        });
        entries.take(PAGE).collect()
    }

    fn open(&self, path: &Path) -> io::Result<(File, PathBuf)> {
        Ok((platform::open_in(&self.dir()?, path)?, self.root.join(path)))
    }
}
