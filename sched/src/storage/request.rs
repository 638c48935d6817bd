//! Changes that a node asks the leader to commit, and why they fail.

use super::{Extent, Hash, Ino, Inode, MAX_FILE_BYTES, MAX_NAME_BYTES, Name, NodeId};
use crate::state::Key;
use serde::{Deserialize, Serialize};

/// A single change of volume metadata.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants' comments explain their fields")]
pub enum Request {
    /// Applies `op` to `volume`, like a [`Batch`](super::Batch) of one operation with the same fields.
    Files {
        volume: String,
        session: Option<Session>,
        op: FileOp,
        /// The nodes that have fsynced the operation's new pieces.
        placed: Vec<(Hash, Vec<NodeId>)>,
        now_ns: i64,
    },
    /// Changes the holders of a recorded piece. `remove` applies only if at least `keep` holders remain.
    Holders { hash: Hash, add: Vec<NodeId>, remove: Vec<NodeId>, keep: usize },
}

/// The position of an operation among those of one mount. It makes a repeated operation do nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Session {
    /// The pod that the mount serves. Its operations are refused once it has ended.
    pub pod: Key,
    /// Distinguishes the pod from others of the same name.
    pub pod_uid: String,
    /// Distinguishes the pod's mounts.
    pub mount: u64,
    /// The operation's sequence number within the mount, from 1.
    pub number: u64,
    /// The number of the mount's last acknowledged operation.
    pub after: u64,
}

/// Changes to an inode's attributes. `None` keeps the current value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Attributes {
    /// The new permission bits.
    pub mode: Option<u16>,
    /// The new owner, as a numeric user ID.
    pub uid: Option<u32>,
    /// The new numeric group ID.
    pub gid: Option<u32>,
    /// The new modification time, in nanoseconds since 1970.
    pub mtime_ns: Option<i64>,
}

impl Attributes {
    /// Overwrites the inode's attributes with those that are set.
    pub fn apply_to(&self, inode: &mut Inode) {
        inode.mode = self.mode.unwrap_or(inode.mode);
        inode.uid = self.uid.unwrap_or(inode.uid);
        inode.gid = self.gid.unwrap_or(inode.gid);
        inode.mtime_ns = self.mtime_ns.unwrap_or(inode.mtime_ns);
    }

    /// All attributes of an inode.
    pub(super) fn of(inode: &Inode) -> Self {
        Self {
            mode: Some(inode.mode),
            uid: Some(inode.uid),
            gid: Some(inode.gid),
            mtime_ns: Some(inode.mtime_ns),
        }
    }

    /// These attributes, with `earlier` filling in the unset ones.
    pub fn over(self, earlier: &Self) -> Self {
        Self {
            mode: self.mode.or(earlier.mode),
            uid: self.uid.or(earlier.uid),
            gid: self.gid.or(earlier.gid),
            mtime_ns: self.mtime_ns.or(earlier.mtime_ns),
        }
    }
}

/// A change to a volume's file tree.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants' comments explain their fields")]
pub enum FileOp {
    /// Adds `inode` to the directory `parent` under a name that must be free.
    Create { parent: Ino, name: Name, inode: Inode },
    /// Creates or replaces the file at a path, and creates missing parents. An existing directory is kept.
    Install { path: Vec<Name>, inode: Inode },
    /// Removes an entry from `parent`: as `rmdir` if `directory` is set, otherwise as `unlink`.
    Remove { parent: Ino, name: Name, directory: bool },
    /// Moves an entry; each side is a directory and a name. An existing target is an error unless `replace` is set.
    Rename { from: (Ino, Name), to: (Ino, Name), replace: bool },
    /// Changes an inode's attributes and keeps its content.
    SetAttributes { ino: Ino, attributes: Attributes },
    /// Replaces a file's whole content, and applies `attributes`.
    SetContent { ino: Ino, extents: Vec<Extent>, attributes: Attributes },
    /// Adds extents at the end of a file, and applies `attributes`.
    Append { ino: Ino, extents: Vec<Extent>, attributes: Attributes },
    /// Replaces extents by others with the same bytes, if they are still at that index.
    Join { ino: Ino, index: usize, old: Vec<Extent>, extents: Vec<Extent> },
    /// Changes no file. It succeeds if the session's earlier operations are all in the state.
    Confirm,
}

impl FileOp {
    /// The content that the operation writes.
    pub fn extents(&self) -> &[Extent] {
        match self {
            Self::Create { inode, .. } | Self::Install { inode, .. } => &inode.extents,
            Self::SetContent { extents, .. } | Self::Append { extents, .. } | Self::Join { extents, .. } => {
                extents
            }
            Self::Remove { .. } | Self::Rename { .. } | Self::SetAttributes { .. } | Self::Confirm => &[],
        }
    }
}

/// Why a file operation failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum Error {
    #[error("no such file or directory")]
    NotFound,
    #[error("the file or directory has been removed")]
    Stale,
    #[error("the name exists already")]
    Exists,
    #[error("a part of the path is not a directory")]
    NotDirectory,
    #[error("it is a directory")]
    IsDirectory,
    #[error("the directory is not empty")]
    NotEmpty,
    #[error("a name is longer than {MAX_NAME_BYTES} bytes")]
    NameTooLong,
    #[error("a file can hold at most {} GiB: split it", MAX_FILE_BYTES >> 30)]
    TooLarge,
    /// The operation is not valid, like `EINVAL`.
    #[error("{0}")]
    Invalid(String),
    #[error("no space left: {0}")]
    NoSpace(String),
    /// The mount cannot go on, through no fault of its pod.
    #[error("{0}")]
    Disrupted(String),
    /// Any other failure, like `EIO`.
    #[error("{0}")]
    Io(String),
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        use std::io::ErrorKind::{QuotaExceeded, StorageFull};
        match error.downcast::<Self>() {
            Ok(error) => error,
            Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => {
                Self::NoSpace("the disk of the node's data directory is full; free space on it".into())
            }
            Err(error) => Self::Io(error.to_string()),
        }
    }
}
