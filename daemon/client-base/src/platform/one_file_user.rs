//! macOS and Windows, where a process has one user for all files. `file_user.rs` documents the functions.

use super::Need;
use std::path::PathBuf;

pub fn choose_file_user(_: &[(PathBuf, Need)]) -> std::io::Result<()> {
    Ok(())
}

pub(super) fn is_acting_as_invoker() -> bool {
    false
}

pub fn as_process_user<T>(work: impl FnOnce() -> T) -> T {
    work()
}

#[cfg(unix)]
pub(super) fn as_invoker<T>(work: impl FnOnce() -> T) -> T {
    work()
}
