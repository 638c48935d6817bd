//! Metadata of shared volumes: file trees, and the nodes that hold each piece of content. Pure.
//!
//! The metadata is a set of internal records in the store, changed by ordinary compare-and-set writes. The Raft and
//! snapshot formats therefore know nothing of volumes, and a node of an older release replicates them unread.

mod allowance;
mod batch;
mod deleted;
mod draft;
mod limits;
mod locks;
mod merge;
mod mirror;
mod ops;
mod options;
mod record;
mod request;
mod reservations;
mod served;
mod shares;
pub mod sharing;
mod snapshots;
mod survey;
mod tree;

pub use allowance::{MAX_VOLUME_BYTES, MAX_VOLUME_FILES};
pub use batch::{Batch, Operation, Outcome, Rejection};
pub use deleted::DeletedVolume;
pub use draft::Draft;
pub use limits::{DEFAULT_MEMORY_CAP_LABEL, Limits};
pub use locks::{Lock, LockFamily, LockMode, LockTable};
pub use merge::CONFLICTS_PREFIX;
pub(crate) use merge::merge;
pub use mirror::mirror;
pub use options::{COPIES_ANNOTATION, DURABILITY_ANNOTATION, Durability, OptionError, parse_copies};
pub use record::{
    Clock, Extent, Hash, Ino, Inode, Kind, Name, NodeId, ROOT, Usage, Version, fingerprint, joinable_tail,
    pieces_of,
};
pub use request::{Attributes, Error, FileOp, Request, Session};
pub use reservations::Reservations;
pub use shares::Measure;
pub use snapshots::VolumeSnapshot;
pub use survey::{Demand, Garbage, Survey, log_name, rank};
pub use tree::{Records, Snapshot, Tree, Volume, Walk, is_valid_handle};

/// The internal volume with the logs of finished pods. No PersistentVolume can name it.
pub const LOGS: &str = "_logs";
/// The internal volume with the artifacts of workflows.
pub const ARTIFACTS: &str = "_artifacts";
/// The annotation in which a workflow's pod lists its artifacts.
pub const TASK_ANNOTATION: &str = "gaggle.dev/workflow-task";

/// With `true`, a pod that was once refused space commits nothing more, and fails. Its program may have ignored the error.
pub const FAIL_WHEN_FULL: &str = "gaggle.dev/fail-when-full";

/// The largest piece of a file's content.
pub const PIECE_BYTES: u32 = 8 << 20;
/// Content up to this size is stored in the inode.
pub const INLINE_BYTES: usize = 512;
/// The files, directories and links that any cluster can have. Its [`Limits`] may be higher.
pub const MAX_FILES: usize = 250_000;
/// The same for pieces.
pub(crate) const MAX_PIECES: usize = 500_000;
/// Extents per file, so that its inode and piece records fit one transaction.
pub const MAX_EXTENTS: usize = 16_384;
/// The size limit of a file in a shared volume.
pub const MAX_FILE_BYTES: u64 = MAX_EXTENTS as u64 * PIECE_BYTES as u64;
/// The length limit of a file name, as Linux's `NAME_MAX`.
pub const MAX_NAME_BYTES: usize = 255;

/// The file in the artifact volume that holds a blob. No pod can name another namespace's blob.
pub fn artifact_file(namespace: &str, blob: &str) -> String {
    format!("{namespace}_{blob}")
}

#[cfg(test)]
mod tests;
