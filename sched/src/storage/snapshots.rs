//! Snapshots: read-only trees that share the pieces of their volume.
//!
//! A snapshot's tree is written first and listed last. A tree that no record lists is garbage. Snapshots are results: a
//! merge carries them over.

use super::record::{ENTRIES, INODES, LINKS, SNAPSHOTS, decode, scope, tree_key};
use super::{Draft, Error, Records, Usage, Version};
use crate::state::{Expect, Key, Write};
use serde::{Deserialize, Serialize};

/// The record that lists a snapshot of a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSnapshot {
    /// Unique within the volume.
    pub name: String,
    /// Random.
    pub id: u64,
    /// When it was taken, in nanoseconds since 1970.
    pub taken_ns: i64,
    /// Of the volume at that time.
    pub usage: Usage,
    /// Set when the snapshot is listed.
    pub version: Version,
}

impl VolumeSnapshot {
    /// The name under which [`Records::tree`] and a [`super::Batch`] reach the snapshot's files.
    pub fn tree(&self, volume: &str) -> String {
        format!("{volume}@{:x}", self.id)
    }
}

pub(super) fn snapshot_key(volume: &str, name: &str) -> Key {
    Key::new(SNAPSHOTS, scope(volume), name)
}

impl Records<'_> {
    /// Oldest first.
    pub fn snapshots(self, volume: &str) -> Vec<VolumeSnapshot> {
        let mut all: Vec<VolumeSnapshot> = self
            .0
            .slots_of(&SNAPSHOTS, Some(&scope(volume)))
            .filter_map(|(_, object)| decode(&object))
            .collect();
        all.sort_by_key(|snapshot| snapshot.taken_ns);
        all
    }

    /// The volume's snapshot of this name, if it is listed.
    pub fn snapshot(self, volume: &str, name: &str) -> Option<VolumeSnapshot> {
        self.get(&snapshot_key(volume, name))
    }

    /// The writes that delete a snapshot: first the one that unlists it, then those for its tree.
    pub fn snapshot_deletion(self, volume: &str, snapshot: &VolumeSnapshot) -> Vec<Write> {
        let listed = self.snapshot(volume, &snapshot.name).filter(|listed| listed.id == snapshot.id);
        let mut writes: Vec<Write> =
            listed.and_then(|_| self.deletion(snapshot_key(volume, &snapshot.name))).into_iter().collect();
        for resource in [ENTRIES, INODES, LINKS] {
            let first = tree_key(resource, &snapshot.tree(volume), format_args!(""));
            let names =
                self.0.slots_starting_at(&first).take_while(|(name, _)| name.starts_with(&first.name));
            writes.extend(
                names.filter_map(|(name, _)| self.deletion(Key { name: name.into(), ..first.clone() })),
            );
        }
        writes
    }

    /// The write that deletes a record if it is still as it is here.
    pub(super) fn deletion(self, key: Key) -> Option<Write> {
        let expect = Expect::Revision(self.0.slot(&key)?.revision());
        Some(Write::delete(key, expect))
    }
}

impl Draft {
    pub(super) fn add_snapshot(&mut self, volume: &str, snapshot: &VolumeSnapshot) -> Result<(), Error> {
        self.records().tree(volume).room(0)?;
        if self.records().snapshot(volume, &snapshot.name).is_some_and(|other| other.id != snapshot.id) {
            return Err(Error::Exists);
        }
        let listed = VolumeSnapshot { version: self.version, ..snapshot.clone() };
        self.put(snapshot_key(volume, &snapshot.name), &listed);
        Ok(())
    }
}
