//! Pieces on the local disk, each in a file named by its hash.
//!
//! `pieces/` holds this node's fsynced copies, `cache/` what it has only read, `damaged/` copies that failed their
//! hash check, and `incoming/` incomplete pieces. A copy's modification time says when it was last stored, renewed or
//! scrubbed.

mod room;
mod segments;

pub(crate) use room::Reserve;
pub(crate) use room::for_others;

use crate::packs::{Pack, Packs};
use crate::partial::Partials;
use crate::storage::{blocking, locked, prune};
use gaggle_sched::storage::{Error, Hash, PIECE_BYTES};
use serde_bytes::ByteBuf;
use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};
use tempfile::{NamedTempFile, TempPath};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The unit in which pieces are read, written and sent.
pub(crate) const CHUNK_BYTES: usize = 512 << 10;
/// A transfer fails after this long without progress.
pub(crate) const SILENCE: Duration = Duration::from_secs(60);
const MAX_CACHE_BYTES: u64 = 10 << 30;
/// Less on a disk of under ten times this size.
const MIN_CACHE_BYTES: u64 = 128 << 20;
/// Small pieces that wait in memory for their files.
const MAX_PACKED_BYTES: usize = 16 << 20;
/// An unchanged file is not hashed again within this time.
const VERIFIED_FOR: Duration = Duration::from_secs(600);
/// A smaller piece is hashed at each use, which takes microseconds. Remembering many of them would cost memory.
const REMEMBERED_FROM_BYTES: u64 = 16 << 10;

/// Inode number, size and modification time.
type Stamp = (u64, u64, i64, i64);

pub(crate) struct Disk {
    dir: PathBuf,
    node: String,
    /// Of the files in `pieces/`.
    stored_bytes: AtomicI64,
    packs: Packs,
    packed: Mutex<Packed>,
    /// Held while a piece is unpacked. A second thread would otherwise write the file again after it was deleted.
    unpacking: Mutex<()>,
    verified: Mutex<HashMap<Hash, (Stamp, Instant)>>,
    cache: Mutex<Cache>,
    /// Those entries of the cache that are parts of served files.
    segments: Mutex<HashMap<Hash, segments::Present>>,
    pub partials: Partials,
    /// Since when each local copy has been unwanted. Held while a copy is deleted.
    unwanted: Mutex<HashMap<Hash, Instant>>,
}

#[derive(Default)]
struct Cache {
    bytes: u64,
    /// Last use and size.
    pieces: HashMap<Hash, (Instant, u64)>,
}

/// The small pieces that have no file yet, each with the pack that it keeps from being deleted.
#[derive(Default)]
struct Packed {
    pieces: HashMap<Hash, (ByteBuf, Arc<Pack>)>,
    bytes: usize,
    last_added: Option<Instant>,
}

/// A piece in a temporary file.
pub(crate) struct Received {
    pub path: TempPath,
    pub hash: Hash,
    pub size: u32,
}

pub(crate) async fn unless_silent<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(SILENCE, work).await.map_err(|_| io::ErrorKind::TimedOut)?
}

pub(crate) fn hash_file(path: &Path) -> io::Result<Hash> {
    Ok(Hash(blake3::Hasher::new().update_reader(File::open(path)?)?.finalize().into()))
}

fn stamp(path: &Path) -> io::Result<Stamp> {
    fs::metadata(path).map(|file| (file.ino(), file.size(), file.mtime(), file.mtime_nsec()))
}

fn age(file: &fs::Metadata) -> Option<Duration> {
    // A time far in the future is from a wrong clock.
    Some(file.modified().ok()?.elapsed().unwrap_or_else(|future| future.duration()))
}

/// Creates a private directory, or removes the files in it.
pub(crate) fn empty_directory(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    fs::read_dir(dir)?.try_for_each(|entry| fs::remove_file(entry?.path()))
}

impl Disk {
    pub(crate) fn open(dir: &Path, node: &str) -> io::Result<Self> {
        ["cache", "incoming"].iter().try_for_each(|name| empty_directory(&dir.join(name)))?;
        for place in ["pieces", "packs"].map(|name| dir.join(name)).iter().filter(|place| !place.exists()) {
            fs::create_dir(place)?;
            dir.ancestors().take(2).try_for_each(|parent| File::open(parent)?.sync_all())?;
        }
        let packs = Packs::open(dir.join("packs"), |hash, bytes| {
            let path = dir.join("pieces").join(hash.to_string());
            if fs::read(&path).is_ok_and(|found| found == bytes) { Ok(()) } else { fs::write(path, bytes) }
        })?;
        let (verified, cache, unwanted) = Default::default();
        Ok(Self {
            dir: dir.to_owned(),
            node: node.to_owned(),
            stored_bytes: AtomicI64::new(0),
            packs,
            packed: Mutex::default(),
            unpacking: Mutex::default(),
            verified,
            cache,
            segments: Mutex::default(),
            partials: Partials::default(),
            unwanted,
        })
    }

