//! Read access to volume metadata.

use super::record::{
    CLOCKS, ENTRIES, INODES, PIECES, USAGE, decode, entry_key, inode_key, links_key, piece_key, scope,
};
use super::{
    ARTIFACTS, Clock, Error, FileOp, Hash, Ino, Inode, Kind, LOGS, MAX_NAME_BYTES, Measure, Name, NodeId,
    Operation, ROOT, Usage, Version,
};
use crate::claims::SHARED_DRIVER;
use crate::scheduler::quantity;
use crate::state::{ByKey, Key, Object, Resource};
use serde::de::DeserializeOwned;
use std::sync::Arc;

const VOLUMES: Resource = Resource::fixed("persistentvolumes");
const CLAIMS: Resource = Resource::fixed("persistentvolumeclaims");

/// The content of a store at one revision.
pub type Snapshot = ByKey<Arc<Object>>;

/// Whether a PersistentVolume may use this `volumeHandle`. Handles become directory names.
pub fn is_valid_handle(handle: &str) -> bool {
    handle.len() <= 253
        && handle.starts_with(|first: char| first.is_ascii_alphanumeric())
        && handle.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
}

/// A PersistentVolume of the `shared` class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The CSI `volumeHandle`, under which its files are stored.
    pub handle: String,
    /// In bytes; 0 if the PersistentVolume states none.
    pub capacity: u64,
    /// The claim that its `claimRef` names, which may no longer exist.
    pub claim: Option<Key>,
}

impl Volume {
    pub(super) fn of(object: &Object) -> Option<Self> {
        let spec = &object.value()["spec"];
        let handle =
            spec["csi"]["volumeHandle"].as_str().filter(|_| spec["csi"]["driver"] == SHARED_DRIVER)?;
        let capacity = spec["capacity"]["storage"].as_str().and_then(|text| quantity::units(text).ok());
        let claim = spec["claimRef"]["namespace"].as_str().zip(spec["claimRef"]["name"].as_str());
        is_valid_handle(handle).then(|| Self {
            handle: handle.to_owned(),
            capacity: capacity.map_or(0, |bytes| bytes.clamp(0, i64::MAX.into()) as u64),
            claim: claim.map(|(namespace, name)| Key::new(CLAIMS, namespace, name)),
        })
    }
}

/// The metadata of all volumes.
#[derive(Clone, Copy)]
pub struct Records<'a>(pub &'a Snapshot);

impl<'a> Records<'a> {
    pub(super) fn get<T: DeserializeOwned>(self, key: &Key) -> Option<T> {
        decode(&self.0.slot(key)?)
    }

    /// The files of a volume, by its handle, or of a snapshot, by `HANDLE@ID`. It need not exist.
    pub fn tree(self, volume: &'a str) -> Tree<'a> {
        Tree { records: self, volume }
    }

    /// All shared PersistentVolumes. The built-in volumes for logs and artifacts are not among them.
    pub fn volumes(self) -> impl Iterator<Item = Volume> {
        self.0.of(&VOLUMES, None).filter_map(|(_, object)| Volume::of(object))
    }

    /// The volume with this handle, including the built-in ones for logs and artifacts.
    pub fn volume(self, handle: &str) -> Option<Volume> {
        if handle == LOGS || handle == ARTIFACTS {
            return Some(Volume { handle: handle.into(), capacity: i64::MAX as u64, claim: None });
        }
        // A provisioned volume is named after its handle.
        self.named(handle).into_iter().chain(self.volumes()).find(|volume| volume.handle == handle)
    }

    fn named(self, name: &str) -> Option<Volume> {
        Volume::of(self.0.get(&Key::new(VOLUMES, "", name))?)
    }

    /// The shared volume that a claim is bound to. Naming a volume in a claim is not enough: the volume must name
    /// this very claim too.
    pub fn volume_of_claim(self, key: &Key) -> Option<Volume> {
        let claim = self.0.get(key)?;
        let object = self.0.get(&Key::new(VOLUMES, "", claim.value()["spec"]["volumeName"].as_str()?))?;
        let same_uid = object.value()["spec"]["claimRef"]["uid"] == claim.uid();
        Volume::of(object).filter(|volume| same_uid && volume.claim.as_ref() == Some(key))
    }

    /// The handles of all volumes that have files, whether a PersistentVolume names them or not.
    pub fn handles(self) -> impl Iterator<Item = &'a str> {
        self.0.namespaces(&INODES).filter_map(|scope| scope.strip_prefix('@'))
    }

