//! macOS and Windows, where a process has one user for all files.

use super::Need;
use std::path::PathBuf;

/// Does nothing: there is no other user to choose.
pub fn choose_file_user(_: &[(PathBuf, Need)]) -> std::io::Result<()> {
    Ok(())
}

pub(super) fn is_acting_as_invoker() -> bool {
    false
}

/// Calls `work`: files are always used as the process's user.
pub fn as_process_user<T>(work: impl FnOnce() -> T) -> T {
    work()
}

#[cfg(unix)]
pub(super) fn as_invoker<T>(work: impl FnOnce() -> T) -> T {
    work()
}