    /// Runs blocking methods from async code.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let disk = self.clone();
        blocking(move || work(&disk)).await
    }

    fn path(&self, place: &str, hash: Hash) -> PathBuf {
        self.dir.join(place).join(hash.to_string())
    }

    pub(crate) fn incoming(&self) -> io::Result<NamedTempFile> {
        NamedTempFile::new_in(self.dir.join("incoming"))
    }

    /// Reads up to `limit` bytes into a temporary file.
    pub(crate) async fn receive(&self, from: impl AsyncRead + Unpin, limit: u32) -> io::Result<Received> {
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
    pub(crate) fn keep(&self, file: &Path, hash: Hash) -> Result<(), Error> {
        if self.renew(hash) {
            return self.sync(hash);
        }
        File::open(file)?.sync_data()?;
        match fs::hard_link(file, self.path("pieces", hash)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return self.sync(hash),
            linked => linked?,
        }
        let stamp = stamp(file)?;
        self.count(stamp.1 as i64);
        self.note_verified(hash, stamp);
        self.sync_names()
    }

    /// Makes durable copies of small pieces, with one sync.
    pub(crate) fn keep_small(&self, pieces: &[(Hash, ByteBuf)]) -> Result<(), Error> {
        if locked(&self.packed).bytes > MAX_PACKED_BYTES {
            self.unpack_all()?;
        }
        let pack = self.packs.append(pieces)?;
        pack.sync()?;
        let mut packed = locked(&self.packed);
        for (hash, bytes) in pieces {
            if packed.pieces.insert(*hash, (bytes.clone(), pack.clone())).is_none() {
                packed.bytes += bytes.len();
            }
        }
        packed.last_added = Some(Instant::now());
        Ok(())
    }

    /// Gives a piece that is only in a pack its own file.
    fn unpack(&self, hash: Hash) -> io::Result<()> {
        if !locked(&self.packed).pieces.contains_key(&hash) {
            return Ok(());
        }
        let _turn = locked(&self.unpacking);
        let Some((bytes, _pack)) = locked(&self.packed).pieces.get(&hash).cloned() else { return Ok(()) };
        let path = self.path("pieces", hash);
        if !(self.touch_file(hash) && fs::read(&path).is_ok_and(|present| present == *bytes)) {
            let mut file = self.incoming()?;
            file.write_all(&bytes)?;
            file.persist(&path)?;
            self.count(bytes.len() as i64);
        }
        self.note_verified(hash, stamp(&path)?);
        let mut packed = locked(&self.packed);
        if packed.pieces.remove(&hash).is_some() {
            packed.bytes -= bytes.len();
        }
        Ok(())
    }

    pub(crate) fn unpack_all(&self) -> Result<(), Error> {
        let hashes: Vec<Hash> = locked(&self.packed).pieces.keys().copied().collect();
        Ok(hashes.into_iter().try_for_each(|hash| self.unpack(hash))?)
    }

    /// Whether there are pieces to unpack, and none was added for this long.
    pub(crate) fn has_packed_pieces(&self, quiet_for: Duration) -> bool {
        let packed = locked(&self.packed);
        !packed.pieces.is_empty() && packed.last_added.is_some_and(|at| at.elapsed() >= quiet_for)
    }

    /// Syncs the files of small pieces that were stored before the previous call, and deletes their packs.
    pub(crate) fn retire_packs(&self) -> Result<(), Error> {
        self.unpack_all()?;
        Ok(self.packs.retire(|hashes| {
            for hash in hashes {
                match File::open(self.path("pieces", *hash)) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    file => file?.sync_data()?,
                }
            }
            File::open(self.dir.join("pieces"))?.sync_all()
        })?)
    }

    /// Makes an existing copy durable, with its name.
    pub(crate) fn sync(&self, hash: Hash) -> Result<(), Error> {
        File::open(self.path("pieces", hash))?.sync_data()?;
        self.sync_names()
    }

    fn sync_names(&self) -> Result<(), Error> {
        Ok(File::open(self.dir.join("pieces"))?.sync_all()?)
    }

    /// Restarts the grace period of copies that no record names yet.
    pub(crate) fn protect(&self, hashes: impl IntoIterator<Item = Hash>) {
        let mut unwanted = locked(&self.unwanted);
        for hash in hashes {
            unwanted.remove(&hash);
        }
    }

    /// Whether this node has an intact copy. It then stays for a grace period at least.
    pub(crate) fn renew(&self, hash: Hash) -> bool {
        self.protect([hash]);
        self.verify("pieces", hash).is_some() && self.touch(hash)
    }

    /// As [`Disk::renew`], without reading the copy.
    pub(crate) fn touch(&self, hash: Hash) -> bool {
        locked(&self.packed).pieces.contains_key(&hash) || self.touch_file(hash)
    }

    fn touch_file(&self, hash: Hash) -> bool {
        let path = self.path("pieces", hash);
        let mut unwanted = locked(&self.unwanted);
        unwanted.remove(&hash);
        let Ok(before) = stamp(&path) else { return false };
        // On a disk that has become read-only, the copy is still good and is not deleted either.
        let _ = File::open(&path).and_then(|file| file.set_modified(SystemTime::now()));
        if let Some((known, _)) = locked(&self.verified).get_mut(&hash).filter(|(known, _)| *known == before)
        {
            *known = stamp(&path).unwrap_or(before);
        }
        true
    }

    /// The time since a copy was last stored or renewed.
    pub(crate) fn age(&self, hash: Hash) -> Option<Duration> {
        age(&fs::metadata(self.path("pieces", hash)).ok()?)
    }

    /// The size of a copy that has not been stored or renewed for this long.
    pub(crate) fn size_if_older(&self, hash: Hash, limit: Duration) -> Option<u64> {
        let file = fs::metadata(self.path("pieces", hash)).ok()?;
        (age(&file)? > limit).then_some(file.len())
    }

    /// Deletes a copy, if there is one, and returns its size.
    pub(crate) fn delete(&self, hash: Hash) -> io::Result<u64> {
        let path = self.path("pieces", hash);
        match fs::metadata(&path).and_then(|file| fs::remove_file(path).map(|()| file.len())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            removed => removed.inspect(|size| self.count(-(*size as i64))),
        }
    }

    /// The file with a piece's verified content.
    pub(crate) fn find(&self, hash: Hash) -> Option<PathBuf> {
        if let Some((used, _)) = locked(&self.cache).pieces.get_mut(&hash) {
            *used = Instant::now();
        }
        self.verify("pieces", hash).or_else(|| self.verify("cache", hash))
    }

    fn verify(&self, place: &str, hash: Hash) -> Option<PathBuf> {
        if let Err(error) = self.unpack(hash) {
            tracing::warn!(%error, %hash, "cannot write the file of a packed piece");
        }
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
        let (_, size, ..) = stamp;
        if size >= REMEMBERED_FROM_BYTES {
            locked(&self.verified).insert(hash, (stamp, Instant::now()));
        }
    }

    pub(crate) fn cache(&self, piece: Received) -> Result<PathBuf, Error> {
        self.partials.remove(piece.hash);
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

    /// Evicts the least recently used pieces if the cache is too large or the disk too full.
    fn shrink_cache(&self) -> io::Result<()> {
        let shortage = self.shortage()?;
        let least = self.min_cache_bytes()?;
        let mut cache = locked(&self.cache);
        let limit = cache.bytes.saturating_sub(shortage).clamp(least, MAX_CACHE_BYTES);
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
            locked(&self.segments).remove(&hash);
            cache.bytes -= size;
        }
        Ok(())
    }

    /// The pieces of which this node has a durable copy.
    pub(crate) fn list(&self) -> io::Result<HashSet<Hash>> {
        // In this order, a piece that is unpacked meanwhile is in one of the two.
        let mut hashes: HashSet<Hash> = locked(&self.packed).pieces.keys().copied().collect();
        for entry in fs::read_dir(self.dir.join("pieces"))? {
            hashes.extend(entry?.file_name().to_str().and_then(Hash::from_hex));
        }
        Ok(hashes)
    }

    /// Deletes the copies that every call during `grace` has named as unwanted.
    pub(crate) fn sweep(&self, now_unwanted: &HashSet<Hash>, grace: Duration) -> Result<(), Error> {
        self.partials.remove_unused();
        prune(&mut locked(&self.verified), |(_, at)| at.elapsed() < VERIFIED_FOR);
        locked(&self.unwanted).retain(|hash, _| now_unwanted.contains(hash));
        for hash in now_unwanted {
            let mut unwanted = locked(&self.unwanted);
            if unwanted.entry(*hash).or_insert_with(Instant::now).elapsed() > grace {
                self.delete(*hash)?;
            }
        }
        Ok(self.shrink_cache()?)
    }
}

#[cfg(test)]
mod tests;
