//! A backup's index, which holds its [`Manifest`], and the listings of its volumes. Each is stored twice.

use super::checksum;
use super::fault::{Fault, Unusable, remedy};
use super::manifest::{FORMAT, File, Manifest, Volume};
use super::objects::only_namespace;
use super::repository::{Repository, index_keys, listing_keys};
use anyhow::{Context, ensure};
use gaggle_base::listing::Listed;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::HashMap;
use std::fmt;

/// Content of which at least one copy is intact.
pub(super) struct Stored<T> {
    pub content: T,
    pub bytes: Vec<u8>,
    /// What is wrong with the other copy.
    pub fault: Option<Unusable>,
}

impl<T> Stored<T> {
    pub(crate) fn warn_of_fault(&self, repository: &Repository) {
        if let Some(fault) = &self.fault {
            eprintln!("Warning: {fault}, but its other copy is intact; {}", remedy(repository));
        }
    }
}

pub(super) struct Index {
    pub manifest: Manifest,
    /// Backups of release 0.3.0 have none, and no second copies.
    pub(crate) has_checksum: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unreadable {
    Format(u32),
    Unusable(Unusable),
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Format(format) => {
                write!(f, "it has format {format}, and this release reads {FORMAT}; upgrade gaggle")
            }
            Self::Unusable(file) => file.fmt(f),
        }
    }
}

impl Index {
    fn decode(key: &str, bytes: &[u8]) -> Result<Self, Unreadable> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        let damaged = || Unreadable::Unusable(Fault::Damaged.of(key));
        let Header { format } = serde_json::from_slice(bytes).map_err(|_| damaged())?;
        if format != FORMAT {
            return Err(Unreadable::Format(format));
        }
        let mut manifest: Manifest = serde_json::from_slice(bytes).map_err(|_| damaged())?;
        let has_checksum = checksum::is_correct(bytes);
        if !has_checksum {
            // Release 0.3.0 wrote three fields. An index with more has lost its checksum, or does not match it.
            let fields: HashMap<String, IgnoredAny> = serde_json::from_slice(bytes).map_err(|_| damaged())?;
            if fields.len() > 3 {
                return Err(damaged());
            }
            manifest.series.namespace = only_namespace(&manifest.objects).map(Into::into);
        }
        Ok(Self { manifest, has_checksum })
    }

    pub(super) async fn read(
        repository: &Repository,
        name: &str,
    ) -> anyhow::Result<Result<Stored<Self>, Unreadable>> {
        let read = async |key: &str| {
            let bytes = repository.get(key).await?.map_err(Unreadable::Unusable);
            anyhow::Ok(bytes.and_then(|bytes| Ok((Self::decode(key, &bytes)?, bytes))))
        };
        let [first_key, second_key] = index_keys(name);
        let fault = |key: &str, other: Result<_, Unreadable>| match other {
            Err(Unreadable::Unusable(file)) => Some(file),
            _ => Some(Fault::Damaged.of(key)),
        };
        let ((content, bytes), fault) = match (read(&first_key).await?, read(&second_key).await?) {
            (Ok(first), Ok(second)) if first.1 == second.1 => (first, None),
            (Ok(first), other) if first.0.has_checksum => (first, fault(&second_key, other)),
            (other, Ok(second)) => (second, fault(&first_key, other)),
            (Ok(first), Err(_)) => (first, None),
            (Err(Unreadable::Unusable(Unusable { fault: Fault::Missing, .. })), Err(why))
            | (Err(_), Err(why @ Unreadable::Format(_)))
            | (Err(why), Err(_)) => return Ok(Err(why)),
        };
        Ok(Ok(Stored { content, bytes, fault }))
    }

    /// Finishes a backup, once its pieces are durable.
    pub(super) async fn write(
        repository: &Repository,
        name: &str,
        manifest: &Manifest,
    ) -> anyhow::Result<()> {
        let bytes = checksum::encode(manifest)?;
        ensure!(
            Self::decode(name, &bytes).is_ok(),
            "an object is nested too deeply to be read back from a backup; use -n to leave out its namespace"
        );
        repository.sync()?;
        for key in index_keys(name) {
            repository.put(&key, bytes.clone()).await?;
        }
        repository.sync()
    }

    pub(super) async fn listing(
        &self,
        repository: &Repository,
        volume: &Volume,
    ) -> anyhow::Result<Result<Stored<Vec<File>>, Unusable>> {
        let [first_key, second_key] = listing_keys(&volume.listing);
        let first = repository.get_checked(&first_key, &volume.listing).await?;
        let second = repository.get_checked(&second_key, &volume.listing).await?;
        let (bytes, fault) = match (first, second) {
            (Ok(bytes), second) => (bytes, second.err().filter(|_| self.has_checksum)),
            (Err(fault), Ok(bytes)) => (bytes, Some(fault)),
            (Err(fault), Err(_)) => return Ok(Err(fault)),
        };
        let listed: Vec<Listed> = serde_json::from_slice(&bytes)
            .with_context(|| format!("cannot understand the listing {first_key}; upgrade gaggle"))?;
        let files = listed.into_iter().map(|listed| (listed.entry, listed.details));
        Ok(Ok(Stored { content: files.collect(), bytes, fault }))
    }

    /// A volume's files, for a restore.
    pub(super) async fn files(&self, repository: &Repository, volume: &Volume) -> anyhow::Result<Vec<File>> {
        let listing = self.listing(repository, volume).await?.context("its list of files is lost")?;
        listing.warn_of_fault(repository);
        Ok(listing.content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seed has the form of release 0.3.0, since no mutation would keep a checksum correct.
    #[test]
    fn fuzz_backup_indexes() {
        let seed = r#"{"format": 1, "objects": [{"collection": "c", "object": {"kind": "PersistentVolumeClaim",
            "metadata": {"name": "v", "namespace": "n"}, "status": {"phase": "Bound"}}}],
            "volumes": [{"namespace": "n", "name": "v", "listing": "1", "bytes": 2, "missing": ["m"]}]}"#;
        assert!(Index::decode("seed", seed.as_bytes()).is_ok());
        gaggle_fuzz::run([seed], |bytes| {
            let Ok(index) = Index::decode("old", bytes) else { return };
            let saved = Index::decode("new", &checksum::encode(&index.manifest).unwrap()).unwrap();
            assert!(saved.has_checksum);
            assert_eq!(saved.manifest.summary(), index.manifest.summary());
        });
    }
}
