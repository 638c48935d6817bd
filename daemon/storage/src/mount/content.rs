//! The bytes of an open file: stored extents, and scratch files for those that are being changed.

use super::client::Client;
use super::protocol::Query;
use crate::files::PIPELINE;
use gaggle_sched::storage::{Error, Extent, Hash, INLINE_BYTES, PIECE_BYTES};
use std::collections::{HashMap, HashSet, VecDeque};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use tempfile::{NamedTempFile, TempPath};
use tokio::task::JoinHandle;

const PIECE: u64 = PIECE_BYTES as u64;

enum Data {
    Stored(Extent),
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

pub struct Content {
    client: Arc<Client>,
    segments: Vec<Segment>,
    /// The segments that are being stored, oldest first.
    storing: VecDeque<usize>,
    /// Pieces stored since the last commit.
    pub new: HashSet<Hash>,
    /// Local copies of the pieces read so far.
    paths: HashMap<Hash, OsString>,
    last_read: Option<usize>,
}

impl Content {
    pub fn new(client: Arc<Client>, extents: Vec<Extent>) -> Self {
        let (segments, storing, new, paths) = Default::default();
        let mut content = Self { client, segments, storing, new, paths, last_read: None };
        extents.into_iter().for_each(|extent| content.push(extent));
        content
    }

    fn push(&mut self, extent: Extent) {
        self.segments.push(Segment { start: self.size(), size: extent.size(), data: Data::Stored(extent) });
    }

    pub fn size(&self) -> u64 {
        self.segments.last().map_or(0, |last| last.start + last.size)
    }

    /// Starts an empty segment, so that further growth leaves the earlier ones as they are. Returns its index.
    pub fn start_segment(&mut self) -> usize {
        self.push(Extent::Zeros(0));
        self.segments.len() - 1
    }

    fn index_of(&self, offset: u64) -> usize {
        self.segments.partition_point(|segment| segment.start + segment.size <= offset)
    }

    /// Whether a write at this offset inside the file needs a new scratch file.
    pub fn is_stored_at(&self, offset: u64) -> bool {
        self.segments
            .get(self.index_of(offset))
            .is_some_and(|segment| !matches!(segment.data, Data::Scratch { .. }))
    }

    pub async fn read(&mut self, mut offset: u64, size: u32) -> Result<Vec<u8>, Error> {
        let end = self.size().min(offset.saturating_add(size.into()));
        let mut out = Vec::with_capacity(end.saturating_sub(offset) as usize);
        while offset < end {
            let index = self.index_of(offset);
            self.settle(index).await?;
            self.read_ahead(index);
            let within = offset - self.segments[index].start;
            let count = (self.segments[index].size - within).min(end - offset);
            let filled = out.len() + count as usize;
            let mut read = |mut file: File| {
                file.seek(SeekFrom::Start(within))?;
                file.take(count).read_to_end(&mut out)
            };
            match &self.segments[index].data {
                &Data::Stored(Extent::Piece(hash, _)) => {
                    if read(self.open_piece(hash).await?)? as u64 != count {
                        self.paths.remove(&hash);
                        return Err(Error::Io("a piece was truncated on the local disk".into()));
                    }
                }
                Data::Scratch { path, .. } => drop(read(File::open(path)?)?),
                Data::Stored(Extent::Inline(bytes)) => {
                    out.extend(&bytes[within as usize..][..count as usize])
                }
                Data::Stored(Extent::Zeros(_)) | Data::Storing(_) | Data::Lost(_) => {}
            }
            out.extend_from_slice(&vec![0; filled - out.len()]);
            offset += count;
        }
        Ok(out)
    }

    /// When a reader moves on to the next segment, has the daemon fetch the following ones.
    fn read_ahead(&mut self, index: usize) {
        if self.last_read.replace(index).is_none_or(|last| last + 1 != index) {
            return;
        }
        for segment in self.segments[index + 1..].iter().take(PIPELINE) {
            if let Data::Stored(Extent::Piece(hash, _)) = segment.data {
                let client = self.client.clone();
                tokio::spawn(async move { client.ask::<OsString>(Query::Fetch(hash)).await });
            }
        }
    }

