//! The JSON form of files in the `persistentvolumeclaims/files` subresource, shared by server and client.

use gaggle_sched::storage::{Error, Extent, Inode, Name};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, Read};

pub use gaggle_sched::storage::Kind;

const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// One line of a listing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// Relative to the listed path, which itself comes first with an empty one. See [`escape`].
    pub path: String,
    /// The file type.
    pub kind: Kind,
    /// In bytes.
    pub size: u64,
    /// The Unix permission bits.
    pub mode: u16,
    /// The modification time, in nanoseconds since 1970.
    pub mtime_ns: i64,
    /// The escaped target of a symbolic link.
    pub target: Option<String>,
    /// Consecutive parts of the content: size and BLAKE3 hash. A part without a hash is all zeros.
    pub parts: Vec<(u64, Option<String>)>,
}

/// An [`Entry`] with its owner and its copies.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Listed {
    /// The fields of a plain listing.
    #[serde(flatten)]
    pub entry: Entry,
    /// What a detailed listing adds.
    pub details: Details,
}

/// A file's owner, hard links and copies.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Details {
    /// The owner's user id.
    pub uid: u32,
    /// The owner's group id.
    pub gid: u32,
    /// The inode number of a file that has several names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub linked: Option<u64>,
    /// Set if a piece of the file has too few copies on reachable nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shortage: Option<Shortage>,
    /// The nodes that have a copy of every piece of the file.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub holders: BTreeSet<String>,
}

/// How far a file is short of copies on reachable nodes, and what would help.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortage {
    /// The copies of the piece that has the fewest.
    pub copies: usize,
    /// The copies that each piece should have.
    pub wanted: usize,
    /// Unreachable nodes that hold missing copies.
    pub switch_on: BTreeSet<String>,
    /// Whether uploading the file again would add a copy.
    pub upload_helps: bool,
}

/// A line in the list of a volume's snapshots, or of deleted volumes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Kept {
    /// Of the snapshot, or of the deleted claim.
    pub name: String,
    /// The volume handle.
    pub volume: String,
    /// When it was taken, or deleted.
    pub time_ns: i64,
    /// The volume's capacity, in bytes.
    pub capacity: u64,
    /// The total size of its files.
    pub bytes: u64,
    /// The number of its files.
    pub files: u64,
}

/// A line in the list of deleted volumes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Deleted {
    /// The deleted claim's name, and the volume's size.
    #[serde(flatten)]
    pub kept: Kept,
    /// `None` for a shared volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local: Option<LocalVolume>,
}

/// What a claim must ask for to get a deleted local volume back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LocalVolume {
    /// The name of the StorageClass.
    pub class: String,
    /// As in the claim's `spec.accessModes`.
    pub access_modes: Vec<String>,
}

/// Percent-encodes a path, since file names need not be UTF-8.
pub fn escape(path: &[u8]) -> String {
    percent_encode(path, ESCAPED).to_string()
}

/// The inverse of [`escape`].
pub fn unescape(path: &str) -> Vec<u8> {
    percent_decode_str(path).collect()
}

/// The names in an escaped path.
pub fn parse_path(path: &str) -> Result<Vec<Name>, Error> {
    let bytes = unescape(path);
    let names = bytes.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b"."));
    let check = |name: &[u8]| match name {
        b".." => Err(Error::Invalid("a path in a volume cannot contain \"..\": start from its root".into())),
        _ => Ok(Name::from(name)),
    };
    names.map(check).collect()
}

impl Entry {
    /// Describes `inode`, found at `path` below the listed directory.
    pub fn of(path: &[Name], inode: &Inode) -> Self {
        let hash = |extent: &Extent| match extent {
            Extent::Inline(bytes) => Some(blake3::hash(bytes).to_string()),
            Extent::Piece(hash, _) => Some(hash.to_string()),
            Extent::Zeros(_) => None,
        };
        Self {
            path: path.iter().map(|name| escape(name)).collect::<Vec<_>>().join("/"),
            kind: inode.kind,
            size: inode.size(),
            mode: inode.mode,
            mtime_ns: inode.mtime_ns,
            target: inode.link_target().map(escape),
            parts: inode.extents.iter().map(|extent| (extent.size(), hash(extent))).collect(),
        }
    }

    /// Whether a local file has the same content.
    pub fn matches(&self, mut file: std::fs::File) -> io::Result<bool> {
        if self.kind != Kind::File || file.metadata()?.len() != self.size {
            return Ok(false);
        }
        for (size, expected) in &self.parts {
            let hash = |bytes: &mut dyn Read| {
                blake3::Hasher::new()
                    .update_reader(bytes.take(*size))
                    .map(|hasher| hasher.finalize().to_string())
            };
            if hash(&mut file)? != expected.clone().map_or_else(|| hash(&mut io::repeat(0)), Ok)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
