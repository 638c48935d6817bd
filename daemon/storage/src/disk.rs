//! Pieces on the local disk, each in a file named by its hash.
//!
//! `pieces/` holds this node's fsynced copies, `cache/` what it has only read, `damaged/` copies that failed their
//! hash check, and `incoming/` pieces being received.

use crate::storage::{blocking, locked};
use gaggle_sched::storage::{Error, Hash, PIECE_BYTES};
use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tempfile::{NamedTempFile, TempPath};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The unit in which pieces are read, written and sent.
pub const CHUNK_BYTES: usize = 512 << 10;
/// A transfer fails after this long without progress.
pub const SILENCE: Duration = Duration::from_secs(60);
/// A tenth of the disk is left to the desktop's owner, but no more than this.
const MAX_RESERVE_BYTES: u64 = 10 << 30;
const MAX_CACHE_BYTES: u64 = 10 << 30;
/// The cache keeps this much even within the reserve, or reading would stop.
const MIN_CACHE_BYTES: u64 = 128 << 20;
/// An unchanged file is not hashed again within this time.
const VERIFIED_FOR: Duration = Duration::from_secs(600);

/// Inode number, size and modification time.
type Stamp = (u64, u64, i64, i64);

pub struct Disk {
    dir: PathBuf,
    node: String,
    verified: Mutex<HashMap<Hash, (Stamp, Instant)>>,
    cache: Mutex<Cache>,
    /// Since when each local copy has been unwanted. Held while a copy is deleted.
    unwanted: Mutex<HashMap<Hash, Instant>>,
}

#[derive(Default)]
struct Cache {
    bytes: u64,
    /// Last use and size.
    pieces: HashMap<Hash, (Instant, u64)>,
}

/// A piece in a temporary file.
pub struct Received {
    pub path: TempPath,
    pub hash: Hash,
    pub size: u32,
}

pub async fn unless_silent<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(SILENCE, work).await.map_err(|_| io::ErrorKind::TimedOut)?
}

pub fn hash_file(path: &Path) -> io::Result<Hash> {
    Ok(Hash(blake3::Hasher::new().update_reader(File::open(path)?)?.finalize().into()))
}

fn stamp(path: &Path) -> io::Result<Stamp> {
    fs::metadata(path).map(|file| (file.ino(), file.size(), file.mtime(), file.mtime_nsec()))
}

/// Creates a private directory, or removes the files in it.
pub fn empty_directory(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    fs::read_dir(dir)?.try_for_each(|entry| fs::remove_file(entry?.path()))
}

impl Disk {
    pub fn open(dir: &Path, node: &str) -> io::Result<Self> {
        ["cache", "incoming"].iter().try_for_each(|name| empty_directory(&dir.join(name)))?;
        if !dir.join("pieces").exists() {
            fs::create_dir(dir.join("pieces"))?;
            dir.ancestors().take(2).try_for_each(|parent| File::open(parent)?.sync_all())?;
        }
        let (verified, cache, unwanted) = Default::default();
        Ok(Self { dir: dir.to_owned(), node: node.to_owned(), verified, cache, unwanted })
    }