    async fn open_piece(&mut self, hash: Hash) -> Result<File, Error> {
        loop {
            match self.paths.get(&hash).map(File::open) {
                // The cache has evicted it.
                Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => {}
                Some(opened) => return Ok(opened?),
                None => {}
            }
            self.paths.insert(hash, self.client.ask(Query::Fetch(hash)).await?);
        }
    }

    /// Returns the segments that this write has completed. They are unlikely to change again.
    pub async fn write(&mut self, mut offset: u64, mut bytes: &[u8]) -> Result<Vec<usize>, Error> {
        self.grow(offset + bytes.len() as u64).await?;
        let mut completed = Vec::new();
        while !bytes.is_empty() {
            let index = self.index_of(offset);
            let file = self.edit(index).await?;
            let segment = &mut self.segments[index];
            let within = offset - segment.start;
            let count = (segment.size - within).min(bytes.len() as u64);
            file.write_all_at(&bytes[..count as usize], within)?;
            if let Data::Scratch { written, .. } = &mut segment.data {
                *written += count;
                completed.extend((*written >= PIECE && within + count == PIECE).then_some(index));
            }
            (offset, bytes) = (offset + count, &bytes[count as usize..]);
        }
        Ok(completed)
    }

    pub async fn resize(&mut self, size: u64) -> Result<(), Error> {
        self.segments.truncate(self.segments.partition_point(|segment| segment.start < size));
        if self.size() > size {
            let index = self.segments.len() - 1;
            let kept = size - self.segments[index].start;
            self.edit(index).await?.set_len(kept)?;
            self.segments[index].size = kept;
        }
        self.grow(size).await
    }

    /// Adds zeros up to `size`.
    async fn grow(&mut self, size: u64) -> Result<(), Error> {
        while self.size() < size {
            let index = match self.segments.last() {
                Some(last) if last.size < PIECE => self.segments.len() - 1,
                _ => self.start_segment(),
            };
            let grown = PIECE.min(size - self.segments[index].start);
            match &mut self.segments[index].data {
                Data::Stored(Extent::Zeros(zeros)) => *zeros = grown as u32,
                Data::Scratch { .. } => {}
                _ => drop(self.edit(index).await?),
            }
            self.segments[index].size = grown;
        }
        Ok(())
    }

    /// Opens a segment's scratch file, which starts as a copy of its stored content.
    async fn edit(&mut self, index: usize) -> Result<File, Error> {
        self.settle(index).await?;
        if let Data::Scratch { path, .. } = &self.segments[index].data {
            return Ok(File::options().write(true).open(path)?);
        }
        let (mut file, path) = NamedTempFile::new_in(&self.client.scratch)?.into_parts();
        match &self.segments[index].data {
            Data::Stored(Extent::Inline(bytes)) => file.write_all(bytes)?,
            &Data::Stored(Extent::Piece(hash, _)) => {
                io::copy(&mut self.open_piece(hash).await?, &mut file)?;
            }
            _ => {}
        }
        self.segments[index].data = Data::Scratch { path, written: 0 };
        Ok(file)
    }

    /// Starts to store a changed segment in the background, once the pipeline has room.
    pub async fn store(&mut self, index: usize) -> Result<(), Error> {
        let segment = &mut self.segments[index];
        segment.data = match std::mem::replace(&mut segment.data, Data::Stored(Extent::Zeros(0))) {
            Data::Scratch { path, .. } => {
                self.storing.push_back(index);
                Data::Storing(tokio::spawn(store_scratch(self.client.clone(), path, segment.size)))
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

    /// Stores all segments from `first` on and returns their extents.
    pub async fn store_from(&mut self, first: usize) -> Result<Vec<Extent>, Error> {
        let mut extents = Vec::new();
        for index in first..self.segments.len() {
            self.store(index).await?;
        }
        for index in first..self.segments.len() {
            self.settle(index).await?;
            if let Data::Stored(extent) = &self.segments[index].data {
                extents.push(extent.clone());
            }
        }
        Ok(extents)
    }
}

async fn store_scratch(client: Arc<Client>, path: TempPath, size: u64) -> Result<Extent, Error> {
    File::options().write(true).open(&path)?.set_len(size)?;
    if size <= INLINE_BYTES as u64 {
        return Ok(Extent::Inline(fs::read(&path)?.into()));
    }
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok(Extent::Piece(client.ask(Query::Store(name)).await?, size as u32))
}
