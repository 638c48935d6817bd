//! The bytes of an open file: stored extents, and copies of those that are being changed.

use super::ahead::ReadAhead;
use super::client::Client;
use super::in_use::Version;
use super::layout;
use super::protocol::{Location, Notice, Query};
use crate::files::PIPELINE;
use crate::packs::{SMALL_BYTES, hash_of};
use crate::partial::Located;
use crate::ranges::Ranges;
use gaggle_sched::storage::{Error, Extent, Hash, INLINE_BYTES, Ino, PIECE_BYTES};
use rustix::io::{ReadWriteFlags, preadv2};
use serde_bytes::ByteBuf;
use std::collections::{HashMap, HashSet, VecDeque};
use std::fs::File;
use std::io::{self, IoSliceMut, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::{NamedTempFile, TempPath};
use tokio::task::{JoinHandle, block_in_place};

const PIECE: u64 = PIECE_BYTES as u64;
/// Segments of one file that are changed in memory at a time.
const MAX_IN_MEMORY: usize = 16;
/// The bytes that one file adds to a pack.
const MAX_PACKED_BYTES: usize = 1 << 20;
/// Pieces that one read has fetched in the background.
const MAX_READ_AHEAD: usize = 16;
/// A join is given up if its pieces cannot be read within this time.
const JOIN_WITHIN: Duration = Duration::from_secs(5);
/// Events expire, so that of a waiting read is repeated.
const REPORT_WAIT_EVERY: Duration = Duration::from_secs(600);

enum Data {
    Stored(Extent),
    /// All bytes of a small segment.
    Memory(Vec<u8>),
    /// The file may be shorter than its segment; the rest is zeros. It is not held open, as there may be thousands.
    Scratch {
        path: TempPath,
        written: u64,
    },
    Storing(JoinHandle<Result<Extent, Error>>),
    Lost(Error),
}

struct Segment {
    start: u64,
    size: u64,
    data: Data,
}

impl Segment {
    fn range(&self) -> Range<u64> {
        self.start..self.start + self.size
    }

    fn is_changed(&self) -> bool {
        matches!(self.data, Data::Memory(_) | Data::Scratch { .. })
    }
}

pub(super) struct Content {
    client: Arc<Client>,
    ino: Ino,
    segments: Vec<Segment>,
    /// The segments put in memory since the last commit.
    in_memory: usize,
    /// The segments that are being stored, oldest first.
    storing: VecDeque<usize>,
    /// Pieces stored since the last commit.
    pub new: HashSet<Hash>,
    /// Local copies of the pieces read so far.
    located: HashMap<Hash, Located>,
    ahead: ReadAhead,
    version: Version,
}

impl Content {
    pub(super) fn new(client: Arc<Client>, ino: Ino, extents: Vec<Extent>) -> Self {
        let mut content = Self {
            version: client.in_use.add_version(),
            client,
            ino,
            segments: Vec::new(),
            in_memory: 0,
            storing: VecDeque::new(),
            new: HashSet::new(),
            located: HashMap::new(),
            ahead: ReadAhead::default(),
        };
        extents.into_iter().for_each(|extent| content.push(extent));
        content.note_pieces();
        content
    }

    /// To be called after a commit. Until then, the daemon holds the new pieces.
    pub(crate) fn note_pieces(&self) {
        let piece = |segment: &Segment| match segment.data {
            Data::Stored(Extent::Piece(hash, _)) => Some(hash),
            _ => None,
        };
        self.version.set(self.segments.iter().filter_map(piece).collect());
    }

    fn push(&mut self, extent: Extent) {
        self.segments.push(Segment { start: self.size(), size: extent.size(), data: Data::Stored(extent) });
    }

    pub(super) fn size(&self) -> u64 {
        self.segments.last().map_or(0, |last| last.start + last.size)
    }

    /// Starts an empty segment, so that further growth leaves the earlier ones as they are.
    pub(crate) fn start_segment(&mut self) {
        self.push(Extent::Zeros(0));
    }

    fn index_of(&self, offset: u64) -> usize {
        self.segments.partition_point(|segment| segment.start + segment.size <= offset)
    }

    /// Whether a write at this offset inside the file needs a new scratch file.
    pub(crate) fn is_stored_at(&self, offset: u64) -> bool {
        self.segments.get(self.index_of(offset)).is_some_and(|segment| !segment.is_changed())
    }

    pub(super) async fn read(&mut self, mut offset: u64, size: u32) -> Result<Vec<u8>, Error> {
        let end = self.size().min(offset.saturating_add(size.into()));
        let mut out = vec![0; end.saturating_sub(offset) as usize];
        let mut rest = out.as_mut_slice();
        while offset < end {
            let index = self.index_of(offset);
            self.settle(index).await?;
            let within = offset - self.segments[index].start;
            let count = (self.segments[index].size - within).min(end - offset);
            let part;
            (part, rest) = rest.split_at_mut(count as usize);
            match &self.segments[index].data {
                &Data::Stored(Extent::Piece(hash, size)) => {
                    let range = within as u32..(within + count) as u32;
                    if read_at(&self.open_piece(hash, size, range).await?, part, within)? < part.len() {
                        self.located.remove(&hash);
                        return Err(Error::Io("a piece was truncated on the local disk".into()));
                    }
                }
                Data::Scratch { path, .. } => drop(read_at(&File::open(path)?, part, within)?),
                Data::Stored(Extent::Inline(bytes)) => {
                    part.copy_from_slice(&bytes[within as usize..][..count as usize])
                }
                Data::Memory(bytes) => part.copy_from_slice(&bytes[within as usize..][..count as usize]),
                Data::Stored(Extent::Zeros(_)) | Data::Storing(_) | Data::Lost(_) => {}
            }
            offset += count;
        }
        Ok(out)
    }

    /// Notes a program's read, and has the daemon fetch what it will probably read next.
    pub(crate) fn read_ahead(&mut self, read: Range<u64>) {
        let wanted = self.ahead.after(read);
        let segments = self.segments[self.index_of(wanted.start)..].iter();
        for segment in segments.take_while(|segment| segment.start < wanted.end).take(MAX_READ_AHEAD) {
            let within = |offset: u64| offset.saturating_sub(segment.start).min(segment.size) as u32;
            let range = within(wanted.start)..within(wanted.end);
            if let Data::Stored(Extent::Piece(hash, size)) = segment.data
                && !range.is_empty()
                && !self.located.get(&hash).is_some_and(|found| found.covers(&range))
            {
                let client = self.client.clone();
                tokio::spawn(async move { client.ask::<Location>(Query::Locate(hash, size, range)).await });
            }
        }
    }

    /// A file that has this range of a piece.
    async fn open_piece(&mut self, hash: Hash, size: u32, range: Range<u32>) -> Result<File, Error> {
        let mut reported: Option<Instant> = None;
        loop {
            let found = self.located.get(&hash).filter(|found| found.covers(&range));
            match found.map(|found| File::open(&found.path)) {
                // The cache has evicted it.
                Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => {}
                Some(opened) => return Ok(opened?),
                None => {}
            }
            match self.client.ask(Query::Locate(hash, size, range.clone())).await? {
                Location::Found(found) => _ = self.located.insert(hash, found),
                Location::Awaited(_) if reported.is_some_and(|at| at.elapsed() < REPORT_WAIT_EVERY) => {}
                Location::Awaited(nodes) => {
                    reported = Some(Instant::now());
                    self.client.notify(Notice::Waiting(self.ino, nodes));
                }
            }
        }
    }

    /// Returns the segments that this write has completed. They are unlikely to change again.
    pub(super) async fn write(&mut self, mut offset: u64, mut bytes: &[u8]) -> Result<Vec<usize>, Error> {
        self.grow(offset + bytes.len() as u64).await?;
        let mut completed = Vec::new();
        while !bytes.is_empty() {
            let index = self.index_of(offset);
            self.edit(index).await?;
            let segment = &mut self.segments[index];
            let within = offset - segment.start;
            let (part, rest) = bytes.split_at(bytes.len().min((segment.size - within) as usize));
            let count = part.len() as u64;
            match &mut segment.data {
                Data::Memory(held) => held[within as usize..][..part.len()].copy_from_slice(part),
                Data::Scratch { path, written } => {
                    block_in_place(|| File::options().write(true).open(path)?.write_all_at(part, within))?;
                    *written += count;
                    completed.extend((*written >= PIECE && within + count == PIECE).then_some(index));
                }
                _ => unreachable!("the segment has just been made editable"),
            }
            offset += count;
            bytes = rest;
        }
        Ok(completed)
    }

    pub(super) async fn resize(&mut self, size: u64) -> Result<(), Error> {
        self.segments.truncate(self.segments.partition_point(|segment| segment.start < size));
        if self.size() > size {
            let index = self.segments.len() - 1;
            self.set_size(index, size - self.segments[index].start).await?;
        }
        self.grow(size).await
    }

    /// Adds zeros up to `size`. A stored piece at the end stays as it is.
    async fn grow(&mut self, size: u64) -> Result<(), Error> {
        while self.size() < size {
            let can_grow = |last: &Segment| {
                last.size < PIECE
                    && (last.is_changed()
                        || matches!(last.data, Data::Stored(Extent::Inline(_) | Extent::Zeros(_))))
            };
            if !self.segments.last().is_some_and(can_grow) {
                self.start_segment();
            }
            let index = self.segments.len() - 1;
            self.set_size(index, PIECE.min(size - self.segments[index].start)).await?;
        }
        Ok(())
    }

    /// Truncates a segment or fills it with zeros.
    async fn set_size(&mut self, index: usize, size: u64) -> Result<(), Error> {
        if !matches!(self.segments[index].data, Data::Stored(Extent::Zeros(_))) {
            self.edit(index).await?;
        }
        let segment = &mut self.segments[index];
        match &mut segment.data {
            Data::Stored(Extent::Zeros(zeros)) => *zeros = size as u32,
            Data::Memory(bytes) if size <= SMALL_BYTES as u64 => bytes.resize(size as usize, 0),
            Data::Memory(bytes) => segment.data = scratch(&self.client, bytes)?,
            Data::Scratch { path, .. } if size < segment.size => {
                File::options().write(true).open(path)?.set_len(size)?
            }
            _ => {}
        }
        segment.size = size;
        Ok(())
    }

    /// Turns a segment into a copy of its stored content, in memory or in a scratch file.
    async fn edit(&mut self, index: usize) -> Result<(), Error> {
        self.settle(index).await?;
        let Segment { start, size, .. } = self.segments[index];
        self.segments[index].data = match self.segments[index].data {
            Data::Memory(_) | Data::Scratch { .. } => return Ok(()),
            _ if size <= SMALL_BYTES as u64 && self.in_memory < MAX_IN_MEMORY => {
                self.in_memory += 1;
                Data::Memory(self.read(start, size as u32).await?)
            }
            Data::Stored(Extent::Piece(hash, size)) => {
                let (mut file, path) = NamedTempFile::new_in(&self.client.scratch)?.into_parts();
                let mut piece = self.open_piece(hash, size, 0..size).await?;
                block_in_place(|| io::copy(&mut piece, &mut file))?;
                Data::Scratch { path, written: 0 }
            }
            Data::Stored(Extent::Inline(ref bytes)) => scratch(&self.client, bytes)?,
            _ => scratch(&self.client, &[])?,
        };
        Ok(())
    }

    /// Makes a segment start at this offset, which must not be beyond the end. Returns its index.
    async fn cut(&mut self, offset: u64) -> Result<usize, Error> {
        let index = self.index_of(offset);
        let Some(segment) = self.segments.get(index).filter(|segment| segment.start < offset) else {
            return Ok(index);
        };
        let Range { start, end } = segment.range();
        let size = end - offset;
        let data = match segment.data {
            Data::Stored(Extent::Zeros(_)) => Data::Stored(Extent::Zeros(size as u32)),
            _ => {
                let bytes = self.read(offset, size as u32).await?;
                scratch(&self.client, &bytes)?
            }
        };
        self.set_size(index, offset - start).await?;
        self.segments.insert(index + 1, Segment { start: offset, size, data });
        Ok(index + 1)
    }

    /// Whether these bytes are all zero, or beyond the end.
    pub(crate) async fn is_blank(&mut self, range: Range<u64>) -> Result<bool, Error> {
        for offset in range.clone().step_by(SMALL_BYTES) {
            let bytes = self.read(offset, (range.end - offset).min(SMALL_BYTES as u64) as u32).await?;
            if bytes != vec![0; bytes.len()] {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Overwrites a range with the same range of another version of the file. Its whole extents are shared, not copied.
    pub(crate) async fn copy_from(&mut self, other: &mut Self, range: Range<u64>) -> Result<(), Error> {
        self.grow(range.end).await?;
        let mut offset = range.start;
        while offset < range.end {
            let segment = &other.segments[other.index_of(offset)];
            let end = range.end.min(segment.range().end);
            match &segment.data {
                Data::Stored(extent) if segment.range() == (offset..end) => {
                    let shared =
                        Segment { start: offset, size: end - offset, data: Data::Stored(extent.clone()) };
                    let replaced = self.cut(offset).await?..self.cut(end).await?;
                    self.segments.splice(replaced, [shared]);
                }
                _ => drop(self.write(offset, &other.read(offset, (end - offset) as u32).await?).await?),
            }
            offset = end;
        }
        Ok(())
    }

    /// Splits and joins segments for a commit, `before` being the size at the last one; see [`layout`].
    pub(crate) async fn arrange(&mut self, written: &Ranges, before: u64) -> Result<(), Error> {
        let size = self.size();
        let changed = self.segments.iter().filter(|segment| segment.is_changed());
        let cuts: Vec<u64> =
            changed.flat_map(|segment| layout::cuts(segment.range(), written, size)).collect();
        for offset in cuts.into_iter().rev() {
            self.cut(offset).await?;
        }
        for index in 0..self.segments.len() {
            let range = self.segments[index].range();
            if self.segments[index].is_changed()
                && written.bytes_within(range.clone()) == 0
                && self.is_blank(range).await?
            {
                self.segments[index].data = Data::Stored(Extent::Zeros(self.segments[index].size as u32));
            }
        }
        loop {
            let sizes: Vec<u32> = self.segments.iter().map(|segment| segment.size as u32).collect();
            let Some(joined) = layout::join(&sizes, written, before) else { return Ok(()) };
            let start = self.segments[joined.start].start;
            let size: u32 = sizes[joined.clone()].iter().sum();
            // The commit does not need those pieces, and the next one tries again.
            let Ok(Ok(bytes)) = tokio::time::timeout(JOIN_WITHIN, self.read(start, size)).await else {
                return Ok(());
            };
            self.segments
                .splice(joined, [Segment { start, size: size.into(), data: scratch(&self.client, &bytes)? }]);
        }
    }

    /// Starts to store a changed segment in the background, once the pipeline has room.
    pub(super) async fn store(&mut self, index: usize) -> Result<(), Error> {
        let segment = &mut self.segments[index];
        if let Data::Memory(bytes) = &segment.data {
            segment.data = scratch(&self.client, bytes)?;
        }
        segment.data = match std::mem::replace(&mut segment.data, Data::Stored(Extent::Zeros(0))) {
            Data::Scratch { path, .. } => {
                self.storing.push_back(index);
                Data::Storing(tokio::spawn(store_scratch(self.client.clone(), self.ino, path, segment.size)))
            }
            unchanged => unchanged,
        };
        match self.storing.len() > PIPELINE {
            true => self.settle_oldest().await,
            false => Ok(()),
        }
    }

    async fn settle_oldest(&mut self) -> Result<(), Error> {
        match self.storing.pop_front().filter(|index| *index < self.segments.len()) {
            Some(index) => self.settle(index).await,
            None => Ok(()),
        }
    }

    /// Waits until a segment is no longer being stored.
    async fn settle(&mut self, index: usize) -> Result<(), Error> {
        let data = &mut self.segments[index].data;
        if let Data::Storing(task) = data {
            *data = task
                .await
                .unwrap_or_else(|error| Err(Error::Io(error.to_string())))
                .map_or_else(Data::Lost, Data::Stored);
            if let Data::Stored(Extent::Piece(hash, _)) = data {
                self.new.insert(*hash);
            }
        }
        if let Data::Lost(error) = data { Err(error.clone()) } else { Ok(()) }
    }

    /// Returns the extents from `offset` on. Large ones are stored now. Small pieces go into `pack`, which the caller
    /// must store before the content is used again.
    pub(crate) async fn seal(&mut self, offset: u64, pack: &mut Vec<ByteBuf>) -> Result<Vec<Extent>, Error> {
        let indexes = self.index_of(offset)..self.segments.len();
        let mut packed = 0;
        for index in indexes.clone() {
            let Segment { start, size, .. } = self.segments[index];
            let limit = if packed < MAX_PACKED_BYTES { SMALL_BYTES } else { INLINE_BYTES };
            if !self.segments[index].is_changed() || size > limit as u64 {
                self.store(index).await?;
                continue;
            }
            let bytes = ByteBuf::from(self.read(start, size as u32).await?);
            self.segments[index].data = Data::Stored(if bytes.len() <= INLINE_BYTES {
                Extent::Inline(bytes)
            } else {
                let hash = hash_of(&bytes);
                packed += bytes.len();
                pack.push(bytes);
                self.new.insert(hash);
                Extent::Piece(hash, size as u32)
            });
        }
        self.in_memory = 0;
        let mut extents = Vec::new();
        for index in indexes {
            self.settle(index).await?;
            if let Data::Stored(extent) = &self.segments[index].data {
                extents.extend((extent.size() > 0).then(|| extent.clone()));
            }
        }
        Ok(extents)
    }
}

/// Fills the buffer as far as the file goes, and returns how far that is.
pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    // Leaving the runtime's thread costs more than a read from the page cache.
    let mut filled =
        preadv2(file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT).unwrap_or(0);
    while filled < buffer.len() {
        match block_in_place(|| file.read_at(&mut buffer[filled..], offset + filled as u64)) {
            Ok(0) => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            count => filled += count?,
        }
    }
    Ok(filled)
}

fn scratch(client: &Client, bytes: &[u8]) -> io::Result<Data> {
    block_in_place(|| {
        let (mut file, path) = NamedTempFile::new_in(&client.scratch)?.into_parts();
        file.write_all(bytes)?;
        Ok(Data::Scratch { path, written: bytes.len() as u64 })
    })
}

async fn store_scratch(client: Arc<Client>, ino: Ino, path: TempPath, size: u64) -> Result<Extent, Error> {
    File::options().write(true).open(&path)?.set_len(size)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok(Extent::Piece(client.ask(Query::StorePiece(ino, name)).await?, size as u32))
}
