//! The protocol of served volumes, between a node and the source: the client that has the files.
//!
//! The source opens WebSockets to one node. On each, the node sends a [`Request`] and waits for its [`Answer`]. Both are
//! binary messages in MessagePack.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::io;

/// The WebSocket subprotocol.
pub const PROTOCOL: &str = "v1.source.gaggle.dev";
/// The annotation of a served claim that names the source for people, as `HOST:DIRECTORY`.
pub const SOURCE: &str = "gaggle.dev/source";
/// The `reason` of the Status for a request to a claim's `files` that a served volume does not take.
pub const IS_SERVED: &str = "ServedVolume";
/// The most bytes of one read. It does not cross a multiple of this offset.
pub const CHUNK_BYTES: u64 = 1 << 20;
/// The most entries in one answer.
pub const PAGE: usize = 1000;

/// Identifies a file's content. All reads of one version give the same bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Version(pub [u8; 16]);

/// Describes a file or a directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    /// A directory has neither a size nor a version.
    pub is_directory: bool,
    /// Whether pods may run the file as a program.
    pub is_executable: bool,
    /// In bytes.
    pub size: u64,
    /// The modification time, in nanoseconds since 1970.
    pub mtime_ns: i64,
    /// Reads must name it, and fail once the file has changed.
    pub version: Version,
    /// Its path has these attributes for as long as the volume exists. Release 0.4.0 never says so.
    #[serde(default)]
    pub is_fixed: bool,
}

impl Attributes {
    /// Those of a directory without a time.
    pub fn directory() -> Self {
        Self { is_directory: true, ..Self::default() }
    }

    /// The permission bits that pods see.
    pub fn mode(&self) -> u16 {
        if self.is_directory || self.is_executable { 0o555 } else { 0o444 }
    }
}

/// Where a mount on the source's own machine takes an open file: an abstract Unix datagram socket.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Mailbox {
    /// Part of the socket's name, which all users of the machine can see.
    pub id: [u8; 16],
    /// The datagram's content, which proves that the source has sent it.
    pub secret: [u8; 16],
}

impl Mailbox {
    /// The socket's name.
    pub fn name(&self) -> String {
        format!("gaggle-served-{:032x}", u128::from_be_bytes(self.id))
    }
}

impl std::fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name())
    }
}

/// Paths are relative to the volume's root, which has the empty path.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant's comment explains its fields")]
pub enum Request {
    /// Answered with [`Reply::Attributes`].
    Stat { path: ByteBuf },
    /// Answered with [`Reply::Entries`]: those after the name, sorted. Fewer than [`PAGE`] are the last.
    List { path: ByteBuf, after: ByteBuf },
    /// Answered with [`Reply::Bytes`] of exactly this length.
    Read { path: ByteBuf, version: Version, offset: u64, length: u32 },
    /// Asks for a read-only descriptor of the file. Answered with [`Reply::Sent`].
    Send { path: ByteBuf, version: Version, to: Mailbox },
}

/// What a request asked for.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Those of the requested path.
    Attributes(Attributes),
    /// One page of a directory: names with their attributes.
    Entries(Vec<(ByteBuf, Attributes)>),
    /// The requested range of a file.
    Bytes(ByteBuf),
    /// Whether the descriptor is in the mailbox.
    Sent(bool),
}

/// Why a request has no reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum Failure {
    #[error("no such file or directory")]
    NotFound,
    #[error("it is not served: the source cannot read it, or it is not a regular file or directory")]
    Denied,
    /// The version that was asked for no longer exists.
    #[error("it changed while it was read")]
    Changed,
    /// A later attempt may succeed. Pods wait.
    #[error("{0}")]
    Unavailable(String),
}

/// The source's message.
pub type Answer = Result<Reply, Failure>;

/// The answer to a request for the claim's `source` that is no WebSocket.
#[derive(Debug, Serialize, Deserialize)]
pub struct SourceStatus {
    /// Whether a source is connected to a node that this one can reach.
    pub connected: bool,
}

/// The bytes of a message.
pub fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    rmp_serde::to_vec_named(message).map_err(io::Error::other)
}

/// The message in these bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    rmp_serde::from_slice(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// The path of a directory's entry.
pub fn child(directory: &[u8], name: &[u8]) -> ByteBuf {
    ByteBuf::from(if directory.is_empty() { name.to_vec() } else { [directory, name].join(&b'/') })
}
