//! Hashes of text, of local files and of files in volumes.

use crate::volume::printable;
use anyhow::{Context, Result};
use gaggle_base::listing::Entry;
use std::collections::HashMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// 80 bits: keys appear in every item of the Workflow, whose size is limited.
pub fn digest<T: AsRef<[u8]>>(parts: impl IntoIterator<Item = T>) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(blake3::hash(part.as_ref()).as_bytes());
    }
    hasher.finalize().to_hex()[..20].into()
}

/// The content of a file or link in a volume, by the hashes of its parts.
pub fn of_entry(entry: &Entry) -> String {
    digest(entry.parts.iter().map(|(size, hash)| format!("{size} {}", hash.as_deref().unwrap_or_default())))
}

/// Size and modification time.
type Stamp = (u64, SystemTime);

fn stamp(path: &Path) -> std::io::Result<Stamp> {
    fs::metadata(path).and_then(|metadata| Ok((metadata.len(), metadata.modified()?)))
}

/// The local files that were hashed.
#[derive(Default)]
pub struct Hashed(HashMap<PathBuf, (Stamp, String)>);

impl Hashed {
    /// Reads each file only once.
    pub fn content(&mut self, path: &Path) -> Result<String> {
        if let Some((_, content)) = self.0.get(path) {
            return Ok(content.clone());
        }
        let read = || {
            std::io::Result::Ok((
                stamp(path)?,
                blake3::Hasher::new().update_reader(File::open(path)?)?.finalize(),
            ))
        };
        let (stamp, hash) = read().with_context(|| format!("cannot read {}", printable(path)))?;
        let content = digest([hash.as_bytes()]);
        self.0.insert(path.into(), (stamp, content.clone()));
        Ok(content)
    }

    pub fn has_changed(&self, path: &Path) -> bool {
        self.0.get(path).is_some_and(|(then, _)| stamp(path).ok() != Some(*then))
    }
}
