//! Edits on a private copy of the metadata, which become one compare-and-set transaction.

use super::record::{
    CLOCKS, ENTRIES, USAGE, clock_key, digest, encode, entry_key, inode_key, links_key, piece_key, scope,
};
use super::{Hash, Ino, Inode, NodeId, ROOT, Records, Snapshot, Usage, Version};
use crate::state::{Expect, Key, Object, Revision, Store, Txn, Write};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A draft takes no further operation beyond this size.
const FULL_BYTES: usize = 512 << 10;

/// Uncommitted edits on a copy of the volume metadata.
pub struct Draft {
    snapshot: Snapshot,
    /// The edited keys, with the revisions that they had.
    edited: BTreeMap<Key, Option<Revision>>,
    bytes: usize,
    /// The version of the next operation.
    pub(super) version: Version,
    /// A merge counts usage in a shard of its own, so that it does not contend with the leader's commits.
    pub(super) usage_shard: &'static str,
}

impl Draft {
    /// A draft without edits, on the store's current content.
    pub fn new(store: &Store) -> Self {
        let lineage = store.lineage().map(|lineage| format!("{}/{}", lineage.group, lineage.epoch));
        let writer = digest(lineage.unwrap_or_default().as_bytes());
        let last = Records(store.objects()).get::<Version>(&clock_key(writer)).unwrap_or_default();
        Self {
            snapshot: store.objects().clone(),
            edited: BTreeMap::new(),
            bytes: 0,
            version: Version { writer, number: last.number + 1 },
            usage_shard: "committed",
        }
    }

    /// Whether the edits are large enough for one transaction, so that no more should be added.
    pub fn is_full(&self) -> bool {
        self.bytes >= FULL_BYTES
    }

    /// The transaction, unless nothing changed.
    pub fn finish(self) -> Option<Txn> {
        let writes = self.edited.into_iter().filter_map(|(key, before)| {
            let expect = before.map_or(Expect::Absent, Expect::Revision);
            match self.snapshot.slot(&key) {
                Some(object) => Some(Write::put(key, object.decoded().into_owned(), expect)),
                None => before.map(|_| Write::delete(key, expect)),
            }
        });
        let mut writes: Vec<Write> = writes.collect();
        // A non-voting replica may apply a large transaction in parts. In this order no entry lacks its inode.
        writes.sort_by_key(|write| match (write, write.key().resource == ENTRIES) {
            _ if write.key().resource == CLOCKS => 4,
            (Write::Put { .. }, false) => 0,
            (Write::Put { .. }, true) => 1,
            (_, true) => 2,
            (_, false) => 3,
        });
        (!writes.is_empty()).then(|| writes.into())
    }

    pub(super) fn records(&self) -> Records<'_> {
        Records(&self.snapshot)
    }

    pub(super) fn put(&mut self, key: Key, record: &impl Serialize) {
        let value = encode(record);
        self.bytes += value.as_str().map_or(0, str::len);
        let before = self.snapshot.insert(&key, Arc::new(Object::new(Revision::default(), value)));
        self.note(key, before);
    }

    pub(super) fn delete(&mut self, key: Key) {
        let before = self.snapshot.remove(&key);
        self.note(key, before);
    }

    fn note(&mut self, key: Key, before: Option<Arc<Object>>) {
        self.bytes += key.resource.as_str().len() + key.namespace.len() + key.name.len();
        self.edited.entry(key).or_insert(before.map(|object| object.revision()));
    }

    pub(super) fn put_inode(&mut self, volume: &str, inode: &Inode) {
        self.put(inode_key(volume, inode.ino), inode);
    }

    /// Adds an inode to its parent under a free name.
    pub(super) fn link(&mut self, volume: &str, name: &[u8], inode: &Inode) {
        self.put_inode(volume, inode);
        self.put(entry_key(volume, inode.parent, name), &(inode.ino, inode.kind));
        self.count(volume, inode.size() as i64, 1);
    }

    /// Removes a name, and the inode with its last name.
    pub(super) fn unlink(&mut self, volume: &str, parent: Ino, name: &[u8], inode: &Inode) {
        self.delete(entry_key(volume, parent, name));
        match self.records().tree(volume).links(inode.ino) {
            1 => {
                self.delete(inode_key(volume, inode.ino));
                self.count(volume, -(inode.size() as i64), -1);
            }
            2 => self.delete(links_key(volume, inode.ino)),
            links => self.put(links_key(volume, inode.ino), &(links - 1)),
        }
    }

    /// Snapshots do not count toward their volume's capacity.
    pub(super) fn count(&mut self, volume: &str, bytes: i64, files: i64) {
        if volume.contains('@') {
            return;
        }
        let key = Key::new(USAGE, scope(volume), self.usage_shard);
        let usage: Usage = self.records().get(&key).unwrap_or_default();
        self.put(key, &Usage { bytes: usage.bytes + bytes, files: usage.files + files });
    }

    /// Writes the record even if no holder is new: that restarts the piece's grace period.
    pub(super) fn add_holders(&mut self, hash: Hash, nodes: &[NodeId]) {
        let mut holders = self.records().holders(hash).unwrap_or_default();
        holders.extend(nodes);
        holders.sort();
        holders.dedup();
        self.put(piece_key(hash), &holders);
    }

    /// `wanted` if no inode of the volume has that number, else a free number derived from it.
    pub(super) fn free_ino(&self, volume: &str, mut wanted: Ino) -> Ino {
        while wanted <= ROOT || self.snapshot.slot(&inode_key(volume, wanted)).is_some() {
            wanted = digest(&wanted.to_be_bytes()) >> 1;
        }
        wanted
    }
}
