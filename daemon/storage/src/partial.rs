//! Pieces of which this node has fetched only some blocks, each in a sparse file.
//!
//! A file's name is never used again, and its blocks never change. A reader that knows a path and a range therefore
//! gets the right bytes or no file.

use crate::disk::Received;
use crate::outline::{BLOCK_BYTES, Outline};
use crate::storage::locked;
use gaggle_sched::storage::{Error, Hash};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tempfile::TempPath;

/// Each keeps an outline of up to 16 KiB in memory.
const MAX_PIECES: usize = 1024;
const MAX_BYTES: usize = 128 << 20;
const UNUSED_FOR: Duration = Duration::from_secs(600);
/// The blocks of one request. They must fit a frame.
const MAX_BLOCKS: usize = 128;

/// A local file that has these bytes of a piece, at their offsets.
#[derive(Serialize, Deserialize)]
pub(crate) struct Located {
    pub path: OsString,
    pub range: Range<u32>,
}

impl Located {
    pub(crate) fn covers(&self, range: &Range<u32>) -> bool {
        self.range.start <= range.start && range.end <= self.range.end
    }
}

pub(crate) struct Partial {
    path: TempPath,
    size: u32,
    outline: Outline,
    has_block: Mutex<Vec<bool>>,
}

fn blocks_of(range: &Range<u32>) -> Range<usize> {
    range.start as usize / BLOCK_BYTES..(range.end as usize).div_ceil(BLOCK_BYTES)
}

impl Partial {
    pub(crate) fn new(path: TempPath, size: u32, outline: Outline) -> Self {
        Self { path, size, outline, has_block: vec![false; blocks_of(&(0..size)).end].into() }
    }

    pub(crate) fn bytes_of(&self, blocks: &Range<usize>) -> Range<u32> {
        (blocks.start * BLOCK_BYTES) as u32..self.size.min((blocks.end * BLOCK_BYTES) as u32)
    }

    /// The first blocks to fetch for a range within the piece.
    pub(crate) fn missing(&self, range: &Range<u32>) -> Option<Range<usize>> {
        let has_block = locked(&self.has_block);
        let mut blocks = blocks_of(range);
        let first = blocks.find(|index| !has_block[*index])?;
        let further = blocks.take_while(|index| !has_block[*index]).take(MAX_BLOCKS - 1).count();
        Some(first..first + 1 + further)
    }

    /// The longest part that is present and includes this range.
    pub(crate) fn locate(&self, range: &Range<u32>) -> Option<Located> {
        let has_block = locked(&self.has_block);
        let (before, rest) = has_block.split_at(blocks_of(range).start);
        let start = before.len() - before.iter().rev().take_while(|has| **has).count();
        let end = before.len() + rest.iter().take_while(|has| **has).count();
        let found = Located { path: self.path.as_os_str().to_owned(), range: self.bytes_of(&(start..end)) };
        found.covers(range).then_some(found)
    }

    /// Verifies and writes blocks.
    pub(crate) fn add(&self, blocks: Range<usize>, bytes: &[u8]) -> Result<(), Error> {
        if !self.outline.matches(blocks.clone(), bytes) {
            return Err(Error::Io("a part of the piece arrived incomplete or corrupt".into()));
        }
        File::options()
            .write(true)
            .open(&self.path)?
            .write_all_at(bytes, self.bytes_of(&blocks).start.into())?;
        locked(&self.has_block)[blocks].fill(true);
        Ok(())
    }

    fn stored_bytes(&self) -> usize {
        locked(&self.has_block).iter().filter(|has| **has).count() * BLOCK_BYTES
    }
}

struct Entry {
    partial: Arc<Partial>,
    used: Instant,
    bytes: usize,
}

#[derive(Default)]
pub(crate) struct Partials(Mutex<HashMap<Hash, Entry>>);

impl Partials {
    pub(crate) fn locate(&self, hash: Hash, range: &Range<u32>) -> Option<Located> {
        let mut entries = locked(&self.0);
        let entry = entries.get_mut(&hash)?;
        entry.used = Instant::now();
        entry.partial.locate(range)
    }

