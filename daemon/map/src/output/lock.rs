//! Lets one command at a time write to an output directory.

use super::receipts::give_to_invoker;
use crate::event::Events;
use gaggle_client_base::platform;
use gaggle_client_base::volume::printable;
use gaggle_client_base::workflow::POLL;
use std::fs::{File, TryLockError};
use std::path::Path;

/// Held until it is dropped, or the process ends.
pub(crate) struct Lock {
    _files: Vec<File>,
}

impl Lock {
    /// Locks the directory itself, against other logins, and a file beside its `receipts`, which outlasts the directory's
    /// removal. Windows cannot lock a directory, and some file systems lock nothing, so other errors are ignored.
    pub(crate) async fn take(output: &Path, receipts: Option<&Path>, events: &Events) -> Self {
        let own = receipts.and_then(|path| create(&path.with_extension("lock")));
        let files: Vec<_> = own.into_iter().chain(File::open(output).ok()).collect();
        let mut note = Some(format!("waiting for another gaggle map that writes to {}", printable(output)));
        for file in &files {
            while let Err(TryLockError::WouldBlock) = file.try_lock() {
                note.take().into_iter().for_each(|note| events.note(note));
                tokio::time::sleep(POLL / 5).await;
            }
        }
        Self { _files: files }
    }
}

fn create(path: &Path) -> Option<File> {
    platform::create_dir_all(path.parent()?).ok()?;
    let file = File::options().create(true).write(true).truncate(false).open(path).ok()?;
    _ = give_to_invoker(path);
    Some(file)
}
