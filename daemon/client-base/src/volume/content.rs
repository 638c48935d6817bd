//! Comparing local files with listed ones. A shared volume lists BLAKE3 hashes of parts, and a Kubernetes claim one SHA-256.

use gaggle_base::listing::Entry;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io;

/// Marks the only part of an [`Entry`] as hashed with SHA-256.
const PREFIX: &str = "sha256:";

/// The file's SHA-256, in hexadecimal.
pub fn sha256(mut file: File) -> io::Result<String> {
    let mut hasher = Sha256::new();
    io::copy(&mut file, &mut hasher)?;
    Ok(format!("{:x}", hasher.finalize()))
}

/// Describes the entry's content by this SHA-256.
pub fn set_sha256(entry: &mut Entry, hash: &str) {
    entry.parts = vec![(entry.size, Some(format!("{PREFIX}{hash}")))];
}

/// The hash that [`set_sha256`] has set.
pub fn sha256_of(entry: &Entry) -> Option<&str> {
    entry.parts.first()?.1.as_deref()?.strip_prefix(PREFIX)
}

/// Whether a local file has the entry's content.
pub fn has_content(entry: &Entry, file: File) -> io::Result<bool> {
    match sha256_of(entry) {
        Some(hash) => Ok(file.metadata()?.len() == entry.size && sha256(file)? == hash),
        None => entry.matches(file),
    }
}
