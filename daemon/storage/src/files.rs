//! Whole files as byte streams, for users of a volume that have no mount.

use crate::Storage;
use crate::disk::{CHUNK_BYTES, Disk, unless_silent};
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::pods::ByteStream;
use gaggle_sched::storage::{
    Error, Extent, FileOp, INLINE_BYTES, Inode, MAX_EXTENTS, Name, PIECE_BYTES, joinable_tail, pieces_of,
};
use std::io::{self, Cursor};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::{ReaderStream, StreamReader};
use tokio_util::task::AbortOnDropHandle;

/// Pieces of one file that are in transit at once.
pub const PIPELINE: usize = 3;

pub fn reader(bytes: ByteStream) -> impl AsyncRead + Send + Unpin {
    StreamReader::new(bytes.map_ok(Cursor::new))
}

impl Storage {
    /// Creates or replaces a file, whole or not at all. `inode` gives its attributes.
    pub async fn write_file(
        self: &Arc<Self>,
        volume: &str,
        path: Vec<Name>,
        inode: Inode,
        content: impl AsyncRead + Send + Unpin,
    ) -> Result<(), Error> {
        let extents = self.store_content(content).await?;
        self.commit_new(volume, FileOp::Install { path, inode: Inode { extents, ..inode } }).await
    }

    /// Commits an operation whose whole content comes from [`Storage::store_content`].
    pub(crate) async fn commit_new(&self, volume: &str, op: FileOp) -> Result<(), Error> {
        let new: Vec<_> = pieces_of(op.extents()).map(|(hash, _)| hash).collect();
        self.commit(volume, None, op, &new).await
    }

    pub(crate) async fn store_content(
        self: &Arc<Self>,
        mut content: impl AsyncRead + Send + Unpin,
    ) -> Result<Vec<Extent>, Error> {
        let (mut extents, mut storing) = (Vec::new(), stream::FuturesUnordered::new());
        loop {
            let mut head = Vec::new();
            unless_silent((&mut content).take(INLINE_BYTES as u64 + 1).read_to_end(&mut head)).await?;
            if head.len() <= INLINE_BYTES {
                extents.extend((!head.is_empty()).then(|| Extent::Inline(head.into())));
                break;
            }
            if extents.len() == MAX_EXTENTS {
                return Err(Error::TooLarge);
            }
            self.disk.run(Disk::check_room).await?;
            let piece = self.disk.receive(Cursor::new(head).chain(&mut content), PIECE_BYTES).await?;
            let (storage, size) = (self.clone(), piece.size);
            extents.push(Extent::Piece(piece.hash, size));
            self.disk.protect(pieces_of(&extents).map(|(hash, _)| hash));
            let stored = tokio::spawn(async move { storage.store_piece(&piece.path, piece.hash).await });
            storing.push(AbortOnDropHandle::new(stored));
            if size < PIECE_BYTES {
                break;
            }
            if storing.len() == PIPELINE {
                storing.try_next().await.map_err(io::Error::other)?.transpose()?;
            }
        }
        while storing.try_next().await.map_err(io::Error::other)?.transpose()?.is_some() {}
        Ok(extents)
    }

    pub fn read_extents(self: &Arc<Self>, extents: Vec<Extent>) -> ByteStream {
        let storage = self.clone();
        let open = move |extent| AbortOnDropHandle::new(tokio::spawn(storage.clone().open_extent(extent)));
        let opened = stream::iter(extents).map(open).buffered(PIPELINE);
        opened.map(|opened| opened?.map_err(io::Error::other)).try_flatten().boxed()
    }

    async fn open_extent(self: Arc<Self>, extent: Extent) -> Result<ByteStream, Error> {
        let capacity = CHUNK_BYTES.min(extent.size() as usize + 1);
        let bytes: Box<dyn AsyncRead + Send + Unpin> = match extent {
            Extent::Inline(bytes) => Box::new(Cursor::new(bytes)),
            Extent::Zeros(size) => Box::new(tokio::io::repeat(0).take(size.into())),
            Extent::Piece(hash, _) => Box::new(tokio::fs::File::open(self.fetch_piece(hash).await?).await?),
        };
        Ok(ReaderStream::with_capacity(bytes, capacity).map_ok(Vec::from).boxed())
    }

    /// Joins the small extents that appends have left at the end of a file, if there are many.
    pub(crate) async fn join_tail(self: &Arc<Self>, volume: &str, inode: &Inode) -> Result<(), Error> {
        let Some(index) = joinable_tail(&inode.extents) else { return Ok(()) };
        let old = inode.extents[index..].to_vec();
        let extents = self.store_content(reader(self.read_extents(old.clone()))).await?;
        self.commit_new(volume, FileOp::Join { ino: inode.ino, index, old, extents }).await
    }
}
