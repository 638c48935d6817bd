//! Hashes of text, of local files and of files in volumes.

use crate::platform;
use crate::volume::printable;
use anyhow::{Context, Result, ensure};
use gaggle_base::listing::Entry;
use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, io};

/// 80 bits: keys appear in every item of the Workflow, whose size is limited.
const DIGITS: usize = 20;
/// Smaller files are hashed about as fast as a note is read.
const MIN_NOTED_BYTES: u64 = 1 << 20;
/// FAT keeps times in steps of two seconds.
const SETTLED_AFTER: Duration = Duration::from_secs(3);

pub fn digest<T: AsRef<[u8]>>(parts: impl IntoIterator<Item = T>) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(blake3::hash(part.as_ref()).as_bytes());
    }
    hasher.finalize().to_hex()[..DIGITS].into()
}

/// The content of a file or link in a volume, by the hashes of its parts.
pub fn of_entry(entry: &Entry) -> String {
    digest(entry.parts.iter().map(|(size, hash)| format!("{size} {}", hash.as_deref().unwrap_or_default())))
}

/// Where the user's cache keeps one kind of information about a local path.
pub fn cache_entry(kind: &str, path: &Path) -> Option<PathBuf> {
    let cache = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let cache = cache.or_else(|| Some(env::home_dir()?.join(".cache")))?;
    let name = digest([fs::canonicalize(path).ok()?.as_os_str().as_encoded_bytes()]);
    Some(cache.join("gaggle").join(kind).join(name))
}

/// Size and modification time.
type Stamp = (u64, SystemTime);

fn stamp(path: &Path) -> io::Result<Stamp> {
    fs::metadata(path).and_then(|metadata| Ok((metadata.len(), metadata.modified()?)))
}

/// A file's hash as it is kept for later runs: a link, named after the file's path, whose target is the file's state
/// and then the hash.
struct Note {
    link: PathBuf,
    state: String,
}

impl Note {
    /// `None` if the file is small, or so fresh that another write could leave its times as they are.
    fn of(path: &Path, file: &Metadata) -> Option<Self> {
        let (second, state) = platform::last_change(file)?;
        let changed = UNIX_EPOCH + Duration::from_secs(second.try_into().ok()?);
        if file.len() < MIN_NOTED_BYTES || changed.elapsed().ok()? < SETTLED_AFTER {
            return None;
        }
        Some(Self { link: cache_entry("hashes", path)?, state })
    }

    fn recall(&self) -> Option<String> {
        Some(fs::read_link(&self.link).ok()?.to_str()?.strip_prefix(&self.state)?.to_owned())
    }

    fn remember(&self, content: &str) -> io::Result<()> {
        self.link.parent().map(platform::create_dir_all).transpose()?;
        // If an earlier note stays, making the link fails.
        _ = fs::remove_file(&self.link);
        platform::symlink(format!("{}{content}", self.state), &self.link)
    }
}

/// The local files that were hashed.
#[derive(Default)]
pub struct Hashed(HashMap<PathBuf, (Stamp, String)>);

impl Hashed {
    /// Reads a file only once, and a large one only if it has changed since an earlier run.
    pub fn content(&mut self, path: &Path) -> Result<String> {
        if let Some((_, content)) = self.0.get(path) {
            return Ok(content.clone());
        }
        let read = || {
            let metadata = fs::metadata(path)?;
            let note = Note::of(path, &metadata);
            let content = match note.as_ref().and_then(Note::recall) {
                Some(content) => content,
                None => {
                    let hash = blake3::Hasher::new().update_reader(File::open(path)?)?.finalize();
                    let content = digest([hash.as_bytes()]);
                    // Without a note, the next run only takes longer.
                    _ = note.map(|note| note.remember(&content));
                    content
                }
            };
            io::Result::Ok(((metadata.len(), metadata.modified()?), content))
        };
        let (stamp, content) = read().with_context(|| format!("cannot read {}", printable(path)))?;
        self.0.insert(path.into(), (stamp, content.clone()));
        Ok(content)
    }

    pub fn size(&self, path: &Path) -> Option<u64> {
        self.0.get(path).map(|((size, _), _)| *size)
    }

    /// The content that was hashed.
    pub fn read(&self, path: &Path) -> Result<Vec<u8>> {
        let bytes = fs::read(path).with_context(|| format!("cannot read {}", printable(path)))?;
        let is_same =
            self.0.get(path).is_some_and(|(_, then)| *then == digest([blake3::hash(&bytes).as_bytes()]));
        ensure!(is_same, "{} changed while it was read; repeat the command", printable(path));
        Ok(bytes)
    }

    pub fn has_changed(&self, path: &Path) -> bool {
        self.0.get(path).is_some_and(|(then, _)| stamp(path).ok() != Some(*then))
    }
}
