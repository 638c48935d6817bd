//! The pieces of a mount's open files. A full disk keeps them, even if their file has been deleted.

use crate::storage::locked;
use gaggle_sched::storage::Hash;
use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// It can be read while a file's own lock is held, as it is by a write that waits for room.
#[derive(Default)]
pub(super) struct InUse {
    by_version: Mutex<HashMap<u64, Vec<Hash>>>,
    versions: AtomicU64,
}

impl InUse {
    pub(crate) fn add_version(self: &Arc<Self>) -> Version {
        Version { all: self.clone(), id: self.versions.fetch_add(1, Ordering::Relaxed) }
    }

    pub(crate) fn among(&self, hashes: &HashSet<Hash>) -> Vec<Hash> {
        locked(&self.by_version).values().flatten().filter(|hash| hashes.contains(hash)).copied().collect()
    }
}

/// One version of a file. Its pieces are in use until it is dropped.
pub(super) struct Version {
    all: Arc<InUse>,
    id: u64,
}

impl Version {
    pub(super) fn set(&self, hashes: Vec<Hash>) {
        locked(&self.all.by_version).insert(self.id, hashes);
    }
}

impl Drop for Version {
    fn drop(&mut self) {
        locked(&self.all.by_version).remove(&self.id);
    }
}
