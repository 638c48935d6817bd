//! The stored form of volume metadata.
//!
//! A record's value is one string: the format version `1`, then positional MessagePack in base64.
//! Changing a field here is a format change.

use super::PIECE_BYTES;
use crate::state::{Key, Resource, Stored, record_value};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fmt;

/// (volume, inode number) to [`Inode`].
pub(super) const INODES: Resource = Resource::fixed("_inodes.storage.gaggle.dev");
/// (volume, parent, name) to inode number and [`Kind`].
pub(super) const ENTRIES: Resource = Resource::fixed("_entries.storage.gaggle.dev");
/// (volume, shard) to [`Usage`].
pub(super) const USAGE: Resource = Resource::fixed("_usage.storage.gaggle.dev");
/// Hash to the nodes that hold the piece.
pub(super) const PIECES: Resource = Resource::fixed("_pieces.storage.gaggle.dev");
/// (pod uid, mount) to the number of the mount's last operation.
pub(super) const SESSIONS: Resource = Resource::fixed("_sessions.storage.gaggle.dev");
/// Writer to its newest [`Version`].
pub(super) const CLOCKS: Resource = Resource::fixed("_clocks.storage.gaggle.dev");
/// (volume, inode number) to the inode's number of names, if that is more than one.
pub(super) const LINKS: Resource = Resource::fixed("_links.storage.gaggle.dev");
/// (volume, inode number) to the locks on the file.
pub(super) const LOCKS: Resource = Resource::fixed("_locks.storage.gaggle.dev");
/// (volume, name) to a [`super::VolumeSnapshot`].
pub(super) const SNAPSHOTS: Resource = Resource::fixed("_snapshots.storage.gaggle.dev");
/// Volume to a [`super::DeletedVolume`].
pub(super) const DELETED: Resource = Resource::fixed("_deleted.storage.gaggle.dev");

/// More small extents than this at the end of a file are joined.
const MAX_SMALL_EXTENTS: usize = 64;

pub(super) const SET_GROUP_ID: u16 = 0o2000;

/// An inode number, unique within a volume.
pub type Ino = u64;
/// The inode number of every volume's root directory.
pub const ROOT: Ino = 1;
/// A file name. It need not be UTF-8.
pub type Name = ByteBuf;

/// The BLAKE3 hash of a piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Hash(#[serde(with = "serde_bytes")] pub [u8; 32]);

impl Hash {
    /// Parses exactly 64 hexadecimal digits, as `Display` writes them.
    pub fn from_hex(text: &str) -> Option<Self> {
        let mut bytes = [0; 32];
        for (index, byte) in bytes.iter_mut().enumerate() {
            *byte = u8::from_str_radix(text.get(2 * index..2 * index + 2)?, 16).ok()?;
        }
        (text.len() == 64).then_some(Self(bytes))
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A short form of a node's peer id. A node that lost its disk returns under a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl NodeId {
    /// The first 64 bits of the peer ID's SHA-256.
    pub fn of(peer: &str) -> Self {
        Self(digest(peer.as_bytes()))
    }
}

pub(super) fn digest(bytes: &[u8]) -> u64 {
    Sha256::digest(bytes).iter().take(8).fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// A part of a file's content, at most [`PIECE_BYTES`] long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extent {
    /// Bytes that are stored in the inode itself.
    Inline(ByteBuf),
    /// A piece in the blob store, and its length in bytes.
    Piece(Hash, u32),
    /// A hole of this many bytes.
    Zeros(u32),
}

impl Extent {
    /// The number of bytes of the file that it covers.
    pub fn size(&self) -> u64 {
        match self {
            Self::Inline(bytes) => bytes.len() as u64,
            Self::Piece(_, size) | Self::Zeros(size) => u64::from(*size),
        }
    }
}

/// The hashes and sizes of the pieces among these extents.
pub fn pieces_of(extents: &[Extent]) -> impl Iterator<Item = (Hash, u32)> {
    extents.iter().filter_map(|extent| match extent {
        Extent::Piece(hash, size) => Some((*hash, *size)),
        Extent::Inline(_) | Extent::Zeros(_) => None,
    })
}

/// Identifies a list of extents.
pub fn fingerprint(extents: &[Extent]) -> u64 {
    digest(&rmp_serde::to_vec(extents).expect("records are plain data"))
}

/// The index from which a file's extents should be joined into one piece, if appends have left too many small ones.
/// An extent larger than all later ones together is left out, so that no byte is rewritten at every join.
pub fn joinable_tail(extents: &[Extent]) -> Option<usize> {
    let (mut count, mut bytes, mut small) = (0, 0, None);
    for extent in extents.iter().rev() {
        if bytes + extent.size() > u64::from(PIECE_BYTES) {
            break;
        }
        if count >= MAX_SMALL_EXTENTS / 2 && extent.size() > bytes {
            small.get_or_insert(count);
        }
        (count, bytes) = (count + 1, bytes + extent.size());
    }
    (count > MAX_SMALL_EXTENTS).then(|| extents.len() - small.unwrap_or(count))
}

/// The type of an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "POSIX file types")]
pub enum Kind {
    File,
    Directory,
    /// Its target is one inline extent.
    Symlink,
    Fifo,
    Socket,
}

/// One operation: the Raft group and epoch that committed it, and its number there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// A digest of the group ID and epoch.
    pub writer: u64,
    /// Counts that writer's operations from 1.
    pub number: u64,
}

