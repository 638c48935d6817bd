//! The tasks' working directory, and what [`WORK`] holds for it.

use crate::paths::{INCLUDE, WORK};
use crate::settings::Settings;
use crate::tree::{self, Snapshot};
use crate::{mounts, sys};
use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{env, fs, io};

pub const MOUNT_TABLE: &str = "/proc/self/mountinfo";
/// File times are coarse. Copies are dated back by this, so that a write right afterwards still changes them.
const COPY_AGE: Duration = Duration::from_secs(2);

pub struct Workdir {
    pub path: PathBuf,
    content: Content,
    mount_points: BTreeSet<PathBuf>,
    empty: Snapshot,
    filled: Snapshot,
}

enum Content {
    /// Tasks run in the image's directory.
    Nothing,
    Includes,
    /// Stands in for this directory of the image, to which its user cannot write.
    Mirror(PathBuf),
}

impl Workdir {
    pub fn prepare(settings: &Settings) -> io::Result<Self> {
        let mount_points = mounts::parse(&fs::read(MOUNT_TABLE)?).map(|mount| mount.point).collect();
        let given = env::current_dir()?;
        let (path, content) = if settings.has_includes {
            (WORK.into(), Content::Includes)
        } else if sys::may_write(&given) {
            (given, Content::Nothing)
        } else {
            (mirrored(&given), Content::Mirror(given))
        };
        let empty = Snapshot::take(WORK.as_ref(), &mount_points)?;
        let filled = content.fill(&mount_points)?;
        Ok(Self { path, content, mount_points, empty, filled })
    }

    pub fn restore(&mut self) -> io::Result<()> {
        if self.filled.restore(WORK.as_ref()).is_err() {
            self.empty.restore(WORK.as_ref())?;
            self.filled = self.content.fill(&self.mount_points)?;
        }
        Ok(())
    }
}

impl Content {
    fn fill(&self, mount_points: &BTreeSet<PathBuf>) -> io::Result<Snapshot> {
        match self {
            Self::Nothing => {}
            Self::Includes => copy(INCLUDE.as_ref(), WORK.as_ref(), SystemTime::now() - COPY_AGE)?,
            Self::Mirror(directory) => mirror(directory)?,
        }
        Snapshot::take(WORK.as_ref(), mount_points)
    }
}

fn copy(from: &Path, to: &Path, modified: SystemTime) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        let target = to.join(entry.file_name());
        if let Some(file) = tree::copy_entry(&entry.path(), &metadata, &target, &|| Ok(()))? {
            file.set_modified(modified)?;
        } else if metadata.is_dir() {
            copy(&entry.path(), &target, modified)?;
        }
    }
    Ok(())
}

/// Links to the entries of the directory and of its ancestors keep relative paths working.
fn mirror(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(mirrored(directory))?;
    for ancestor in directory.ancestors() {
        let entries = tree::names(ancestor).unwrap_or_default().into_iter().map(|name| ancestor.join(name));
        for entry in entries.filter(|entry| entry.exists() && !mirrored(entry).exists()) {
            symlink(&entry, mirrored(&entry))?;
        }
    }
    Ok(())
}

fn mirrored(path: &Path) -> PathBuf {
    Path::new(WORK).iter().chain(path.iter().skip(1)).collect()
}
