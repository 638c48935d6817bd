//! How much of the disk the copies take, and how much more they may.

use super::{Disk, MIN_CACHE_BYTES};
use crate::storage::locked;
use gaggle_sched::storage::{Error, PIECE_BYTES};
use std::sync::atomic::Ordering;
use std::{fs, io};

/// A tenth of the disk is left to the desktop's owner, but no more than this.
const MAX_RESERVE_BYTES: u64 = 10 << 30;
/// Writes that have passed the check already may take about this much.
const MIN_OTHERS_BYTES: u64 = 8 * PIECE_BYTES as u64;

/// For whom a write leaves room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reserve {
    Owner,
    /// Also for the namespaces that store less than the writer's.
    OwnerAndOthers,
}

/// What is kept for other namespaces, if copies may take `capacity`.
pub(crate) fn for_others(capacity: u64) -> u64 {
    (capacity / 20).clamp(MIN_OTHERS_BYTES, MAX_RESERVE_BYTES).min(capacity / 4)
}

impl Disk {
    pub(super) fn count(&self, bytes: i64) {
        self.stored_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// About what the copies take, whether they are in use or not.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.stored_bytes.load(Ordering::Relaxed).max(0) as u64
    }

    /// Sets [`Self::stored_bytes`] from the files. One that comes or goes meanwhile may be counted wrongly until the next time.
    pub(crate) fn recount(&self) -> Result<(), Error> {
        let before = self.stored_bytes.load(Ordering::Relaxed);
        let sizes = fs::read_dir(self.dir.join("pieces"))?
            .filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len()));
        self.count(sizes.sum::<u64>() as i64 - before);
        Ok(())
    }

    /// The bytes that are left after another piece, outside the owner's reserve. Negative if that piece does not fit.
    fn headroom(&self) -> io::Result<i64> {
        let disk = nix::sys::statvfs::statvfs(&self.dir)?;
        let reserve = (disk.blocks() * disk.fragment_size() / 10).min(MAX_RESERVE_BYTES);
        Ok((disk.blocks_available() * disk.fragment_size()) as i64
            - (reserve + u64::from(PIECE_BYTES)) as i64)
    }

    pub(super) fn shortage(&self) -> io::Result<u64> {
        Ok(self.headroom()?.min(0).unsigned_abs())
    }

    /// The room for more copies while the cache has its least size.
    pub(crate) fn free_bytes(&self) -> Result<u64, Error> {
        let cached = locked(&self.cache).bytes;
        Ok(cached.saturating_add_signed(self.headroom()?).saturating_sub(self.min_cache_bytes()?))
    }

    /// The cache keeps this much even within the reserve, or reading would stop.
    pub(super) fn min_cache_bytes(&self) -> io::Result<u64> {
        let disk = nix::sys::statvfs::statvfs(&self.dir)?;
        Ok((disk.blocks() * disk.fragment_size() / 10).clamp(3 * u64::from(PIECE_BYTES), MIN_CACHE_BYTES))
    }

    /// Whether about nine tenths of the room for copies are taken.
    pub(crate) fn is_nearly_full(&self) -> Result<bool, Error> {
        Ok(self.free_bytes()? <= self.stored_bytes() / 9 + MIN_OTHERS_BYTES)
    }

    /// Fails unless another piece fits.
    pub(crate) fn check_room(&self, reserve: Reserve) -> Result<(), Error> {
        self.shrink_cache()?;
        let refusal = |rest: &str| {
            Err(Error::NoSpace(format!(
                "the disk of node {} is nearly full{rest}. `gaggle status` names the largest volumes",
                self.node
            )))
        };
        if self.shortage()? > 0 {
            return refusal("; remove files, or free space on it");
        }
        if reserve == Reserve::OwnerAndOthers {
            let free = self.free_bytes()?;
            if free < for_others(free + self.stored_bytes()) {
                return refusal(
                    ", and the rest is kept for namespaces that store less than this one; remove files",
                );
            }
        }
        Ok(())
    }
}
