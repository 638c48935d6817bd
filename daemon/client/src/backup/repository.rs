//! The directory or bucket that holds backups. docs/backup.md describes its keys.

use super::fault::{Fault, Outage, Unusable};
use anyhow::{Context, bail, ensure};
use futures::TryStreamExt;
use gaggle_base::bucket::Bucket;
use gaggle_base::files::{self, Flush};
use gaggle_base::web::{self, Waiting, through_outages};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::platform;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::ffi::OsStr;
use std::fs::{self, DirEntry, Metadata};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::time::SystemTime;
use std::{fmt, io};

/// The second copies of indexes and listings. Release 0.3.0 does not look there.
pub(crate) const COPIES: &str = "copies";
pub(crate) const LOCKS: &str = "locks";
const INDEXES: &str = "backups";

#[derive(Clone)]
pub(super) enum Repository {
    Directory(PathBuf),
    Bucket { bucket: Arc<Bucket>, name: String, prefix: String },
}

/// What is known of a file without reading it. Writing to the file changes it; decay of the disk does not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub size: u64,
    pub modified: (u64, u32),
    /// The inode's time, which a program cannot set back.
    changed: (i64, i64),
}

impl Stamp {
    fn new(size: u64, modified: SystemTime) -> Self {
        let modified = modified.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Self { size, modified: (modified.as_secs(), modified.subsec_nanos()), changed: (0, 0) }
    }

    fn of(file: &Metadata) -> io::Result<Self> {
        #[cfg(unix)]
        use std::os::unix::fs::MetadataExt;
        Ok(Self {
            #[cfg(unix)]
            changed: (file.ctime(), file.ctime_nsec()),
            ..Self::new(file.len(), file.modified()?)
        })
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(dir) => dir.display().fmt(f),
            Self::Bucket { name, prefix, .. } => write!(f, "s3://{name}/{prefix}"),
        }
    }
}

pub(crate) fn is_hash(name: &str) -> bool {
    blake3::Hash::from_hex(name).is_ok()
}

pub(crate) fn piece_key(hash: &str) -> String {
    format!("pieces/{}/{hash}", hash.get(..1).unwrap_or_default())
}

pub(crate) fn index_keys(name: &str) -> [String; 2] {
    [INDEXES, COPIES].map(|dir| format!("{dir}/{name}.json"))
}

pub(crate) fn listing_keys(hash: &str) -> [String; 2] {
    [piece_key(hash), format!("{COPIES}/{hash}")]
}

fn piece_directories() -> impl Iterator<Item = String> {
    (0..16).map(|digit| format!("pieces/{digit:x}"))
}

/// All that hold content.
fn directories() -> impl Iterator<Item = String> {
    piece_directories().chain(["pieces", INDEXES, COPIES].map(Into::into))
}

impl Repository {
    pub(super) fn parse(location: &OsStr) -> anyhow::Result<Self> {
        match location.to_str().and_then(|text| text.split_once("://")) {
            Some(("s3", rest)) => {
                let (name, path) = rest.split_once('/').unwrap_or((rest, ""));
                let prefix =
                    path.split('/').filter(|part| !part.is_empty()).map(|part| format!("{part}/")).collect();
                Ok(Self::Bucket { bucket: Bucket::from_environment(name)?.into(), name: name.into(), prefix })
            }
            Some((scheme, _)) => {
                bail!(Usage(format!("{scheme}:// is not supported: name a directory or s3://BUCKET/PATH")))
            }
            None => Ok(Self::Directory(std::path::absolute(location)?)),
        }
    }

    /// Makes a directory ready for writing. Its parent must exist, or an unmounted disk would go unnoticed.
    pub(super) fn prepare(&self) -> anyhow::Result<()> {
        let Self::Directory(top) = self else { return Ok(()) };
        let parent = top.parent().unwrap_or(top);
        ensure!(parent.is_dir(), "there is no directory {}; mount its disk, or create it", parent.display());
        for dir in directories().chain([LOCKS.into()]).map(|dir| top.join(dir)) {
            platform::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        }
        Ok(())
    }