    /// The nodes that hold a piece; `None` if the piece has no record.
    pub fn holders(self, hash: Hash) -> Option<Vec<NodeId>> {
        self.get(&piece_key(hash))
    }

    /// The version vector of the operations that these records contain.
    pub fn clock(self) -> Clock {
        let versions = self.0.slots_of(&CLOCKS, None).filter_map(|(_, object)| decode::<Version>(&object));
        Clock(versions.map(|version| (version.writer, version.number)).collect())
    }

    /// Counts each hard link and each file of a snapshot.
    pub fn file_count(self) -> usize {
        self.0.count(&INODES).max(self.0.count(&ENTRIES))
    }

    /// The number of recorded pieces in the cluster, not counting copies.
    pub fn piece_count(self) -> usize {
        self.0.count(&PIECES)
    }
}

/// The files of one volume.
#[derive(Clone, Copy)]
pub struct Tree<'a> {
    records: Records<'a>,
    volume: &'a str,
}

impl<'a> Tree<'a> {
    /// The inode with this number; [`Error::Stale`] if there is none.
    pub fn inode(self, ino: Ino) -> Result<Inode, Error> {
        match self.records.0.slot(&inode_key(self.volume, ino)) {
            Some(object) => decode(&object).ok_or_else(unreadable),
            // The root has no record until it changes, so a new volume needs no set-up.
            None if ino == ROOT => Ok(Inode::new(ROOT, Kind::Directory, 0o777, 0)),
            None => Err(Error::Stale),
        }
    }

    /// As [`Tree::inode`], but [`Error::NotDirectory`] for other kinds.
    pub fn directory(self, ino: Ino) -> Result<Inode, Error> {
        Some(self.inode(ino)?).filter(Inode::is_directory).ok_or(Error::NotDirectory)
    }

    /// The number of an inode's names.
    pub fn links(self, ino: Ino) -> u32 {
        self.records.get(&links_key(self.volume, ino)).unwrap_or(1)
    }

    /// The inode that `name` refers to in the directory `parent`; [`Error::NotFound`] if there is no such entry.
    pub fn lookup(self, parent: Ino, name: &[u8]) -> Result<Inode, Error> {
        if name.len() > MAX_NAME_BYTES {
            return Err(Error::NameTooLong);
        }
        match self.records.get::<(Ino, Kind)>(&entry_key(self.volume, parent, name)) {
            Some((ino, _)) => self.inode(ino),
            None => self.directory(parent).and(Err(Error::NotFound)),
        }
    }

