//! Metadata of shared volumes: file trees, and the nodes that hold each piece of content. Pure.
//!
//! The metadata is a set of internal records in the store, changed by ordinary compare-and-set writes. The Raft and
//! snapshot formats therefore know nothing of volumes, and a node of an older release replicates them unread.

mod draft;
mod merge;
mod ops;
mod record;
mod request;
mod survey;
mod tree;

pub use draft::Draft;
pub use merge::{CONFLICTS_PREFIX, merge};
pub use record::{
    Clock, Extent, Hash, Ino, Inode, Kind, Name, NodeId, ROOT, Usage, Version, joinable_tail, pieces_of,
};
pub use request::{Attributes, Error, FileOp, Request, Session};
pub use survey::{Garbage, Survey, log_name, rank};
pub use tree::{Records, Snapshot, Tree, Volume, Walk, is_valid_handle};

/// The internal volume with the logs of finished pods. No PersistentVolume can name it.
pub const LOGS: &str = "_logs";
/// The internal volume with the artifacts of workflows.
pub const ARTIFACTS: &str = "_artifacts";

/// The largest piece of a file's content.
pub const PIECE_BYTES: u32 = 8 << 20;
/// Content up to this size is stored in the inode.
pub const INLINE_BYTES: usize = 512;
/// Files, directories and links per cluster. Every node holds all records in memory.
pub const MAX_FILES: usize = 250_000;
/// Pieces per cluster.
pub const MAX_PIECES: usize = 500_000;
/// Extents per file, so that its inode and piece records fit one transaction.
pub const MAX_EXTENTS: usize = 16_384;
pub const MAX_FILE_BYTES: u64 = MAX_EXTENTS as u64 * PIECE_BYTES as u64;
pub const MAX_NAME_BYTES: usize = 255;

#[cfg(test)]
mod tests;