/// A version vector: the operations that a replica contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock(pub(super) BTreeMap<u64, u64>);

impl Clock {
    pub(crate) fn contains(&self, version: Version) -> bool {
        self.0.get(&version.writer).copied().unwrap_or(0) >= version.number
    }

    /// Whether this replica contains every operation that `other` does.
    pub fn contains_all(&self, other: &Self) -> bool {
        other.versions().all(|version| self.contains(version))
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = Version> {
        self.0.iter().map(|(&writer, &number)| Version { writer, number })
    }
}

/// The metadata and content list of a file, directory or other node of a tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inode {
    /// Its own number, which a rename does not change.
    pub ino: Ino,
    /// For a file with hard links, the directory in which it was created or to which it was last moved.
    pub parent: Ino,
    /// The file type.
    pub kind: Kind,
    /// The permission bits, including set-user-ID, set-group-ID and sticky.
    pub mode: u16,
    /// The owner's numeric user ID.
    pub uid: u32,
    /// The numeric group ID.
    pub gid: u32,
    /// The modification time, in nanoseconds since 1970.
    pub mtime_ns: i64,
    /// The last change of a file, or the creation or last move of a directory.
    pub version: Version,
    /// The content, in order and without gaps.
    pub extents: Vec<Extent>,
}

impl Inode {
    /// An empty inode owned by root. It gets its parent and version when it is linked into a directory.
    pub fn new(ino: Ino, kind: Kind, mode: u16, mtime_ns: i64) -> Self {
        let (version, extents) = (Version::default(), Vec::new());
        Self { ino, parent: ROOT, kind, mode, uid: 0, gid: 0, mtime_ns, version, extents }
    }

    /// The length of the content in bytes, including holes.
    pub fn size(&self) -> u64 {
        self.extents.iter().map(Extent::size).sum()
    }

    /// Whether its kind is [`Kind::Directory`].
    pub fn is_directory(&self) -> bool {
        self.kind == Kind::Directory
    }

    /// Applies the set-group-ID bit of the directory in which this inode is created.
    pub fn inherit(&mut self, directory: &Self) {
        if directory.mode & SET_GROUP_ID != 0 {
            self.gid = directory.gid;
            self.mode |= if self.is_directory() { SET_GROUP_ID } else { 0 };
        }
    }

    /// The target of a symbolic link; `None` for other kinds.
    pub fn link_target(&self) -> Option<&[u8]> {
        match (self.kind, self.extents.first()) {
            (Kind::Symlink, Some(Extent::Inline(target))) => Some(target),
            _ => None,
        }
    }
}

/// The space that a volume takes. One shard alone may be negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The sum of the files' sizes.
    pub bytes: i64,
    /// The number of files, including directories.
    pub files: i64,
}

pub(super) fn encode(record: &impl Serialize) -> Value {
    record_value(&rmp_serde::to_vec(record).expect("records are plain data"))
}

pub(super) fn decode<T: DeserializeOwned>(record: &Stored) -> Option<T> {
    rmp_serde::from_slice(&record.payload()?).ok()
}

/// The key namespace of a volume's records. No Kubernetes namespace has this name, so none takes them along when it
/// is deleted.
pub(super) fn scope(volume: &str) -> String {
    format!("@{volume}")
}

/// The key of a record of a tree. A tree is named `HANDLE`, or `HANDLE@ID` for a snapshot.
///
/// A snapshot's records share the namespace of their volume, with `ID:` before their names. Release 0.2.0 never looks
/// them up, but sees their pieces as used.
pub(super) fn tree_key(resource: Resource, tree: &str, name: fmt::Arguments) -> Key {
    match tree.split_once('@') {
        Some((volume, snapshot)) => Key::new(resource, scope(volume), format!("{snapshot}:{name}")),
        None => Key::new(resource, scope(tree), name.to_string()),
    }
}

/// The ID of the snapshot to which the record with this key name belongs.
pub(super) fn snapshot_of(name: &str) -> Option<&str> {
    Some(name.split('/').next()?.split_once(':')?.0)
}

pub(super) fn inode_key(volume: &str, ino: Ino) -> Key {
    tree_key(INODES, volume, format_args!("{ino:x}"))
}

pub(super) fn links_key(volume: &str, ino: Ino) -> Key {
    tree_key(LINKS, volume, format_args!("{ino:x}"))
}

/// Each byte of the name becomes one character, which keeps any name and the order of names.
pub(super) fn entry_key(volume: &str, parent: Ino, name: &[u8]) -> Key {
    let name: String = name.iter().copied().map(char::from).collect();
    tree_key(ENTRIES, volume, format_args!("{parent:x}/{name}"))
}

pub(super) fn piece_key(hash: Hash) -> Key {
    Key::new(PIECES, "", hash.to_string())
}

pub(super) fn clock_key(writer: u64) -> Key {
    Key::new(CLOCKS, "", format!("{writer:x}"))
}
