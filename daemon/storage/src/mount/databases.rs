//! SQLite databases in WAL mode. Pure.
//!
//! Their index, `NAME-shm`, is a shared memory mapping, which is coherent only within one pod. A pod that writes to `NAME-wal`
//! with an outdated index overwrites the others' commits. So a mount that has any lock on the index also holds a
//! [`guard`] on it: a shared one at first, and an exclusive one from its first write until its last lock has gone.

use gaggle_sched::storage::{Ino, Lock, LockFamily, LockMode};
use std::collections::HashMap;

const INDEX: &[u8] = b"-shm";
const LOG: &[u8] = b"-wal";

pub(crate) fn is_index_name(name: &[u8]) -> bool {
    name.ends_with(INDEX)
}

/// A lock on a byte that no program can name.
pub(super) fn guard(mount: u64, mode: LockMode) -> Lock {
    Lock { mount, owner: u64::MAX, pid: 0, family: LockFamily::Posix, mode, start: u64::MAX, end: u64::MAX }
}

#[derive(Default)]
struct Files {
    index: Option<Ino>,
    log: Option<Ino>,
}

/// The files with such names that a mount has looked up, by directory and database.
#[derive(Default)]
pub(crate) struct Databases(HashMap<(Ino, Vec<u8>), Files>);

impl Databases {
    /// The name now stands for this file, or for none.
    pub(super) fn note(&mut self, parent: Ino, name: &[u8], ino: Option<Ino>) {
        let Some(database) = name.strip_suffix(INDEX).or_else(|| name.strip_suffix(LOG)) else { return };
        let key = (parent, database.to_vec());
        let files = self.0.entry(key.clone()).or_default();
        *if is_index_name(name) { &mut files.index } else { &mut files.log } = ino;
        if files.index.is_none() && files.log.is_none() {
            self.0.remove(&key);
        }
    }

    pub(super) fn is_index(&self, ino: Ino) -> bool {
        self.0.values().any(|files| files.index == Some(ino))
    }

    /// `None` unless the file is a log.
    pub(super) fn index_of(&self, ino: Ino) -> Option<Ino> {
        self.0.values().find(|files| files.log == Some(ino))?.index
    }
}