    /// Whether it is known that no other user can read what is written. That is never so in a bucket or on Windows.
    pub(super) fn is_private(&self) -> anyhow::Result<bool> {
        match self {
            Self::Directory(top) if cfg!(unix) => super::privacy::is_private(top),
            _ => Ok(false),
        }
    }

    /// The names of the backups, oldest first.
    pub(super) async fn backups(&self) -> anyhow::Result<Vec<String>> {
        let mut names = BTreeSet::new();
        for dir in [INDEXES, COPIES] {
            // A Mac leaves files named `._NAME` on a foreign disk.
            let files = self.list(dir).await?.into_keys().filter(|file| !file.starts_with('.'));
            names.extend(files.filter_map(|file| file.strip_suffix(".json").map(String::from)));
        }
        Ok(names.into_iter().collect())
    }

    /// By their hashes.
    pub(super) async fn pieces(&self) -> anyhow::Result<HashMap<String, Stamp>> {
        let mut pieces = HashMap::new();
        for dir in piece_directories() {
            let files = self.list(&dir).await?.into_iter();
            pieces.extend(files.filter(|(name, _)| is_hash(name) && dir.ends_with(&name[..1])));
        }
        Ok(pieces)
    }

    /// The keys of the temporary files of writes that are under way, or were killed.
    pub(crate) fn temporary_files(&self) -> anyhow::Result<Vec<String>> {
        let Self::Directory(top) = self else { return Ok(Vec::new()) };
        let mut keys = Vec::new();
        for dir in directories() {
            let files = entries(&top.join(&dir)).with_context(|| format!("cannot list {dir} in {self}"))?;
            let names = files.iter().map(name_of).filter(|name| name.starts_with(".tmp"));
            keys.extend(names.map(|name| format!("{dir}/{name}")));
        }
        Ok(keys)
    }

    /// The files directly in a directory, by their names.
    pub(super) async fn list(&self, dir: &str) -> anyhow::Result<HashMap<String, Stamp>> {
        let files = match self {
            Self::Directory(top) => {
                let dir = top.join(dir);
                let file = |entry: &DirEntry| {
                    let stamp = fs::metadata(entry.path()).and_then(|file| Stamp::of(&file));
                    (name_of(entry), stamp.unwrap_or_default())
                };
                tokio::task::spawn_blocking(move || Ok(entries(&dir)?.iter().map(file).collect())).await?
            }
            Self::Bucket { bucket, prefix, .. } => {
                let dir = format!("{prefix}{dir}/");
                patiently(|| bucket.objects(&dir)).await?.map(|objects| {
                    let files = objects.iter().filter_map(|object| {
                        let name = object.key.strip_prefix(&dir)?;
                        let is_file = !name.is_empty() && !name.contains('/');
                        is_file.then(|| (name.into(), Stamp::new(object.size, object.modified)))
                    });
                    files.collect()
                })
            }
        };
        files.with_context(|| format!("cannot list {dir} in {self}"))
    }

    /// The inner error concerns this file alone; after the outer one, there is no point in reading others.
    pub(super) async fn get(&self, key: &str) -> anyhow::Result<Result<Vec<u8>, Unusable>> {
        let bytes = match self {
            Self::Directory(top) => tokio::fs::read(top.join(key)).await,
            Self::Bucket { bucket, prefix, .. } => {
                let key = format!("{prefix}{key}");
                patiently(|| async {
                    bucket.get(&key).await?.ok_or(ErrorKind::NotFound)?.1.try_concat().await
                })
                .await?
            }
        };
        let fault = |error: io::Error| match (self, error.kind()) {
            (_, ErrorKind::NotFound) => Fault::Missing,
            (Self::Bucket { .. }, _) | (_, ErrorKind::PermissionDenied) => Fault::Refused(error.to_string()),
            _ => Fault::Unreadable(error.to_string()),
        };
        Ok(bytes.map_err(|error| fault(error).of(key)))
    }

    /// As [`Self::get`], for content with this hash.
    pub(crate) async fn get_checked(
        &self,
        key: &str,
        hash: &str,
    ) -> anyhow::Result<Result<Vec<u8>, Unusable>> {
        if !is_hash(hash) {
            return Ok(Err(Fault::Missing.of(key)));
        }
        let check = |bytes: Vec<u8>| match blake3::hash(&bytes).to_hex().as_str() == hash {
            true => Ok(bytes),
            false => Err(Fault::Damaged.of(key)),
        };
        Ok(self.get(key).await?.and_then(check))
    }

