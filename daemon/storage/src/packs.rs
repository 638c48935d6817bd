//! Packs: log files that make many small pieces durable with one sync.
//!
//! A small piece is appended to the current pack, which makes it durable. Its own file is written later, when writes
//! pause or the piece is asked for, and without a sync. A pack is deleted once those files have been synced. After a
//! crash, they are written again from it.
//!
//! A pack is a sequence of records: a length as 4 big-endian bytes, then the piece. Zeros follow the last.

use crate::storage::locked;
use gaggle_sched::storage::Hash;
use serde_bytes::ByteBuf;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// Pieces up to this size travel and are synced in packs.
pub(crate) const SMALL_BYTES: usize = 64 << 10;
/// A pack grows in steps of zeros. Syncing bytes that overwrite others takes half as long as syncing new ones.
const GROWTH_BYTES: u64 = 256 << 10;

pub(crate) fn hash_of(bytes: &[u8]) -> Hash {
    Hash(blake3::hash(bytes).into())
}

pub(crate) struct Pack {
    path: PathBuf,
    file: File,
    hashes: Mutex<Vec<Hash>>,
    /// A record after a broken one could not be read.
    has_failed: AtomicBool,
}

impl Pack {
    fn new(path: PathBuf, file: File, hashes: Vec<Hash>) -> Arc<Self> {
        Arc::new(Self { path, file, hashes: hashes.into(), has_failed: AtomicBool::new(false) })
    }

    fn note(&self, outcome: io::Result<()>) -> io::Result<()> {
        outcome.inspect_err(|_| self.has_failed.store(true, Ordering::SeqCst))
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.note(self.file.sync_data())?;
        // The kernel reports a failed write to only one of the callers.
        match self.has_failed.load(Ordering::SeqCst) {
            true => Err(io::Error::other(format!("a write to {} has failed", self.path.display()))),
            false => Ok(()),
        }
    }
}

pub(crate) struct Packs {
    dir: PathBuf,
    /// With the offset of its next record.
    current: Mutex<Option<(Arc<Pack>, u64)>>,
    closed: Mutex<Vec<Arc<Pack>>>,
}

impl Packs {
    /// Passes every piece in the existing packs to `restore`. A pack for which that fails stays for the next start.
    pub(crate) fn open(dir: PathBuf, restore: impl Fn(Hash, &[u8]) -> io::Result<()>) -> io::Result<Self> {
        let mut closed = Vec::new();
        for entry in fs::read_dir(&dir)? {
            let path = entry?.path();
            let replay = || {
                let bytes = fs::read(&path)?;
                let hashes = records(&bytes).map(|piece| {
                    let hash = hash_of(piece);
                    restore(hash, piece).map(|()| hash)
                });
                io::Result::Ok(Pack::new(
                    path.clone(),
                    File::open(&path)?,
                    hashes.collect::<io::Result<_>>()?,
                ))
            };
            match replay() {
                Ok(pack) => closed.push(pack),
                Err(error) => {
                    tracing::warn!(%error, path = %path.display(), "cannot restore pieces from a pack")
                }
            }
        }
        Ok(Self { dir, current: Mutex::default(), closed: closed.into() })
    }

    /// The pieces are durable after [`Pack::sync`]. Their pack stays while the caller holds it.
    pub(crate) fn append(&self, pieces: &[(Hash, ByteBuf)]) -> io::Result<Arc<Pack>> {
        let mut bytes = Vec::new();
        for (_, piece) in pieces {
            bytes.extend((piece.len() as u32).to_be_bytes());
            bytes.extend_from_slice(piece);
        }
        let mut current = locked(&self.current);
        let failed = current.take_if(|(pack, _)| pack.has_failed.load(Ordering::SeqCst));
        locked(&self.closed).extend(failed.map(|(pack, _)| pack));
        let (pack, offset) = match &mut *current {
            Some(current) => current,
            none => none.insert((self.create()?, 0)),
        };
        locked(&pack.hashes).extend(pieces.iter().map(|(hash, _)| *hash));
        let start = *offset;
        *offset += bytes.len() as u64;
        let size = offset.next_multiple_of(GROWTH_BYTES);
        if size > start.next_multiple_of(GROWTH_BYTES) {
            bytes.extend_from_slice(&vec![0; (size - *offset) as usize]);
        }
        pack.note(pack.file.write_all_at(&bytes, start))?;
        Ok(pack.clone())
    }

    fn create(&self) -> io::Result<Arc<Pack>> {
        let path = self.dir.join(format!("{:016x}", rand::random::<u64>()));
        let file = File::create_new(&path)?;
        File::open(&self.dir)?.sync_all()?;
        Ok(Pack::new(path, file, Vec::new()))
    }

    /// Deletes the closed packs after `sync` has made their pieces' files durable, and closes the current one. By the
    /// next call the kernel will have written most of its files.
    pub(crate) fn retire(&self, sync: impl Fn(&[Hash]) -> io::Result<()>) -> io::Result<()> {
        let unused: Vec<_> =
            locked(&self.closed).iter().filter(|pack| Arc::strong_count(pack) == 1).cloned().collect();
        let current = locked(&self.current).take();
        locked(&self.closed).extend(current.map(|(pack, _)| pack));
        for pack in unused {
            sync(&locked(&pack.hashes))?;
            fs::remove_file(&pack.path)?;
            locked(&self.closed).retain(|other| !Arc::ptr_eq(other, &pack));
        }
        Ok(())
    }
}

/// A record that a power cut has torn may yield a piece that nothing refers to.
fn records(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (piece, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        bytes = rest;
        (!piece.is_empty()).then_some(piece)
    })
}