    pub(crate) fn get(&self, hash: Hash) -> Option<Arc<Partial>> {
        Some(locked(&self.0).get(&hash)?.partial.clone())
    }

    /// Keeps a piece that has grown, and evicts the least recently used others. Returns it instead if it is complete.
    pub(crate) fn update(&self, hash: Hash, mut partial: Arc<Partial>) -> Option<Received> {
        self.remove(hash);
        if partial.missing(&(0..partial.size)).is_none() {
            match Arc::try_unwrap(partial) {
                Ok(Partial { path, size, .. }) => return Some(Received { path, hash, size }),
                // A cancelled fetch still writes to it.
                Err(shared) => partial = shared,
            }
        }
        let added = Entry { used: Instant::now(), bytes: partial.stored_bytes(), partial };
        let mut entries = locked(&self.0);
        let mut bytes = added.bytes + entries.values().map(|entry| entry.bytes).sum::<usize>();
        while (bytes > MAX_BYTES || entries.len() >= MAX_PIECES)
            && let Some(oldest) = entries.iter().min_by_key(|(_, entry)| entry.used).map(|(hash, _)| *hash)
        {
            bytes -= entries.remove(&oldest).map_or(0, |entry| entry.bytes);
        }
        entries.insert(hash, added);
        None
    }

    pub(crate) fn remove(&self, hash: Hash) {
        locked(&self.0).remove(&hash);
    }

    pub(crate) fn remove_unused(&self) {
        locked(&self.0).retain(|_, entry| entry.used.elapsed() < UNUSED_FOR);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outline::encode;
    use crate::packs::hash_of;

    const BLOCK: u32 = BLOCK_BYTES as u32;

    fn empty(piece: &[u8]) -> Arc<Partial> {
        let size = piece.len() as u32;
        let outline = Outline::verify(&encode(piece), hash_of(piece), size).unwrap();
        Arc::new(Partial::new(tempfile::NamedTempFile::new().unwrap().into_temp_path(), size, outline))
    }

    #[test]
    fn each_block_is_fetched_once_and_the_last_completes_the_piece() {
        let piece: Vec<u8> = (0..200 * BLOCK + 5).map(|offset| (offset % 251) as u8).collect();
        let partial = empty(&piece);
        let fetch = |range: Range<u32>| {
            let requests = std::iter::from_fn(|| {
                let blocks = partial.missing(&range)?;
                let bytes = partial.bytes_of(&blocks);
                partial.add(blocks.clone(), &piece[bytes.start as usize..bytes.end as usize]).unwrap();
                Some((blocks.start, blocks.end))
            });
            requests.collect::<Vec<_>>()
        };
        assert!(partial.add(2..3, &piece[..BLOCK_BYTES]).is_err());
        assert_eq!(fetch(3 * BLOCK - 1..3 * BLOCK + 1), [(2, 4)]);
        assert_eq!(partial.locate(&(3 * BLOCK..3 * BLOCK + 9)).unwrap().range, 2 * BLOCK..4 * BLOCK);
        assert!([1, 3].iter().all(|block| partial.locate(&(block * BLOCK..(block + 2) * BLOCK)).is_none()));
        assert_eq!(fetch(0..piece.len() as u32), [(0, 2), (4, 132), (132, 201)]);

        let whole = Partials::default().update(hash_of(&piece), partial).unwrap();
        assert!(std::fs::read(&whole.path).unwrap() == piece);
    }

    #[test]
    fn the_least_recently_used_piece_is_evicted_with_its_file() {
        let piece = vec![1; 2 * BLOCK_BYTES];
        let partials = Partials::default();
        let name = |number: usize| hash_of(&number.to_be_bytes());
        let mut paths = Vec::new();
        for number in 0..=MAX_PIECES {
            let partial = empty(&piece);
            paths.push(partial.path.to_path_buf());
            assert!(partials.update(name(number), partial).is_none());
            partials.locate(name(0), &(0..1));
        }
        assert_eq!([0, 1, 2].map(|number| paths[number].exists()), [true, false, true]);
    }
}
