//! The container of a batch. It cannot be replaced, and no node tells what has changed in it, so its tasks share their files.

use crate::paths::{INPUTS, TASK};
use crate::settings::Settings;
use crate::tree;
use crate::workdir::Workdir;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{env, io};

/// The entries of some directories, with the size and time of each regular file.
type Listing = BTreeMap<PathBuf, Option<(u64, Option<SystemTime>)>>;

pub struct Shared {
    workdir: Workdir,
    has_includes: bool,
    cleans_workdir: bool,
    /// What the first task found.
    first: Listing,
}

impl Shared {
    pub fn prepare(settings: &Settings) -> io::Result<Self> {
        let workdir = Workdir::prepare(settings)?;
        let Settings { has_includes, cleans_workdir, .. } = *settings;
        let mut shared = Self { workdir, has_includes, cleans_workdir, first: Listing::new() };
        shared.first = shared.list();
        Ok(shared)
    }

    /// Where tasks start.
    pub fn directory(&self) -> &Path {
        &self.workdir.path
    }

    /// Whether the usual places have other files than they had for the first task.
    pub fn has_leftovers(&self) -> bool {
        self.list() != self.first
    }

    /// Removes what was the last task's own.
    pub fn tidy(&mut self) -> io::Result<()> {
        let mut own = [TASK, INPUTS].into_iter().flat_map(|directory| entries(directory.as_ref()));
        own.try_for_each(|path| tree::remove(&path))?;
        if self.has_includes {
            self.workdir.restore()?;
        } else if self.cleans_workdir {
            let mut added = entries(self.directory()).filter(|path| !self.first.contains_key(path));
            added.try_for_each(|path| tree::remove(&path))?;
        }
        Ok(())
    }

    fn list(&self) -> Listing {
        let is_hidden =
            |path: &PathBuf| path.file_name().is_some_and(|name| name.as_encoded_bytes()[0] == b'.');
        let others = ["/tmp".into(), "/dev/shm".into()].into_iter().chain(env::var_os("HOME"));
        let others = others.flat_map(|directory| entries(directory.as_ref())).filter(|path| !is_hidden(path));
        let own = entries(self.directory()).filter(|_| !self.has_includes);
        let described = own.chain(others).map(|path| {
            let file = path.metadata().ok().filter(|file| file.is_file());
            (path, file.map(|file| (file.len(), file.modified().ok())))
        });
        described.collect()
    }
}

/// None if it cannot be listed.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    Vec::from_iter(tree::names(directory).into_iter().flatten().map(|name| directory.join(name))).into_iter()
}
