//! The pieces of a mount's open files. A full disk keeps them, even if their file has been deleted.

use crate::storage::locked;
use gaggle_sched::storage::Hash;
use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// It can be read while a file's own lock is held, as it is by a write that waits for room.
#[derive(Default)]
pub struct InUse {
    by_user: Mutex<HashMap<u64, Vec<Hash>>>,
    users: AtomicU64,
}

impl InUse {
    pub fn add_user(self: &Arc<Self>) -> User {
        User { all: self.clone(), id: self.users.fetch_add(1, Ordering::Relaxed) }
    }

    pub fn among(&self, hashes: &HashSet<Hash>) -> Vec<Hash> {
        locked(&self.by_user).values().flatten().filter(|hash| hashes.contains(hash)).copied().collect()
    }
}

/// One version of a file. Its pieces are in use until it is dropped.
pub struct User {
    all: Arc<InUse>,
    id: u64,
}

impl User {
    pub fn set(&self, hashes: Vec<Hash>) {
        locked(&self.all.by_user).insert(self.id, hashes);
    }
}

impl Drop for User {
    fn drop(&mut self) {
        locked(&self.all.by_user).remove(&self.id);
    }
}