    /// Runs blocking methods from async code.
    pub async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let disk = self.clone();
        blocking(move || work(&disk)).await
    }

    fn path(&self, place: &str, hash: Hash) -> PathBuf {
        self.dir.join(place).join(hash.to_string())
    }

    /// Reads up to `limit` bytes into a temporary file.
    pub async fn receive(&self, from: impl AsyncRead + Unpin, limit: u32) -> io::Result<Received> {
        let limit = limit.min(PIECE_BYTES);
        let (mut from, incoming) = (from.take(limit.into()), self.dir.join("incoming"));
        let mut file = blocking(move || NamedTempFile::new_in(incoming)).await?;
        let mut hasher = Box::new(blake3::Hasher::new());
        let mut chunk = Vec::with_capacity(CHUNK_BYTES.min(limit as usize));
        loop {
            while chunk.len() < chunk.capacity() && unless_silent(from.read_buf(&mut chunk)).await? > 0 {}
            if chunk.is_empty() {
                let (hash, size) = (Hash(hasher.finalize().into()), hasher.count() as u32);
                return Ok(Received { path: file.into_temp_path(), hash, size });
            }
            (file, hasher, chunk) = blocking(move || {
                file.write_all(&chunk)?;
                hasher.update(&chunk);
                chunk.clear();
                io::Result::Ok((file, hasher, chunk))
            })
            .await?;
        }
    }

    /// Makes a file this node's durable copy of a piece. The file must never be written again.
    pub fn keep(&self, file: &Path, hash: Hash) -> Result<(), Error> {
        if !self.renew(hash) {
            File::open(file)?.sync_data()?;
            match fs::hard_link(file, self.path("pieces", hash)) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                linked => linked?,
            }
            self.note_verified(hash, stamp(file)?);
        }
        self.sync()
    }

    /// Makes the names of all copies durable.
    pub fn sync(&self) -> Result<(), Error> {
        Ok(File::open(self.dir.join("pieces"))?.sync_all()?)
    }

    /// Restarts the grace period of copies that no record names yet.
    pub fn protect(&self, hashes: impl IntoIterator<Item = Hash>) {
        let mut unwanted = locked(&self.unwanted);
        for hash in hashes {
            unwanted.remove(&hash);
        }
    }

    /// Whether this node has an intact copy. It then stays for a grace period at least.
    pub fn renew(&self, hash: Hash) -> bool {
        self.protect([hash]);
        self.verify("pieces", hash).is_some()
    }

    /// The file with a piece's verified content.
    pub fn find(&self, hash: Hash) -> Option<PathBuf> {
        if let Some((used, _)) = locked(&self.cache).pieces.get_mut(&hash) {
            *used = Instant::now();
        }
        self.verify("pieces", hash).or_else(|| self.verify("cache", hash))
    }

    fn verify(&self, place: &str, hash: Hash) -> Option<PathBuf> {
        let path = self.path(place, hash);
        let stamp = stamp(&path).ok()?;
        let known = locked(&self.verified).get(&hash).copied();
        if known.is_some_and(|(then, at)| then == stamp && at.elapsed() < VERIFIED_FOR) {
            return Some(path);
        }
        match hash_file(&path) {
            Ok(found) if found == hash => {
                self.note_verified(hash, stamp);
                return Some(path);
            }
            Err(error) if error.raw_os_error() != Some(nix::libc::EIO) => {
                tracing::warn!(%error, path = %path.display(), "cannot read a piece");
            }
            _ => {
                let aside = self.path("damaged", hash);
                let moved =
                    fs::create_dir_all(self.dir.join("damaged")).and_then(|()| fs::rename(&path, &aside));
                tracing::warn!(path = %aside.display(), ?moved, "set a corrupt piece aside; check this disk");
            }
        }
        None
    }

    fn note_verified(&self, hash: Hash, stamp: Stamp) {
        locked(&self.verified).insert(hash, (stamp, Instant::now()));
    }

    pub fn cache(&self, piece: Received) -> Result<PathBuf, Error> {
        self.shrink_cache()?;
        let path = self.path("cache", piece.hash);
        piece.path.persist(&path).map_err(|error| error.error)?;
        self.note_verified(piece.hash, stamp(&path)?);
        let mut cache = locked(&self.cache);
        if cache.pieces.insert(piece.hash, (Instant::now(), piece.size.into())).is_none() {
            cache.bytes += u64::from(piece.size);
        }
        Ok(path)
    }

    /// How many bytes must be freed before another piece fits outside the owner's reserve.
    fn shortage(&self) -> io::Result<u64> {
        let disk = nix::sys::statvfs::statvfs(&self.dir)?;
        let reserve = (disk.blocks() * disk.fragment_size() / 10).min(MAX_RESERVE_BYTES);
        Ok((reserve + u64::from(PIECE_BYTES)).saturating_sub(disk.blocks_available() * disk.fragment_size()))
    }

    /// Evicts the least recently used pieces if the cache is too large or the disk too full.
    fn shrink_cache(&self) -> io::Result<()> {
        let shortage = self.shortage()?;
        let mut cache = locked(&self.cache);
        let limit = cache.bytes.saturating_sub(shortage).clamp(MIN_CACHE_BYTES, MAX_CACHE_BYTES);
        if cache.bytes <= limit {
            return Ok(());
        }
        let mut pieces: Vec<_> =
            cache.pieces.iter().map(|(hash, (used, size))| (*used, *hash, *size)).collect();
        pieces.sort();
        for (_, hash, size) in pieces {
            if cache.bytes <= limit - limit / 10 {
                break;
            }
            // It may have been set aside as corrupt.
            let _ = fs::remove_file(self.path("cache", hash));
            cache.pieces.remove(&hash);
            cache.bytes -= size;
        }
        Ok(())
    }

    pub fn check_room(&self) -> Result<(), Error> {
        self.shrink_cache()?;
        match self.shortage()? {
            0 => Ok(()),
            _ => Err(Error::NoSpace(format!(
                "the disk of node {} is nearly full; free space on it",
                self.node
            ))),
        }
    }

    /// The pieces of which this node has a durable copy.
    pub fn list(&self) -> io::Result<HashSet<Hash>> {
        let names = fs::read_dir(self.dir.join("pieces"))?.map(|entry| Ok(entry?.file_name()));
        names.filter_map(|name| name.map(|name| Hash::from_hex(name.to_str()?)).transpose()).collect()
    }

    /// Deletes the copies that every call during `grace` has named as unwanted.
    pub fn sweep(&self, now_unwanted: &HashSet<Hash>, grace: Duration) -> Result<(), Error> {
        locked(&self.verified).retain(|_, (_, at)| at.elapsed() < VERIFIED_FOR);
        locked(&self.unwanted).retain(|hash, _| now_unwanted.contains(hash));
        for hash in now_unwanted {
            let mut unwanted = locked(&self.unwanted);
            if unwanted.entry(*hash).or_insert_with(Instant::now).elapsed() > grace {
                fs::remove_file(self.path("pieces", *hash))?;
            }
        }
        Ok(self.shrink_cache()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_corrupt_copy_is_not_served_and_a_renewed_one_is_not_swept() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(dir.path(), "n").unwrap();
        let store = async || {
            let piece = disk.receive(&b"content"[..], PIECE_BYTES).await.unwrap();
            disk.keep(&piece.path, piece.hash).unwrap();
            piece.hash
        };
        let hash = store().await;
        fs::write(disk.find(hash).unwrap(), "corrupted").unwrap();
        assert_eq!((disk.find(hash), disk.list().unwrap().len()), (None, 0));

        store().await;
        let grace = Duration::from_secs(5);
        for (renewed, left) in [(true, 1), (false, 0)] {
            locked(&disk.unwanted).insert(hash, Instant::now() - 2 * grace);
            assert!(!renewed || disk.renew(hash));
            disk.sweep(&HashSet::from([hash]), grace).unwrap();
            assert_eq!(disk.list().unwrap().len(), left);
        }
    }
}
