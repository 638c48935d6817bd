//! The hashes of local files.

use crate::event::{Activity, Event, Events};
use crate::plan::{Files, Item, Source, Version, cache_name, digest};
use anyhow::{Context, Result};
use gaggle_base::platform::to_bytes;
use gaggle_client_base::platform;
use gaggle_client_base::volume::{Local, printable};
use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// Smaller files are hashed about as fast as a note is read.
const MIN_NOTED_BYTES: u64 = 1 << 20;
/// FAT keeps times in steps of two seconds.
const SETTLED_AFTER: Duration = Duration::from_secs(3);

pub(crate) struct Hasher {
    pub cache: Option<PathBuf>,
    pub events: Events,
}

impl Hasher {
    /// Reads each file only once, and a large one only if it has changed since a run noted its hash in the cache.
    pub(crate) fn hash(self, items: Vec<Item>, included: Vec<Local>) -> Result<(Vec<Item>, Files)> {
        let Self { cache, events } = self;
        let _shown = events.begin(Activity::Counting { verb: "reading", noun: "files", total: items.len() });
        let mut versions = HashMap::<PathBuf, Version>::new();
        let mut content = |path: &Path| {
            if !versions.contains_key(path) {
                let unreadable = || format!("cannot read {}", printable(path));
                versions.insert(path.into(), version(path, cache.as_deref()).with_context(unreadable)?);
            }
            anyhow::Ok(versions[path].content.clone())
        };
        let mut parts = Vec::new();
        for Local { relative, source, metadata } in &included {
            let content = if metadata.is_symlink() {
                digest([b"link", &*to_bytes(&fs::read_link(source)?)])
            } else if metadata.is_file() {
                format!("{} {}", content(source)?, if platform::is_executable(metadata) { 0o100 } else { 0 })
            } else {
                continue;
            };
            parts.extend([to_bytes(relative).into_owned(), content.into()]);
        }
        for item in &items {
            if let Some(Source::File(path)) = item.input.as_ref().map(|input| &input.source) {
                content(path)?;
            }
            events.send(Event::Counted(1));
        }
        Ok((items, Files { versions, includes: (!included.is_empty()).then(|| (digest(parts), included)) }))
    }
}

fn version(path: &Path, cache: Option<&Path>) -> io::Result<Version> {
    let file = fs::metadata(path)?;
    let note = cache.and_then(|cache| Note::of(cache, path, &file));
    let content = match note.as_ref().and_then(Note::recall) {
        Some(content) => content,
        None => {
            let content =
                digest([blake3::Hasher::new().update_reader(File::open(path)?)?.finalize().as_bytes()]);
            // Without a note, the next run only takes longer.
            _ = note.map(|note| note.remember(&content));
            content
        }
    };
    let is_executable = platform::is_executable(&file);
    Ok(Version { content, size: file.len(), modified: file.modified()?, is_executable })
}

/// A file's hash as it is kept for later runs: a link, named after the file's path, whose target is the file's state
/// and then the hash.
struct Note {
    link: PathBuf,
    state: String,
}

impl Note {
    /// `None` if the file is small, or so fresh that another write could leave its times as they are.
    fn of(cache: &Path, path: &Path, file: &Metadata) -> Option<Self> {
        let (second, state) = platform::last_change(file)?;
        let changed = UNIX_EPOCH + Duration::from_secs(second.try_into().ok()?);
        if file.len() < MIN_NOTED_BYTES || changed.elapsed().ok()? < SETTLED_AFTER {
            return None;
        }
        Some(Self { link: cache.join("hashes").join(cache_name(&path.canonicalize().ok()?)), state })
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
