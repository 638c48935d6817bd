//! Deleted volumes whose files are kept for a while. A claim that names such a volume gets it back.
//!
//! These records are not results. A merge that loses one has also lost the deletion, and so keeps the volume.

use super::record::{DELETED, ENTRIES, INODES, LINKS, SNAPSHOTS, USAGE, decode, encode, scope};
use super::{Records, Volume};
use crate::state::{Expect, Key, Object, Write};
use serde::{Deserialize, Serialize};

/// The record of a deleted volume whose files are still kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedVolume {
    /// The `volumeHandle` under which its files are stored.
    pub handle: String,
    /// Its last claim. Only a claim in the same namespace can get it back.
    pub claim: Key,
    /// In bytes.
    pub capacity: u64,
    /// When it was deleted, in nanoseconds since 1970.
    pub deleted_ns: i64,
}

fn key(handle: &str) -> Key {
    Key::new(DELETED, "", handle)
}

impl Records<'_> {
    /// Oldest first.
    pub fn deleted_volumes(self) -> Vec<DeletedVolume> {
        let all = self.0.slots_of(&DELETED, None).filter_map(|(_, object)| decode::<DeletedVolume>(&object));
        let mut all: Vec<_> = all.filter(|deleted| self.volume(&deleted.handle).is_none()).collect();
        all.sort_by_key(|deleted| deleted.deleted_ns);
        all
    }

    /// The write that keeps the files of a PersistentVolume that is being deleted, if it is a shared one with files.
    pub(crate) fn keep_files(self, volume: &Object, now_ns: i64) -> Option<Write> {
        let Volume { handle, capacity, claim } = Volume::of(volume)?;
        let is_empty = self.tree(&handle).usage().files == 0 && self.snapshots(&handle).is_empty();
        let deleted = DeletedVolume { handle, claim: claim?, capacity, deleted_ns: now_ns };
        (!is_empty).then(|| Write::put(key(&deleted.handle), encode(&deleted), Expect::Any))
    }

    /// The write that goes with bringing a deleted volume back, if a claim in this namespace may.
    pub(crate) fn undeletion(self, handle: &str, namespace: &str) -> Option<Write> {
        let deleted: DeletedVolume = self.get(&key(handle))?;
        self.deletion(key(handle)).filter(|_| deleted.claim.namespace == namespace)
    }

    /// The writes that delete a volume for good. The first competes with bringing it back, and must succeed before the
    /// others are proposed.
    pub fn purge(self, deleted: &DeletedVolume) -> Vec<Write> {
        let scope = scope(&deleted.handle);
        let Some(first) = self.deletion(key(&deleted.handle)) else { return Vec::new() };
        let resources = [SNAPSHOTS, ENTRIES, INODES, LINKS, USAGE];
        let records = resources.iter().flat_map(|resource| self.0.slots_of(resource, Some(&scope)));
        [first].into_iter().chain(records.filter_map(|(key, _)| self.deletion(key.key()))).collect()
    }
}
