//! Whole files as byte streams, for users of a volume that have no mount.

use crate::Storage;
use crate::blobs::{PATIENCE, Payload, Room, seed_of, small_pieces};
use crate::disk::{CHUNK_BYTES, Received, Reserve, unless_silent};
use crate::packs::{SMALL_BYTES, hash_of};
use crate::reclaim::Hold;
use crate::storage::{blocking, new_ino};
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::pods::ByteStream;
use gaggle_sched::storage::{
    Error, Extent, FileOp, Hash, INLINE_BYTES, Inode, MAX_EXTENTS, Name, NodeId, PIECE_BYTES, joinable_tail,
    pieces_of,
};
use std::fs::File;
use std::io::{self, Cursor, Seek, SeekFrom};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::{ReaderStream, StreamReader};
use tokio_util::task::AbortOnDropHandle;

/// Pieces of one file that are in transit at once.
pub(crate) const PIPELINE: usize = 3;

/// Who gets the copies of new content.
#[derive(Clone, Copy)]
pub(crate) enum Destination {
    /// This node and another, which costs the network the least.
    Here,
    /// Any two nodes.
    Anywhere,
    /// The nodes that hold this piece.
    Beside(Hash),
}

/// One extent of an upload.
#[derive(Clone, Copy)]
pub(crate) enum Part {
    /// The next bytes of the stream, up to this many.
    Bytes(u32),
    /// Zeros, which the stream leaves out.
    Zeros(u32),
}

/// What has been read for one extent.
enum Chunk {
    Small(Vec<u8>),
    Large(Received),
}

pub(crate) fn reader(bytes: ByteStream) -> impl AsyncRead + Send + Unpin {
    StreamReader::new(bytes.map_ok(Cursor::new))
}

impl Storage {
    /// Creates or replaces a file, whole or not at all. `inode` gives its attributes.
    pub(crate) async fn write_file(
        self: &Arc<Self>,
        volume: &str,
        path: Vec<Name>,
        inode: Inode,
        content: impl AsyncRead + Send + Unpin,
    ) -> Result<(), Error> {
        let (extents, _hold) = self.store_content(volume, content, Destination::Here, &[]).await?;
        self.commit_new(volume, FileOp::Install { path, inode: Inode { extents, ..inode } }).await
    }

    /// Commits an operation whose whole content comes from [`Storage::store_content`].
    pub(crate) async fn commit_new(&self, volume: &str, op: FileOp) -> Result<(), Error> {
        let new: Vec<_> = pieces_of(op.extents()).map(|(hash, _)| hash).collect();
        self.commit(volume, None, op, &new).await
    }

    /// Cuts the content into `parts`, and the rest into pieces of the largest size. The hold must last until they are committed.
    pub(crate) async fn store_content(
        self: &Arc<Self>,
        volume: &str,
        mut content: impl AsyncRead + Send + Unpin,
        destination: Destination,
        parts: &[Part],
    ) -> Result<(Vec<Extent>, Hold), Error> {
        let mut hold = self.holds.hold([]);
        let mut extents = Vec::new();
        let mut storing = stream::FuturesUnordered::new();
        let mut order: Option<Arc<[NodeId]>> = None;
        let mut renewed = Instant::now();
        for part in parts.iter().copied().chain(std::iter::repeat(Part::Bytes(PIECE_BYTES))) {
            let limit = match part {
                Part::Bytes(limit) => limit,
                Part::Zeros(size) => {
                    extents.push(Extent::Zeros(size));
                    continue;
                }
            };
            let (hash, size, chunk) = match self.read_chunk(&mut content, limit).await? {
                Chunk::Small(bytes) if bytes.is_empty() => break,
                Chunk::Small(bytes) if bytes.len() <= INLINE_BYTES => {
                    extents.push(Extent::Inline(bytes.into()));
                    continue;
                }
                Chunk::Small(bytes) => (hash_of(&bytes), bytes.len() as u32, Chunk::Small(bytes)),
                Chunk::Large(piece) => (piece.hash, piece.size, Chunk::Large(piece)),
            };
            if extents.len() >= MAX_EXTENTS {
                return Err(Error::TooLarge);
            }
            extents.push(Extent::Piece(hash, size));
            hold.add(hash);
            let order = match &order {
                Some(order) => order.clone(),
                None => order.insert(self.order_for(destination, hash).await.into()).clone(),
            };
            storing.push(AbortOnDropHandle::new(tokio::spawn(self.clone().store_chunk(
                chunk,
                order,
                self.reserve_for(volume),
            ))));
            if storing.len() > PIPELINE {
                storing.try_next().await.map_err(io::Error::other)?.transpose()?;
            }
            if renewed.elapsed() > self.config.grace / 8 {
                renewed = Instant::now();
                self.renew_copies(pieces_of(&extents).map(|(hash, _)| hash).collect()).await;
            }
        }
        while storing.try_next().await.map_err(io::Error::other)?.transpose()?.is_some() {}
        Ok((extents, hold))
    }

