//! Parts of served files in the cache. A segment is a sparse file of at most a piece's size, and is evicted like a piece.

use super::Disk;
use crate::ranges::Ranges;
use crate::storage::locked;
use gaggle_sched::storage::Hash;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// Each write counts for at least this much of the cache, which bounds the memory for ranges.
const MIN_CHARGE_BYTES: u64 = 32 << 10;

/// The bytes that a segment's file has. A segment that is evicted and fetched again gets a new file and a new set.
pub(super) type Present = Arc<Mutex<Ranges>>;

fn covers(present: &Present, range: &Range<u64>) -> bool {
    locked(present).bytes_within(range.clone()) == range.end - range.start
}

impl Disk {
    /// Does not block.
    pub(crate) fn has_segment(&self, name: Hash, range: &Range<u64>) -> bool {
        locked(&self.segments).get(&name).is_some_and(|present| covers(present, range))
    }

    pub(crate) fn read_segment(&self, name: Hash, range: Range<u64>) -> Option<Vec<u8>> {
        let (file, present) = self.open_segment(name).ok()?;
        let mut bytes = vec![0; (range.end - range.start) as usize];
        (covers(&present, &range) && file.read_exact_at(&mut bytes, range.start).is_ok()).then_some(bytes)
    }

    pub(crate) fn write_segment(&self, name: Hash, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.shrink_cache()?;
        let (file, present) = self.open_segment(name)?;
        file.write_all_at(bytes, offset)?;
        let range = offset..offset + bytes.len() as u64;
        let added = {
            let mut present = locked(&present);
            let added = bytes.len() as u64 - present.bytes_within(range.clone());
            present.insert(range);
            if added == 0 { 0 } else { added.max(MIN_CHARGE_BYTES) }
        };
        let cache = &mut *locked(&self.cache);
        if let Some((_, size)) = cache.pieces.get_mut(&name) {
            *size += added;
            cache.bytes += added;
        }
        Ok(())
    }

    /// Creates the segment if it is missing. Eviction holds the same lock, so the file and the set belong together.
    fn open_segment(&self, name: Hash) -> io::Result<(File, Present)> {
        let path = self.path("cache", name);
        let mut cache = locked(&self.cache);
        cache.pieces.entry(name).or_insert((Instant::now(), 0)).0 = Instant::now();
        let known = locked(&self.segments).get(&name).cloned();
        let mut options = File::options();
        options.read(true).write(true);
        if let Some(present) = known {
            match options.open(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => return Ok((file?, present)),
            }
        }
        // If an earlier file stays, creating the new one fails.
        let _ = fs::remove_file(&path);
        let file = options.create_new(true).open(&path)?;
        let present = Present::default();
        locked(&self.segments).insert(name, present.clone());
        Ok((file, present))
    }
}
