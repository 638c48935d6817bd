//! Changes that a node asks the leader to commit, and why they fail.

use super::{Extent, Hash, Ino, Inode, MAX_FILE_BYTES, MAX_NAME_BYTES, Name, NodeId};
use crate::state::Key;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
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
    pub pod: Key,
    pub pod_uid: String,
    pub mount: u64,
    pub number: u64,
    /// The number of the mount's last acknowledged operation.
    pub after: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Attributes {
    pub mode: Option<u16>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub mtime_ns: Option<i64>,
}

impl Attributes {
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

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum FileOp {
    Create {
        parent: Ino,
        name: Name,
        inode: Inode,
    },
    /// Creates or replaces the file at a path, and creates missing parents. An existing directory is kept.
    Install {
        path: Vec<Name>,
        inode: Inode,
    },
    Remove {
        parent: Ino,
        name: Name,
        directory: bool,
    },
    Rename {
        from: (Ino, Name),
        to: (Ino, Name),
        replace: bool,
    },
    SetAttributes {
        ino: Ino,
        attributes: Attributes,
    },
    SetContent {
        ino: Ino,
        extents: Vec<Extent>,
        attributes: Attributes,
    },
    Append {
        ino: Ino,
        extents: Vec<Extent>,
        attributes: Attributes,
    },
    /// Replaces extents by others with the same bytes, if they are still at that index.
    Join {
        ino: Ino,
        index: usize,
        old: Vec<Extent>,
        extents: Vec<Extent>,
    },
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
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
    #[error("{0}")]
    Invalid(String),
    #[error("no space left: {0}")]
    NoSpace(String),
    /// The mount cannot go on, through no fault of its pod.
    #[error("{0}")]
    Disrupted(String),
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