    async fn read_chunk(&self, content: impl AsyncRead + Unpin, limit: u32) -> Result<Chunk, Error> {
        let mut content = content.take(limit.into());
        let mut head = Vec::new();
        unless_silent((&mut content).take(SMALL_BYTES as u64 + 1).read_to_end(&mut head)).await?;
        Ok(match head.len() <= SMALL_BYTES {
            true => Chunk::Small(head),
            false => Chunk::Large(self.disk.receive(Cursor::new(head).chain(content), limit).await?),
        })
    }

    /// Nodes that have the first piece are preferred, as they probably have the others too.
    async fn order_for(&self, destination: Destination, first: Hash) -> Vec<NodeId> {
        let holders = |hash| self.read(|records| records.holders(hash)).unwrap_or_default();
        let mut preferred = holders(if let Destination::Beside(hash) = destination { hash } else { first });
        preferred.extend(matches!(destination, Destination::Here).then_some(self.config.id));
        self.order_nodes(seed_of(new_ino()), &preferred).await
    }

    async fn store_chunk(
        self: Arc<Self>,
        chunk: Chunk,
        order: Arc<[NodeId]>,
        reserve: Reserve,
    ) -> Result<(), Error> {
        let piece = match chunk {
            Chunk::Small(bytes) => {
                return self
                    .store(&Payload::Small(small_pieces(vec![bytes.into()])), &order, Room::Check(reserve))
                    .await
                    .map(drop);
            }
            Chunk::Large(piece) => piece,
        };
        let payload = Payload::Piece(piece.hash, &piece.path);
        // Pods can write only while their own node has room, so the last of a disk is used last.
        let holders = match self.store(&payload, &order, Room::Check(Reserve::OwnerAndOthers)).await {
            Err(Error::NoSpace(_)) if reserve != Reserve::OwnerAndOthers => {
                self.store(&payload, &order, Room::Check(reserve)).await
            }
            stored => stored,
        };
        if !holders?.contains(&self.config.id) {
            // A pod on this node may read it soon. It is stored already, so a failure loses nothing.
            let _ = self
                .disk
                .run(move |disk| disk.check_room(Reserve::OwnerAndOthers).and_then(|()| disk.cache(piece)))
                .await;
        }
        Ok(())
    }

    pub(crate) fn read_extents(self: &Arc<Self>, extents: Vec<Extent>) -> ByteStream {
        self.read_range(extents, 0..u64::MAX)
    }

    /// Streams a range of the file that has these extents.
    pub fn read_range(self: &Arc<Self>, extents: Vec<Extent>, range: Range<u64>) -> ByteStream {
        let mut end = 0;
        let parts = extents.into_iter().filter_map(move |extent| {
            let start = end;
            end += extent.size();
            let within = range.start.clamp(start, end) - start..range.end.clamp(start, end) - start;
            (!within.is_empty()).then_some((extent, within))
        });
        let storage = self.clone();
        let open = move |(extent, within)| {
            AbortOnDropHandle::new(tokio::spawn(storage.clone().open_extent(extent, within)))
        };
        let opened = stream::iter(parts).map(open).buffered(PIPELINE);
        opened.map(|opened| opened?.map_err(io::Error::other)).try_flatten().boxed()
    }

    async fn open_extent(self: Arc<Self>, extent: Extent, within: Range<u64>) -> Result<ByteStream, Error> {
        let length = within.end - within.start;
        let bytes: Box<dyn AsyncRead + Send + Unpin> = match extent {
            Extent::Inline(bytes) => Box::new(Cursor::new(bytes[within.start as usize..].to_vec())),
            Extent::Zeros(_) => Box::new(tokio::io::repeat(0)),
            Extent::Piece(hash, size) => loop {
                let path = self
                    .fetch_range(hash, size, within.start as u32..within.end as u32, || PATIENCE)
                    .await?
                    .path;
                let file = blocking(move || {
                    let mut file = File::open(path)?;
                    file.seek(SeekFrom::Start(within.start)).map(|_| file)
                });
                match file.await {
                    // It has been evicted, or completed by another reader.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    file => break Box::new(tokio::fs::File::from_std(file?)),
                }
            },
        };
        let capacity = CHUNK_BYTES.min(length as usize + 1);
        Ok(ReaderStream::with_capacity(bytes.take(length), capacity).map_ok(Vec::from).boxed())
    }

    /// Joins the small extents that appends have left at the end of a file, if there are many.
    pub(crate) async fn join_tail(self: &Arc<Self>, volume: &str, inode: &Inode) -> Result<(), Error> {
        let Some(index) = joinable_tail(&inode.extents) else { return Ok(()) };
        let old = inode.extents[index..].to_vec();
        let first = pieces_of(&inode.extents).next();
        let destination = first.map_or(Destination::Here, |(hash, _)| Destination::Beside(hash));
        let (extents, _hold) =
            self.store_content(volume, reader(self.read_extents(old.clone())), destination, &[]).await?;
        self.commit_new(volume, FileOp::Join { ino: inode.ino, index, old, extents }).await
    }
}