    pub(crate) async fn read_piece(&self, hash: &str) -> anyhow::Result<Result<Vec<u8>, Unusable>> {
        self.get_checked(&piece_key(hash), hash).await
    }

    /// The key appears only with its whole content.
    pub(super) async fn put(&self, key: &str, bytes: Vec<u8>) -> anyhow::Result<()> {
        let written = match self {
            Self::Directory(top) => {
                let top = top.clone();
                let key = PathBuf::from(key);
                tokio::task::spawn_blocking(move || write_file(&top, &key, &bytes)).await?
            }
            Self::Bucket { bucket, prefix, .. } => {
                let key = format!("{prefix}{key}");
                patiently(|| bucket.put(&key, bytes.len() as u64, &bytes[..])).await?
            }
        };
        written.with_context(|| format!("cannot write {key} in {self}"))
    }

    /// Succeeds also if there is no such file.
    pub(super) async fn delete(&self, key: &str) -> anyhow::Result<()> {
        let deleted = match self {
            Self::Directory(top) => tokio::fs::remove_file(top.join(key)).await,
            Self::Bucket { bucket, prefix, .. } => {
                let key = format!("{prefix}{key}");
                patiently(|| bucket.delete(&key)).await?
            }
        };
        match deleted {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            deleted => deleted.with_context(|| format!("cannot delete {key} in {self}")),
        }
    }

    /// Makes all writes and deletions so far durable.
    pub(super) fn sync(&self) -> anyhow::Result<()> {
        let Self::Directory(top) = self else { return Ok(()) };
        for dir in directories().chain([String::new()]) {
            match platform::sync_directory(&top.join(dir)) {
                // Windows and some network file systems cannot sync a directory.
                Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {}
                synced => synced.with_context(|| format!("cannot sync {self}"))?,
            }
        }
        Ok(())
    }
}

/// Repeats a request to a bucket while its server is away or busy. The inner error is any other.
async fn patiently<T, F>(request: impl Fn() -> F) -> Result<io::Result<T>, Outage>
where
    F: Future<Output = io::Result<T>>,
{
    static WARNING: Once = Once::new();
    let is_away = AtomicBool::new(false);
    let attempt = || async {
        let answer = request().await;
        let outage = answer.as_ref().err().filter(|error| web::Error::is_outage(*error));
        is_away.store(outage.is_some(), Ordering::Relaxed);
        if let Some(error) = outage {
            WARNING.call_once(|| eprintln!("Warning: {error}; retrying for up to 10 minutes"));
        }
        answer
    };
    match through_outages(&Waiting::default(), attempt).await {
        Err(error) if is_away.load(Ordering::Relaxed) => Err(Outage(error)),
        answer => Ok(answer),
    }
}

fn entries(dir: &Path) -> io::Result<Vec<DirEntry>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.collect(),
    }
}

fn name_of(entry: &DirEntry) -> String {
    entry.file_name().to_string_lossy().into_owned()
}

/// Only its owner can read the file, if the file system has modes.
fn write_file(top: &Path, key: &Path, bytes: &[u8]) -> io::Result<()> {
    let path = top.join(key);
    // A check of the file system can leave an empty directory in the place of a file.
    if path.is_dir() && !path.is_symlink() {
        fs::remove_dir(&path)?;
    }
    files::replace(&path, bytes, Flush::Data)?;
    platform::give_to_invoker(top, [key])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_busy_bucket_is_asked_again_and_a_refusing_one_is_not() {
        for (error, is_repeated) in
            [(web::Error::Unavailable("SlowDown".into()), true), (web::Error::Failed("denied".into()), false)]
        {
            let has_failed = AtomicBool::new(false);
            let request = || async {
                if has_failed.swap(true, Ordering::Relaxed) { Ok(()) } else { Err(error.clone().into()) }
            };
            assert_eq!(patiently(request).await.unwrap().is_ok(), is_repeated);
        }
    }
}
