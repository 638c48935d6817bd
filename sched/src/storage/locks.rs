//! Advisory file locks.
//!
//! A lock counts while its pod runs. The leader refuses a pod's writes from the same moment, so a holder that was cut
//! off cannot write after its lock has passed to another. Locks are not results: a merge does not carry them over.

use super::record::{LOCKS, decode, scope, tree_key};
use super::{Draft, Error, Ino, Records, Rejection, Session};
use crate::state::{Key, Stored};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Locked ranges per file.
const MAX_LOCKS: usize = 1024;

/// Locks of different families do not conflict, as on Linux.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LockFamily {
    /// Whole-file locks of `flock(2)`.
    Flock,
    /// Byte-range locks of `fcntl(2)`.
    Posix,
}

/// What a lock request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockMode {
    /// Releases the range.
    Unlocked,
    /// A read lock: it conflicts only with exclusive locks.
    Shared,
    /// A write lock: it conflicts with every lock of another owner.
    Exclusive,
}

/// An advisory lock on a byte range, held or requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The ID of the mount through which it was taken.
    pub mount: u64,
    /// The process or open file, as the mount's kernel numbers it.
    pub owner: u64,
    /// The requesting process. It is informational: conflicts do not depend on it.
    pub pid: u32,
    /// The system call that took it.
    pub family: LockFamily,
    /// Never `Unlocked` in a lock that is held.
    pub mode: LockMode,
    /// The first byte.
    pub start: u64,
    /// The last byte.
    pub end: u64,
}

impl Lock {
    fn has_owner_of(&self, other: &Self) -> bool {
        (self.mount, self.owner, self.family) == (other.mount, other.owner, other.family)
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.start <= other.end && other.start <= self.end
    }
}

/// The locks on one file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LockTable(Vec<Lock>);

impl LockTable {
    /// Whether no lock is held.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the owner of `lock` holds any lock.
    pub fn has_owner_of(&self, lock: &Lock) -> bool {
        self.0.iter().any(|held| held.has_owner_of(lock))
    }

    /// A lock of another owner that prevents `wanted`.
    pub fn conflict(&self, wanted: &Lock) -> Option<Lock> {
        let prevents = |held: &&Lock| {
            wanted.mode != LockMode::Unlocked
                && held.family == wanted.family
                && !held.has_owner_of(wanted)
                && held.overlaps(wanted)
                && [held.mode, wanted.mode].contains(&LockMode::Exclusive)
        };
        self.0.iter().find(prevents).copied()
    }

    /// Replaces whatever the owner holds in the lock's range.
    pub fn set(&mut self, mut lock: Lock) {
        let range = lock;
        for held in std::mem::take(&mut self.0) {
            let adjoins =
                held.start <= range.end.saturating_add(1) && range.start <= held.end.saturating_add(1);
            if !held.has_owner_of(&range) || !adjoins {
                self.0.push(held);
            } else if held.mode == range.mode {
                lock.start = lock.start.min(held.start);
                lock.end = lock.end.max(held.end);
            } else {
                self.0.extend((held.start < range.start).then(|| Lock { end: range.start - 1, ..held }));
                self.0.extend((held.end > range.end).then(|| Lock { start: range.end + 1, ..held }));
            }
        }
        self.0.extend((lock.mode != LockMode::Unlocked).then_some(lock));
    }
}

/// The stored form.
#[derive(Default, Serialize, Deserialize)]
struct Record {
    table: LockTable,
    /// The pod of each mount, and its uid.
    pods: BTreeMap<u64, (Key, String)>,
}

impl Record {
    /// Without the locks of pods that have ended.
    fn current(records: Records, object: Option<&Stored>) -> Self {
        let mut record: Self = object.and_then(decode).unwrap_or_default();
        record.retain(|_, pod, uid| records.is_running(pod, uid));
        record
    }

    fn retain(&mut self, keep: impl Fn(u64, &Key, &str) -> bool) {
        let locks = &mut self.table.0;
        self.pods.retain(|mount, (pod, uid)| {
            keep(*mount, pod, uid) && locks.iter().any(|lock| lock.mount == *mount)
        });
        locks.retain(|lock| self.pods.contains_key(&lock.mount));
    }
}

fn key(volume: &str, ino: Ino) -> Key {
    tree_key(LOCKS, volume, format_args!("{ino:x}"))
}

impl Records<'_> {
    /// The locks on a file, without those of pods that have ended.
    pub fn locks(self, volume: &str, ino: Ino) -> LockTable {
        self.lock_record(&key(volume, ino)).table
    }

    /// The pods that hold a lock on the file.
    pub fn lock_holders(self, volume: &str, ino: Ino) -> Vec<Key> {
        self.lock_record(&key(volume, ino)).pods.into_values().map(|(pod, _)| pod).collect()
    }

    fn lock_record(self, key: &Key) -> Record {
        Record::current(self, self.0.slot(key).as_ref())
    }

    pub(super) fn has_only_ended_locks(self, object: &Stored) -> bool {
        Record::current(self, Some(object)).table.is_empty()
    }
}

impl Draft {
    pub(super) fn lock(
        &mut self,
        volume: &str,
        ino: Ino,
        session: &Session,
        lock: Lock,
    ) -> Result<(), Rejection> {
        let key = key(volume, ino);
        let mut record = self.records().lock_record(&key);
        if record.table.conflict(&lock).is_some() {
            return Err(Rejection::Locked);
        }
        let before = record.table.0.len();
        record.table.set(lock);
        if record.table.0.len() > before.max(MAX_LOCKS) {
            return Err(Error::NoSpace(format!("a file can have at most {MAX_LOCKS} locked ranges")).into());
        }
        record.pods.insert(lock.mount, (session.pod.clone(), session.pod_uid.clone()));
        self.put_locks(key, &record);
        Ok(())
    }

    pub(super) fn release_earlier_locks(&mut self, volume: &str, session: &Session) {
        let scope = scope(volume);
        let keys: Vec<Key> =
            self.records().0.slots_of(&LOCKS, Some(&scope)).map(|(key, _)| key.key()).collect();
        for key in keys {
            let mut record = self.records().lock_record(&key);
            let before = record.table.0.len();
            record.retain(|mount, _, uid| uid != session.pod_uid || mount == session.mount);
            if record.table.0.len() < before {
                self.put_locks(key, &record);
            }
        }
    }

    fn put_locks(&mut self, key: Key, record: &Record) {
        if record.table.is_empty() { self.delete(key) } else { self.put(key, record) }
    }
}