    /// As [`Tree::lookup`], where a missing name is no error.
    pub(super) fn find(self, parent: Ino, name: &[u8]) -> Result<Option<Inode>, Error> {
        match self.lookup(parent, name) {
            Err(Error::NotFound) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Follows no symbolic links.
    pub fn resolve(self, path: &[Name]) -> Result<Inode, Error> {
        path.iter().try_fold(self.inode(ROOT)?, |parent, name| self.lookup(parent.ino, name))
    }

    /// The entries of a directory whose names sort after `after`, in order.
    pub fn entries(self, parent: Ino, after: &[u8]) -> impl Iterator<Item = (Name, Ino, Kind)> + use<'a> {
        let prefix = entry_key(self.volume, parent, b"").name;
        let first = entry_key(self.volume, parent, &[after, b"\0"].concat());
        self.records.0.slots_starting_at(&first).map_while(move |(key, object)| {
            let name: Vec<u8> = key.strip_prefix(&prefix)?.chars().map(|byte| byte as u8).collect();
            let (ino, kind) = decode(&object)?;
            Some((name.into(), ino, kind))
        })
    }

    /// The operations that remove an entry and everything below it, children first.
    pub fn removal(self, parent: Ino, name: Name, kind: Kind) -> Vec<Operation> {
        let mut operations = Vec::new();
        let mut open = vec![(parent, name, kind)];
        while let Some((parent, name, kind)) = open.pop() {
            let directory = kind == Kind::Directory;
            if directory && let Ok(inode) = self.lookup(parent, &name) {
                open.extend(self.entries(inode.ino, b"").map(|(name, _, kind)| (inode.ino, name, kind)));
            }
            operations.push(Operation::File(FileOp::Remove { parent, name, directory }));
        }
        operations.reverse();
        operations
    }

    /// The volume's usage, summed over its shards.
    pub fn usage(self) -> Usage {
        let scope = scope(self.volume);
        let shards =
            self.records.0.slots_of(&USAGE, Some(&scope)).filter_map(|(_, object)| decode::<Usage>(&object));
        shards.fold(Usage::default(), |sum, shard| Usage {
            bytes: sum.bytes + shard.bytes,
            files: sum.files + shard.files,
        })
    }

    /// The volume's capacity and its free bytes within its namespace's limit, or an error if fewer than `needed` are free.
    pub fn room(self, needed: u64) -> Result<(u64, u64), Error> {
        let deleted = || Error::Io(format!("the volume {} has been deleted", self.volume));
        let capacity = match self.volume.split_once('@') {
            Some((volume, _snapshot)) => self.records.volume(volume).map(|_| u64::MAX),
            None => self.records.volume(self.volume).map(|volume| volume.capacity),
        };
        let capacity = capacity.ok_or_else(deleted)?;
        match capacity.saturating_sub(self.usage().bytes.max(0) as u64) {
            // A snapshot shares the bytes of its volume.
            free if self.volume.contains('@') => Ok((capacity, free)),
            free if free >= needed => {
                Ok((capacity, free.min(self.records.allowance(self.volume, Measure::Bytes, needed)?)))
            }
            _ => Err(Error::NoSpace(format!(
                "the volume holds at most {}; remove files or raise the claim's storage request",
                quantity::written(i128::from(capacity) * 1_000_000_000, quantity::Format::of("1Ki"))
            ))),
        }
    }
}

pub(super) fn unreadable() -> Error {
    Error::Io("a volume record has an unknown format: upgrade gaggle on this node".into())
}

/// Everything below a directory with its relative path, parents first.
pub struct Walk {
    snapshot: Snapshot,
    volume: String,
    max_depth: usize,
    /// The open directories, each with the name last visited in it.
    stack: Vec<(Ino, Name)>,
}

impl Walk {
    /// A walk below `directory` that descends at most `max_depth` levels. With 1, it lists only the directory's entries.
    pub fn new(snapshot: Snapshot, volume: &str, directory: Ino, max_depth: usize) -> Self {
        Self { snapshot, volume: volume.to_owned(), max_depth, stack: vec![(directory, Name::new())] }
    }
}

impl Iterator for Walk {
    type Item = (Vec<Name>, Inode);

    fn next(&mut self) -> Option<Self::Item> {
        let tree = Records(&self.snapshot).tree(&self.volume);
        loop {
            let (directory, last) = self.stack.last_mut()?;
            let Some((name, ino, _)) = tree.entries(*directory, last).next() else {
                self.stack.pop();
                continue;
            };
            *last = name;
            let Ok(inode) = tree.inode(ino) else { continue };
            let path = self.stack.iter().map(|(_, name)| name.clone()).collect();
            if inode.is_directory() && self.stack.len() < self.max_depth {
                self.stack.push((ino, Name::new()));
            }
            return Some((path, inode));
        }
    }
}
