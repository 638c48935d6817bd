//! The versions of local files: the hashes of those that are uploaded, and the stamps of those that are read in place.

use crate::event::{Activity, Event, Events};
use crate::plan::{Files, Input, Item, Version, WorkingDirectory, cache_name, digest};
use crate::spec::Spec;
use anyhow::{Context, Result};
use futures::channel::mpsc;
use futures::stream::LocalBoxStream;
use futures::{StreamExt, TryStreamExt};
use gaggle_base::platform::to_bytes;
use gaggle_base::served::Attributes;
use gaggle_client_base::platform;
use gaggle_client_base::volume::serve::attributes_of;
use gaggle_client_base::volume::{Local, printable};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::{self, File, Metadata};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

/// Smaller files are hashed about as fast as a note is read.
const MIN_NOTED_BYTES: u64 = 1 << 20;
/// FAT keeps times in steps of two seconds.
const SETTLED_AFTER: Duration = Duration::from_secs(3);

/// What was read of each file, in no particular order.
pub(crate) type Readings<T> = LocalBoxStream<'static, Result<(PathBuf, T)>>;
/// Hashes files, with the user's cache directory.
pub(crate) type Hasher = fn(Vec<PathBuf>, Option<PathBuf>) -> Readings<Version>;

/// The local files that a run names, each once: the path as it was given, and the absolute one.
fn local_files<'a>(items: &'a [Item], references: &'a [Arc<Input>]) -> Vec<(&'a Path, PathBuf)> {
    let inputs = references.iter().map(|input| &**input).chain(items.iter().flat_map(Item::inputs));
    let mut sources = HashSet::new();
    let mut seen = HashSet::new();
    let inputs = inputs.filter(|input| sources.insert(&input.source));
    inputs.flat_map(Input::local_files).filter(|(path, _)| seen.insert(*path)).collect()
}

/// The bytes of some files.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sizes {
    pub all: u64,
    /// Of those whose hash is not in the cache.
    pub unknown: u64,
    pub largest: u64,
}

/// Of the inputs and references that are uploaded. Reads no content.
pub(crate) fn sizes(spec: &Spec, items: &[Item], references: &[Arc<Input>]) -> Sizes {
    let cache = spec.host.cache.as_deref();
    let paths = if spec.sources.in_place { Vec::new() } else { local_files(items, references) };
    let mut sizes = Sizes::default();
    // A file that cannot be read is reported when it is hashed.
    for (path, file) in paths.iter().filter_map(|(path, _)| Some((path, fs::metadata(path).ok()?))) {
        let is_known = cache.and_then(|cache| Note::of(cache, path, &file)?.recall()).is_some();
        sizes.all = sizes.all.saturating_add(file.len());
        sizes.largest = sizes.largest.max(file.len());
        sizes.unknown = sizes.unknown.saturating_add(if is_known { 0 } else { file.len() });
    }
    sizes
}

/// What all tasks get.
#[derive(Default)]
pub(crate) struct Common {
    pub included: Vec<Local>,
    /// The files among those that only the reduce step gets.
    pub only_for_reduce: BTreeSet<PathBuf>,
    pub references: Vec<Arc<Input>>,
}

/// The files of a run, while they are hashed. What all tasks need comes first, and then the inputs in their order.
pub(crate) struct Hashing {
    files: Files,
    included: Vec<Local>,
    only_for_reduce: BTreeSet<PathBuf>,
    rest: Readings<Version>,
    /// The number of files that have yet to be hashed.
    pub left: usize,
    /// Of those that have been.
    pub bytes: u64,
}

impl Hashing {
    /// Returns once the files that are read in place have their stamps.
    pub(crate) async fn start(
        spec: &Spec,
        items: &[Item],
        Common { included, only_for_reduce, references }: Common,
        hasher: Hasher,
        events: &Events,
    ) -> Result<Self> {
        let mut files = Files::default();
        files.references = references;
        let mut inputs = local_files(items, &files.references);
        let mut in_place = None;
        if spec.sources.in_place {
            let mut all =
                items.iter().flat_map(Item::inputs).chain(files.references.iter().map(|input| &**input));
            match all.any(Input::is_local) {
                true => in_place = Some(stamps(spec, std::mem::take(&mut inputs), events).await?),
                false => events.warn("--in-place has no effect, since no input is a local file"),
            }
        }
        let own = included.iter().filter(|file| file.metadata.is_file()).map(|file| &*file.source);
        let mut seen = HashSet::new();
        let paths = own.chain(inputs.iter().map(|(path, _)| *path)).filter(|path| seen.insert(*path));
        let paths: Vec<_> = paths.map(Path::to_owned).collect();
        files.in_place = in_place;
        Ok(Self {
            files,
            included,
            only_for_reduce,
            left: paths.len(),
            bytes: 0,
            rest: hasher(paths, spec.host.cache.clone()),
        })
    }

