//! Undoes what a task has added to the root file system. Only the node can see that, in the overlay's upper directory.

use crate::paths::CHANGES_SOCKET;
use crate::protocol::{Change, Inspect};
use crate::socket::Socket;
use crate::tree::{self, path_of};
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

/// Before each try. Waiting longer for a daemon that restarts would cost more than a new container.
const PAUSES_MS: [u64; 5] = [0, 0, 20, 100, 400];

pub struct Root {
    socket: Socket,
    requests: u64,
    /// What the runtime has made before the first task, such as mount points.
    first: HashSet<Change>,
}

impl Root {
    pub fn inspect() -> io::Result<Self> {
        let mut root = Self { socket: Socket::new(CHANGES_SOCKET), requests: 0, first: HashSet::new() };
        root.first = root.changes()?;
        Ok(root)
    }

    /// Fails if a task has done more than add files.
    pub fn restore(&mut self) -> io::Result<()> {
        let leftovers = self.leftovers()?;
        if leftovers.is_empty() {
            return Ok(());
        }
        for change in leftovers.iter().filter(|change| change.is_added) {
            tree::remove(path_of(&change.path))?;
        }
        self.leftovers()?.first().map_or(Ok(()), |change| Err(changed(change)))
    }

    /// What must be removed, each directory before its entries.
    fn leftovers(&mut self) -> io::Result<Vec<Change>> {
        let mut changes = self.changes()?;
        if let Some(change) = self.first.iter().find(|change| !changes.remove(change)) {
            return Err(changed(change));
        }
        let kept = bytecode(&changes);
        let is_kept = |change: &Change| kept.contains(path_of(&change.path));
        let mut leftovers = Vec::from_iter(changes.into_iter().filter(|change| !is_kept(change)));
        leftovers.sort_by(|a, b| a.path.cmp(&b.path));
        match leftovers.iter().find(|change| !change.is_added) {
            Some(change) => Err(changed(change)),
            None => Ok(leftovers),
        }
    }

    fn changes(&mut self) -> io::Result<HashSet<Change>> {
        let answer = PAUSES_MS.iter().find_map(|pause| {
            thread::sleep(Duration::from_millis(*pause));
            self.requests += 1;
            self.socket.call::<Option<Vec<Change>>>(&Inspect { number: self.requests }).ok()
        });
        let unknown = || io::Error::other("the node cannot tell which files have changed");
        answer.flatten().map(HashSet::from_iter).ok_or_else(unknown)
    }
}

fn changed(change: &Change) -> io::Error {
    io::Error::other(format!("{} has changed", path_of(&change.path).display()))
}

/// What Python has compiled from the image's own modules, and the directories that it has made for that. These stay, or
/// in an image without them every task would compile them again.
fn bytecode(changes: &HashSet<Change>) -> HashSet<PathBuf> {
    let paths: HashSet<_> = changes.iter().map(|change| path_of(&change.path)).collect();
    let added: HashSet<_> =
        changes.iter().filter(|change| change.is_added).map(|change| path_of(&change.path)).collect();
    let is_of_image =
        |file: &&Path| source(file).is_some_and(|source| !paths.contains(&*source) && source.is_file());
    let files =
        paths.iter().copied().filter(is_of_image).filter(|file| added.contains(file) || file.is_file());
    let with_directory = |file: &Path| {
        [Some(file), file.parent().filter(|cache| added.contains(cache))].map(|path| path.map(PathBuf::from))
    };
    files.flat_map(with_directory).flatten().collect()
}

/// `a/b.py` for `a/__pycache__/b.cpython-313.pyc`.
fn source(compiled: &Path) -> Option<PathBuf> {
    let cache = compiled.parent().filter(|cache| cache.ends_with("__pycache__"))?;
    let (module, _) = compiled.file_name()?.to_str()?.strip_suffix(".pyc")?.split_once('.')?;
    Some(cache.with_file_name(format!("{module}.py")))
}
