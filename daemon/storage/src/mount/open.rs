//! The files of a mount that are open, or closed but not committed yet.

use super::client::Client;
use super::file::OpenFile;
use crate::storage::locked;
use gaggle_sched::storage::{Error, Ino, Name};
use serde_bytes::ByteBuf;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, Weak};
use tokio::task::JoinHandle;

/// A file's whole content, which is being stored ahead of its commit.
pub(super) struct EarlyStore {
    pub bytes: ByteBuf,
    pub stored: JoinHandle<Result<(), Error>>,
}

/// Shared by all handles of a file and its entries in the outbox.
pub(super) struct SharedFile {
    pub ino: Ino,
    /// The outbox locks this to commit the file, so whoever holds it must not wait for the outbox.
    pub state: Arc<tokio::sync::Mutex<OpenFile>>,
    /// It has changes that no entry in the outbox covers.
    pub(crate) is_changed: AtomicBool,
    /// The positions in the outbox of its creation and of its last commit.
    pub(crate) created_at: AtomicU64,
    pub(crate) queued_at: AtomicU64,
    pub early: Mutex<Option<EarlyStore>>,
    files: Arc<OpenFiles>,
}

impl Drop for SharedFile {
    fn drop(&mut self) {
        let mut by_ino = locked(&self.files.by_ino);
        if by_ino.get(&self.ino).is_some_and(|file| file.strong_count() == 0) {
            by_ino.remove(&self.ino);
        }
    }
}

#[derive(Default)]
pub(super) struct OpenFiles {
    by_ino: Mutex<HashMap<Ino, Weak<SharedFile>>>,
    /// The files whose creation is in the outbox, by directory and name.
    pub(crate) reserved: Mutex<HashMap<(Ino, Name), Ino>>,
}

impl OpenFiles {
    pub(super) fn get(&self, ino: Ino) -> Option<Arc<SharedFile>> {
        locked(&self.by_ino).get(&ino)?.upgrade()
    }

    pub(super) fn all(&self) -> Vec<Arc<SharedFile>> {
        locked(&self.by_ino).values().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn get_or_add(self: &Arc<Self>, client: &Arc<Client>, ino: Ino) -> Arc<SharedFile> {
        let mut by_ino = locked(&self.by_ino);
        by_ino.get(&ino).and_then(Weak::upgrade).unwrap_or_else(|| {
            let file = Arc::new(SharedFile {
                ino,
                state: Arc::new(OpenFile::unloaded(client.clone(), ino).into()),
                is_changed: AtomicBool::new(false),
                created_at: AtomicU64::new(0),
                queued_at: AtomicU64::new(0),
                early: Mutex::default(),
                files: self.clone(),
            });
            by_ino.insert(ino, Arc::downgrade(&file));
            file
        })
    }
}
