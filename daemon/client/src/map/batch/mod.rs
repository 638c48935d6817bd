//! `--batch`: many tasks, one after another, in one container.
//!
//! A batch is a shell script in the volume, which its pod runs. The pod records the end of each task in a journal beside the
//! script. Small inputs travel in the script and small results in the journal, so they cost no files of their own.

mod division;
pub mod journal;
pub mod script;
pub mod store;

pub use division::Size;

/// Inputs and results up to about this size are packed.
pub const SMALL_BYTES: u64 = 4096;
pub const KEY_PREFIX: &str = "batch-";

/// What stands for a batch where a pod of one task has that task's key. Also the name of its files.
pub fn key(index: usize) -> String {
    format!("{KEY_PREFIX}{}", index + 1)
}

pub fn is_key(key: &str) -> bool {
    key.starts_with(KEY_PREFIX)
}