    /// Waits for the next file. May be cancelled.
    pub(crate) async fn step(&mut self) -> Result<()> {
        let (path, version) = self.rest.next().await.context("hashing ended early")??;
        self.left -= 1;
        self.bytes += version.size;
        self.files.versions.insert(path, version);
        Ok(())
    }

    /// How many of the first of these items have all their files hashed.
    pub(crate) fn ready(&self, items: &[Item]) -> usize {
        let has = |input: &Input| {
            input.local_files().iter().all(|(path, _)| self.files.versions.contains_key(*path))
        };
        let mut included = self.included.iter().filter(|file| file.metadata.is_file());
        let has_common = included.all(|file| self.files.versions.contains_key(&file.source))
            && self.files.references.iter().all(|input| has(input));
        items.iter().take_while(|item| has_common && item.inputs().all(has)).count()
    }

    /// The files so far, once some item is [ready](Self::ready).
    pub(crate) fn files(&self) -> Result<Files> {
        with_includes(self.files.clone(), self.included.clone(), &self.only_for_reduce)
    }

    pub(crate) async fn finish(mut self, events: &Events) -> Result<Files> {
        let _shown = events.begin(Activity::Counting { verb: "reading", noun: "files", total: self.left });
        while self.left > 0 {
            self.step().await?;
            events.send(Event::Counted(1));
        }
        with_includes(self.files, self.included, &self.only_for_reduce)
    }
}

fn with_includes(
    mut files: Files,
    mut included: Vec<Local>,
    only_for_reduce: &BTreeSet<PathBuf>,
) -> Result<Files> {
    if !only_for_reduce.is_empty() {
        files.reduce_includes = working_directory(&files, included.clone())?;
        // The directories above them stay only for other files.
        let theirs = HashSet::<&Path>::from_iter(only_for_reduce.iter().flat_map(|path| path.ancestors()));
        let others = included.iter().filter(|file| !theirs.contains(&*file.relative));
        let kept =
            HashSet::<PathBuf>::from_iter(others.flat_map(|file| file.relative.ancestors()).map(Into::into));
        included.retain(|file| kept.contains(&file.relative));
    }
    files.includes = working_directory(&files, included)?;
    Ok(files)
}

fn working_directory(files: &Files, included: Vec<Local>) -> Result<Option<WorkingDirectory>> {
    let mut parts = Vec::new();
    for Local { relative, source, metadata } in &included {
        let content = if metadata.is_symlink() {
            digest([b"link", &*to_bytes(&fs::read_link(source)?)])
        } else if metadata.is_file() {
            format!(
                "{} {}",
                files.versions[source].content,
                if platform::is_executable(metadata) { 0o100 } else { 0 }
            )
        } else {
            continue;
        };
        parts.extend([to_bytes(relative).into_owned(), content.into()]);
    }
    Ok((!included.is_empty()).then(|| (digest(parts), included)))
}

async fn stamps(
    spec: &Spec,
    files: Vec<(&Path, PathBuf)>,
    events: &Events,
) -> Result<HashMap<PathBuf, Attributes>> {
    let _shown = events.begin(Activity::Counting { verb: "reading", noun: "files", total: files.len() });
    let absolute: HashMap<_, _> =
        files.into_iter().map(|(path, absolute)| (path.to_owned(), absolute)).collect();
    let host = spec.host.name.clone();
    let paths = absolute.keys().cloned().collect();
    let readings = read_each(paths, move |path| attributes_of(&host, &absolute[path]));
    readings.inspect(|_| events.send(Event::Counted(1))).try_collect().await
}

/// A [`Hasher`] that reads a large file only if it has changed since a run noted its hash in the cache.
pub(crate) fn on_all_cores(paths: Vec<PathBuf>, cache: Option<PathBuf>) -> Readings<Version> {
    read_each(paths, move |path| version(path, cache.as_deref()))
}

/// Takes the files in their order, on threads that the process does not wait for after Ctrl-C. They end with the stream.
pub(crate) fn read_each<T: Send + 'static>(
    paths: Vec<PathBuf>,
    read: impl Fn(&Path) -> io::Result<T> + Send + Sync + 'static,
) -> Readings<T> {
    let threads = thread::available_parallelism().map_or(1, usize::from).min(paths.len());
    let shared = Arc::new((paths, AtomicUsize::new(0), read));
    let (sender, readings) = mpsc::unbounded();
    for (shared, sender) in std::iter::repeat_n((shared, sender), threads) {
        thread::spawn(move || {
            let (paths, next, read) = &*shared;
            while let Some(path) = paths.get(next.fetch_add(1, Relaxed)) {
                let value = read(path).with_context(|| format!("cannot read {}", printable(path)));
                if sender.unbounded_send(value.map(|value| (path.clone(), value))).is_err() {
                    return;
                }
            }
        });
    }
    readings.boxed_local()
}

pub(crate) fn version(path: &Path, cache: Option<&Path>) -> io::Result<Version> {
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
