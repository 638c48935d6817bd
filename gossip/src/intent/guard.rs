//! A panic boundary around automerge and redb, which reject some bad input by panicking. Bad data from a peer or a disk must be
//! an error of one document or file, and must not crash the node.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// What `run` returns, `None` if it panicked. The caller drops whatever `run` may have left half done.
pub(crate) fn caught<T>(run: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(run)).ok()
}
