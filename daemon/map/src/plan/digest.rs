//! The hashes that keys are made of.

use gaggle_base::listing::Entry;
use std::path::Path;

/// 80 bits: keys appear in every item of the Workflow, whose size is limited.
const DIGITS: usize = 20;

pub(crate) fn digest<T: AsRef<[u8]>>(parts: impl IntoIterator<Item = T>) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(blake3::hash(part.as_ref()).as_bytes());
    }
    hasher.finalize().to_hex()[..DIGITS].into()
}

/// Whether a name is such a hash.
pub(crate) fn is_digest(name: &str) -> bool {
    name.len() == DIGITS && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The content of a file or link in a volume, by the hashes of its parts.
pub(crate) fn of_entry(entry: &Entry) -> String {
    digest(entry.parts.iter().map(|(size, hash)| format!("{size} {}", hash.as_deref().unwrap_or_default())))
}

/// The name under which the user's cache keeps information about a canonical path.
pub(crate) fn cache_name(path: &Path) -> String {
    digest([path.as_os_str().as_encoded_bytes()])
}
