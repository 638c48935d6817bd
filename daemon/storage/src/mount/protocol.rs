//! Messages and files shared by the daemon and the mount process.
//!
//! A mount process outlives an upgrade of the daemon, and its return to the previous release. Add variants freely: a daemon
//! answers an unknown query with an error. For any other change, serve a socket with the next number beside the old one.

use crate::partial::Located;
use gaggle_base::pods::PodRef;
use gaggle_sched::state::Key;
use gaggle_sched::storage::{Hash, Ino, Inode, Lock, Name, Operation, Session};
use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::HashSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) const DAEMON_SOCKET: &str = "daemon-1.sock";
pub(crate) const MOUNTS_SOCKET: &str = "mounts-1.sock";
/// The directory of mount points, `<pod uid>/<volume handle>`.
pub(crate) const MOUNTS: &str = "mounts";
/// The directory of uncommitted data.
pub(crate) const SCRATCH: &str = "scratch";
/// Directory entries per answer.
pub(super) const PAGE: usize = 4096;

pub(crate) fn pod_dir(dir: &Path, uid: &str) -> PathBuf {
    dir.join(MOUNTS).join(uid)
}

pub(crate) fn pod_key(pod: &PodRef) -> Key {
    Key::of::<Pod>(&pod.namespace, &pod.name)
}

/// From the daemon to the mount process. Every answer is a `Result<_, Error>`.
#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    Mount {
        pod: PodRef,
        volume: String,
        /// How often files that stay open are committed.
        commit_every: Duration,
    },
    /// Commits all that the pod has written, and fails if any commit of its mounts has failed. A failed read of a
    /// served volume is `Error::Invalid`, whose text is the whole message.
    Drain {
        uid: String,
    },
    Unmount {
        uid: String,
    },
    /// Answered with the uids of the pods whose mounts are broken, and why.
    Broken,
    MountServed {
        pod: PodRef,
        volume: String,
        /// A read that fails then fails the pod, and nothing more is committed to its shared volumes.
        is_task: bool,
    },
    /// Answered with those of the pieces that belong to an open file.
    OpenPieces(HashSet<Hash>),
}

/// From a mount to the daemon. Every call may be repeated, and is answered with a `Result<_, Error>`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Call {
    pub pod: Key,
    pub volume: String,
    pub query: Query,
}

/// An inode and the number of its names.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Described {
    pub inode: Inode,
    pub links: u32,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Reserved {
    pub directory: Inode,
    pub is_leased: bool,
}

/// The volume's bytes, and the cluster's files.
#[derive(Serialize, Deserialize)]
pub(super) struct Space {
    pub capacity: u64,
    pub(crate) free_bytes: u64,
    pub files: u64,
    pub(crate) max_files: u64,
}

/// How current an answer must be.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Source {
    /// It has all that this mount has committed or seen. What it lacks is asked of the leader.
    Replica,
    /// The replica alone, for a leased directory.
    Lease,
    Leader,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Location {
    Found(Located),
    /// The pod waits for one of these nodes, which are off. Ask again.
    Awaited(Vec<String>),
}

/// What a pod's owner should know.
#[derive(Serialize, Deserialize)]
pub(super) enum Notice {
    /// A file was truncated and rewritten while another pod changed it.
    Overwritten(Ino),
    /// The mount accepts no more changes, for this reason.
    Blocked(String),
    /// A read of this file waits for one of these nodes.
    Waiting(Ino, Vec<String>),
    /// A request to a served volume waits, for this reason.
    Unavailable(String),
    /// A read of a served volume has failed, and so will the task.
    ReadFailed(String),
    /// This is the index of a database that another pod has open.
    DatabaseInUse(Ino),
    /// Pages of a mapped file were written while another pod changed it.
    MappedTwice(Ino),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Query {
    /// Answered with [`Described`].
    Find(Ino, Name, Source),
    /// Answered with [`Described`].
    Describe(Ino, Source),
    /// Answered with a page of the entries after the name.
    List(Ino, Name),
    /// Answered with [`Space`].
    Space,
    /// Answered with the claim's `Durability`.
    Durability,
    /// Checks that the volume has room for so many more bytes and the disk for a piece. Answered with the free bytes.
    Room(u64),
    /// A range within a piece of this size. Answered with [`Location`].
    Locate(Hash, u32, Range<u32>),
    /// Stores the scratch file of this name as a piece of the file. Answered with its hash.
    StorePiece(Ino, String),
    /// Stores small pieces on the nodes of this file.
    StoreSmall(Ino, Vec<ByteBuf>),
    /// Reserves a name, and may ask for a lease whose ID is `ino`. Answered with [`Reserved`].
    Reserve {
        mount: u64,
        ino: Ino,
        parent: Ino,
        name: Name,
        lease: bool,
    },
    /// Answered with the `Outcome`.
    Batch {
        session: Session,
        operations: Vec<Operation>,
        new: Vec<Hash>,
    },
    /// Answered with a lock that prevents this one.
    Conflict(Ino, Lock),
    /// Answered once no lock prevents this one, or after a while.
    AwaitUnlock(Ino, Lock),
    Notify(Notice),
    /// One attempt of a request to a served volume. Answered with the source's `Answer`.
    Served(gaggle_base::served::Request),
}
