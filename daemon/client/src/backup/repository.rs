//! The directory or bucket that holds backups.
//!
//! | Key | Contents |
//! |---|---|
//! | `pieces/H/HASH` | A part of a file, or a volume's list of files, named by its BLAKE3 hash. `H` is the hash's first digit |
//! | `backups/TIME.json` | A [`Manifest`](super::manifest::Manifest). It is written last |

use crate::failure::Usage;
use crate::platform;
use anyhow::{Context, bail, ensure};
use futures::TryStreamExt;
use gaggle_base::bucket::Bucket;
use gaggle_base::files::{self, Flush};
use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

const DIGITS: &str = "0123456789abcdef";

#[derive(Clone)]
pub enum Repository {
    Directory(PathBuf),
    Bucket { bucket: Arc<Bucket>, name: String, prefix: String },
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(dir) => dir.display().fmt(f),
            Self::Bucket { name, prefix, .. } => write!(f, "s3://{name}/{prefix}"),
        }
    }
}

fn piece_key(hash: &str) -> anyhow::Result<String> {
    ensure!(blake3::Hash::from_hex(hash).is_ok(), "the backup names {hash:?}, which is not a hash");
    Ok(format!("pieces/{}/{hash}", &hash[..1]))
}

impl Repository {
    pub fn parse(location: &OsStr) -> anyhow::Result<Self> {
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
    pub fn prepare(&self) -> anyhow::Result<()> {
        let Self::Directory(top) = self else { return Ok(()) };
        let parent = top.parent().unwrap_or(top);
        ensure!(parent.is_dir(), "there is no directory {}; mount its disk, or create it", parent.display());
        let dirs = DIGITS.chars().map(|digit| format!("pieces/{digit}")).chain(["backups".into()]);
        for dir in dirs.map(|dir| top.join(dir)) {
            platform::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        }
        Ok(())
    }

    /// The names of the backups, oldest first.
    pub async fn backups(&self) -> anyhow::Result<Vec<String>> {
        let files = self.list("backups").await?;
        // A Mac leaves files named `._NAME` on a foreign disk.
        let files = files.iter().filter(|file| !file.starts_with('.'));
        let mut names: Vec<String> =
            files.filter_map(|file| file.strip_suffix(".json").map(Into::into)).collect();
        names.sort();
        Ok(names)
    }

    pub async fn read_backup(&self, name: &str) -> anyhow::Result<Vec<u8>> {
        self.get(&format!("backups/{name}.json")).await
    }

    /// Finishes a backup, once its pieces are durable.
    pub async fn write_backup(&self, name: &str, manifest: Vec<u8>) -> anyhow::Result<()> {
        self.sync(
            DIGITS.chars().map(|digit| format!("pieces/{digit}")).chain(["pieces".into(), String::new()]),
        )?;
        self.put(&format!("backups/{name}.json"), manifest).await?;
        self.sync(["backups".into()])
    }

    pub async fn pieces(&self) -> anyhow::Result<HashSet<String>> {
        let mut hashes = HashSet::new();
        for digit in DIGITS.chars() {
            hashes.extend(self.list(&format!("pieces/{digit}")).await?);
        }
        Ok(hashes)
    }

    pub async fn read_piece(&self, hash: &str) -> anyhow::Result<Vec<u8>> {
        let key = piece_key(hash)?;
        let bytes = self.get(&key).await?;
        ensure!(
            blake3::hash(&bytes).to_hex().as_str() == hash,
            "{key} in {self} is damaged; delete it, so that the next backup writes it again"
        );
        Ok(bytes)
    }

    pub async fn write_piece(&self, hash: &str, bytes: Vec<u8>) -> anyhow::Result<()> {
        self.put(&piece_key(hash)?, bytes).await
    }

    async fn list(&self, dir: &str) -> anyhow::Result<Vec<String>> {
        let names = match self {
            Self::Directory(top) => match fs::read_dir(top.join(dir)) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
                entries => entries.and_then(|entries| {
                    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
                }),
            },
            Self::Bucket { bucket, prefix, .. } => {
                let keys = bucket.list(&format!("{prefix}{dir}")).await;
                keys.map(|keys| {
                    keys.iter().filter_map(|key| key.rsplit('/').next().map(Into::into)).collect()
                })
            }
        };
        names.with_context(|| format!("cannot list {dir} in {self}"))
    }

    async fn get(&self, key: &str) -> anyhow::Result<Vec<u8>> {
        let bytes = async {
            match self {
                Self::Directory(top) => tokio::fs::read(top.join(key)).await,
                Self::Bucket { bucket, prefix, .. } => {
                    bucket
                        .get(&format!("{prefix}{key}"))
                        .await?
                        .ok_or(ErrorKind::NotFound)?
                        .1
                        .try_concat()
                        .await
                }
            }
        };
        bytes.await.with_context(|| format!("cannot read {key} in {self}"))
    }

    /// The key appears only with its whole content.
    async fn put(&self, key: &str, bytes: Vec<u8>) -> anyhow::Result<()> {
        let written = match self {
            Self::Directory(top) => {
                let top = top.clone();
                let key = PathBuf::from(key);
                tokio::task::spawn_blocking(move || write_file(&top, &key, &bytes)).await?
            }
            Self::Bucket { bucket, prefix, .. } => {
                bucket.put(&format!("{prefix}{key}"), bytes.len() as u64, &bytes[..]).await
            }
        };
        written.with_context(|| format!("cannot write {key} in {self}"))
    }

    fn sync(&self, dirs: impl IntoIterator<Item = String>) -> anyhow::Result<()> {
        let Self::Directory(top) = self else { return Ok(()) };
        for dir in dirs {
            match platform::sync_directory(&top.join(dir)) {
                // Windows and some network file systems cannot sync a directory.
                Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {}
                synced => synced.with_context(|| format!("cannot sync {self}"))?,
            }
        }
        Ok(())
    }
}

/// Only its owner can read the file.
fn write_file(top: &Path, key: &Path, bytes: &[u8]) -> io::Result<()> {
    files::replace(&top.join(key), bytes, Flush::Data)?;
    platform::give_to_invoker(top, [key])
}
