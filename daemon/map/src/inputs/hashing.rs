//! The versions of local files: the hashes of those that are uploaded, and the stamps of those that are read in place.

use crate::event::{Activity, Event, Events};
use crate::plan::{Files, Input, Item, Source, Version, cache_name, digest};
use anyhow::{Context, Result};
use gaggle_base::platform::to_bytes;
use gaggle_client_base::platform;
use gaggle_client_base::volume::serve::attributes_of;
use gaggle_client_base::volume::{Local, printable};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

/// Smaller files are hashed about as fast as a note is read.
const MIN_NOTED_BYTES: u64 = 1 << 20;
/// FAT keeps times in steps of two seconds.
const SETTLED_AFTER: Duration = Duration::from_secs(3);

pub(crate) struct Hasher {
    pub cache: Option<PathBuf>,
    pub events: Events,
    /// This computer's name, if inputs are read in place.
    pub in_place: Option<OsString>,
}

impl Hasher {
    /// Reads each file only once, and a large one only if it has changed since a run noted its hash in the cache.
    pub(crate) fn hash(self, items: Vec<Item>, included: Vec<Local>) -> Result<(Vec<Item>, Files)> {
        let Self { cache, events, in_place: host } = self;
        let inputs = items.iter().filter_map(|item| match item.input.as_deref()? {
            Input { source: Source::File(path), origin, .. } => Some((&**path, &**origin)),
            _ => None,
        });
        let mut inputs: BTreeMap<_, _> = inputs.collect();
        let mut in_place = HashMap::new();
        if let Some(host) = host {
            if inputs.is_empty() {
                events.warn("--in-place has no effect, since no input is a local file");
            }
            in_place = read_each(inputs.keys().copied().collect(), &events, |path| {
                attributes_of(&host, inputs[path])
            })?;
            inputs.clear();
        }
        let files = included.iter().filter(|file| file.metadata.is_file()).map(|file| &*file.source);
        let files = files.chain(inputs.into_keys()).collect();
        let versions = read_each(files, &events, |path| version(path, cache.as_deref()))?;
        let mut parts = Vec::new();
        for Local { relative, source, metadata } in &included {
            let content = if metadata.is_symlink() {
                digest([b"link", &*to_bytes(&fs::read_link(source)?)])
            } else if metadata.is_file() {
                format!(
                    "{} {}",
                    versions[source].content,
                    if platform::is_executable(metadata) { 0o100 } else { 0 }
                )
            } else {
                continue;
            };
            parts.extend([to_bytes(relative).into_owned(), content.into()]);
        }
        let includes = (!included.is_empty()).then(|| (digest(parts), included));
        Ok((items, Files { versions, in_place, includes }))
    }
}

/// Reads the files on all cores, and stops at the first error.
fn read_each<T: Send>(
    paths: BTreeSet<&Path>,
    events: &Events,
    read: impl Fn(&Path) -> io::Result<T> + Sync,
) -> Result<HashMap<PathBuf, T>> {
    let _shown = events.begin(Activity::Counting { verb: "reading", noun: "files", total: paths.len() });
    let paths = Vec::from_iter(paths);
    let next = AtomicUsize::new(0);
    let work = || {
        let mut found = Vec::new();
        while let Some(path) = paths.get(next.fetch_add(1, Relaxed)) {
            let value = read(path).inspect_err(|_| next.store(paths.len(), Relaxed));
            found.push((
                path.to_path_buf(),
                value.with_context(|| format!("cannot read {}", printable(path)))?,
            ));
            events.send(Event::Counted(1));
        }
        anyhow::Ok(found)
    };
    let threads = thread::available_parallelism().map_or(1, usize::from).min(paths.len());
    thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        let found =
            workers.into_iter().map(|worker| worker.join().unwrap_or_else(|panic| resume_unwind(panic)));
        Ok(found.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
    })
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
