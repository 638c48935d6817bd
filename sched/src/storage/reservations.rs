//! Names that mounts are about to create.
//!
//! A reservation lets `open` create a file without a commit of its own, and keeps `O_EXCL` exclusive meanwhile. A lease
//! reserves all free names of a directory, for a mount that creates many files there. Both live in the leader's memory
//! only. If one is lost with the leader and another pod takes the name, the creation is rejected, and its mount commits
//! nothing more.

use super::{FileOp, Ino, Name, Operation, ROOT, Tree};
use std::collections::BTreeMap;
use std::time::Duration;

/// A mount uses a reservation and returns a lease within a moment, unless its node has failed.
const RESERVED_FOR: Duration = Duration::from_secs(30);
const LEASED_FOR: Duration = Duration::from_secs(10);
/// After another writer had to wait for a directory, it is not leased for this long.
const CONTENDED_FOR: Duration = Duration::from_secs(5);

/// A volume, and a directory in it.
type Directory = (String, Ino);

#[derive(Clone, Copy)]
struct Held {
    mount: u64,
    /// The inode to be created, or the lease's ID.
    id: u64,
    since: Duration,
}

/// The reserved names and leased directories, in the leader's memory.
#[derive(Default)]
pub struct Reservations {
    names: BTreeMap<(Directory, Name), Held>,
    leases: BTreeMap<Directory, Held>,
    contended: BTreeMap<Directory, Duration>,
    now: Duration,
}

impl Reservations {
    /// Sets the time, counted from any fixed start, and ends what is too old.
    pub fn advance(&mut self, now: Duration) {
        self.now = now;
        self.names.retain(|_, held| now < held.since + RESERVED_FOR);
        self.leases.retain(|_, held| now < held.since + LEASED_FOR);
        self.contended.retain(|_, since| now < *since + CONTENDED_FOR);
    }

    pub(super) fn insert(&mut self, volume: &str, parent: Ino, name: &Name, mount: u64, ino: Ino) {
        self.names
            .insert(((volume.to_owned(), parent), name.clone()), Held { mount, id: ino, since: self.now });
    }

    pub(super) fn remove(&mut self, volume: &str, parent: Ino, name: &Name) {
        self.names.remove(&((volume.to_owned(), parent), name.clone()));
    }

    /// Returns whether the lease is granted. It replaces the mount's earlier one on this directory.
    pub(super) fn lease(&mut self, volume: &str, parent: Ino, mount: u64, id: u64) -> bool {
        let directory = (volume.to_owned(), parent);
        let is_free = !self.contended.contains_key(&directory)
            && self.held_in(&directory).all(|held| held.mount == mount);
        if is_free {
            self.leases.insert(directory, Held { mount, id, since: self.now });
        }
        is_free
    }

    pub(super) fn end_lease(&mut self, id: u64) {
        self.leases.retain(|_, held| held.id != id);
    }

    fn held_in<'a>(&'a self, directory: &'a Directory) -> impl Iterator<Item = &'a Held> {
        let names = self.names.range((directory.clone(), Name::new())..);
        let names = names.take_while(move |((found, _), _)| found == directory);
        names.map(|(_, held)| held).chain(self.leases.get(directory))
    }

    /// Whether an operation of `mount` would take a name that is reserved for another file, or remove its directory.
    pub(super) fn blocks(
        &mut self,
        volume: &str,
        tree: Tree,
        mount: Option<u64>,
        operation: &Operation,
    ) -> bool {
        if self.names.is_empty() && self.leases.is_empty() {
            return false;
        }
        let (taken, removed) = match operation {
            Operation::File(FileOp::Create { parent, name, inode }) => {
                (Some((*parent, name, inode.ino)), None)
            }
            Operation::Reserve { ino, parent, name, .. } | Operation::Link { ino, parent, name } => {
                (Some((*parent, name, *ino)), None)
            }
            Operation::File(FileOp::Rename { to: (parent, name), .. }) => {
                (Some((*parent, name, ROOT)), tree.lookup(*parent, name).ok())
            }
            Operation::File(FileOp::Remove { parent, name, .. }) => (None, tree.lookup(*parent, name).ok()),
            Operation::File(FileOp::Install { path, inode }) => {
                (first_missing(tree, path).map(|(parent, name)| (parent, name, inode.ino)), None)
            }
            _ => (None, None),
        };
        let mount = if let Operation::Reserve { mount, .. } = operation { Some(*mount) } else { mount };
        let taken = taken.map(|(parent, name, ino)| ((volume.to_owned(), parent), name, ino)).filter(
            |(directory, name, ino)| match self.names.get(&(directory.clone(), (*name).clone())) {
                Some(held) => held.id != *ino,
                None => self.leases.get(directory).is_some_and(|held| Some(held.mount) != mount),
            },
        );
        let removed = removed.map(|inode| (volume.to_owned(), inode.ino));
        let removed = removed.filter(|directory| self.held_in(directory).next().is_some());
        let Some(directory) = taken.map(|(directory, ..)| directory).or(removed) else { return false };
        self.contended.insert(directory, self.now);
        true
    }
}

/// The first name of a path that does not exist, and its directory.
fn first_missing<'a>(tree: Tree, path: &'a [Name]) -> Option<(Ino, &'a Name)> {
    let mut parent = ROOT;
    for name in path {
        match tree.lookup(parent, name) {
            Ok(inode) => parent = inode.ino,
            Err(_) => return Some((parent, name)),
        }
    }
    None
}
