//! A stored result, its seal, and the local paths of its files.

use super::digest::{digest, of_entry};
use super::layout::{DONE, INPUTS, LOG, OUTPUT, REDUCED};
use super::tasks::Task;
use gaggle_base::listing::{Entry, Kind, escape};
use gaggle_base::platform::{to_bytes, to_path};
use gaggle_client_base::volume::{Local, path_of};
use gaggle_worker::facts::Facts;
use std::collections::{BTreeMap, HashSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// What a task left whose command has succeeded.
#[derive(Clone, Default)]
pub(crate) struct Stored {
    pub key: String,
    pub workflow: String,
    /// With paths below its output directory, parents first.
    pub entries: Vec<Entry>,
    /// The content of its only file, if that is small and has no copy in the volume, as in a batch's journal.
    pub packed: Option<Vec<u8>>,
    /// Set if it is from another cluster or was pruned, and so is only in the output directory: its files there, unless it is packed.
    pub local: Option<Vec<Local>>,
    /// Set if it had a pod of its own, after release 0.3.0.
    pub facts: Option<Facts>,
    /// Set with `facts`. Its path is below the task's directory.
    pub log: Option<Entry>,
    seal: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Seal {
    Missing,
    Intact,
    /// The output was changed afterwards.
    Broken,
}

impl Stored {
    pub(crate) fn new(key: &str, workflow: &str, entries: Vec<Entry>) -> Self {
        Self { key: key.into(), workflow: workflow.into(), entries, ..Self::default() }
    }

    /// The result of a task that a journal holds. `suffix` follows its `{output}`.
    pub(crate) fn packed(task: &Task, workflow: &str, mtime_ns: i64, suffix: &str, content: Vec<u8>) -> Self {
        let entry = entry_of(escape(&to_bytes(&task.name)) + suffix, mtime_ns, &content);
        Self { packed: Some(content), ..Self::new(&task.key, workflow, vec![entry]) }
    }

    /// Where in the volume a local result is uploaded to.
    pub(crate) fn as_input(&self) -> String {
        format!("{INPUTS}/{}/{OUTPUT}", self.hash())
    }

    /// `entry` is at `path` in the task's directory.
    pub(crate) fn add(&mut self, path: &str, entry: &Entry) {
        if let Some((OUTPUT, path)) = path.split_once('/') {
            self.entries.push(Entry { path: path.into(), ..entry.clone() });
        } else if let Some(workflow) = path.strip_prefix(DONE) {
            self.workflow = workflow.into();
            self.seal = entry.target.clone();
        } else if let Some(facts) = path.strip_prefix(LOG) {
            self.facts = Facts::parse(facts);
            self.log = Some(Entry { path: path.into(), ..entry.clone() });
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        !self.workflow.is_empty() && (!self.entries.is_empty() || self.seal.is_some())
    }

    pub(crate) fn hash(&self) -> String {
        let mut files: Vec<_> =
            self.entries.iter().map(|entry| [entry.path.clone(), of_entry(entry)]).collect();
        files.sort();
        digest(files.concat())
    }

    pub(crate) fn seal(&self) -> Seal {
        match &self.seal {
            None => Seal::Missing,
            Some(hash) if *hash == self.hash() => Seal::Intact,
            Some(_) => Seal::Broken,
        }
    }
}

/// A file whose content is at hand.
pub(crate) fn entry_of(path: String, mtime_ns: i64, content: &[u8]) -> Entry {
    let size = content.len() as u64;
    let parts = vec![(size, Some(blake3::hash(content).to_string()))];
    Entry { path, kind: Kind::File, size, mode: 0o644, mtime_ns, target: None, parts }
}

/// The step that combines the results.
pub(crate) struct Reduce {
    pub key: String,
    /// Names the list of the results.
    pub list: String,
    /// The key of each result, and the number of directories above its files.
    pub parts: Vec<(String, usize)>,
    /// The results that have no task directory in the volume, by key: packed ones, and local ones.
    pub elsewhere: BTreeMap<String, Rc<Stored>>,
    /// The keys of the results that the workers of the same submission make.
    pub queued: HashSet<String>,
}

impl Reduce {
    pub(crate) fn packed(&self) -> impl Iterator<Item = &Stored> {
        self.elsewhere.values().map(|stored| &**stored).filter(|stored| stored.packed.is_some())
    }
}

/// What a task wrote, each with its path below `--output`.
pub(crate) fn files<'a>(
    task: Option<&'a Task>,
    stored: &'a Stored,
) -> impl Iterator<Item = (&'a Entry, PathBuf)> {
    let directory = task.map_or(Path::new(""), Task::directory);
    let inside = task.and_then(|task| task.name.file_name()).unwrap_or(REDUCED.as_ref());
    let name = task.map_or(Path::new(REDUCED), |task| &task.item.result);
    stored.entries.iter().filter_map(move |entry| {
        let written = path_of(&entry.path);
        let path = local_path(written.strip_prefix(directory).unwrap_or(&written), inside, name);
        (!directory.starts_with(&written)).then_some((entry, path))
    })
}

/// As [`files`], for a task of which only the name of its result is known. In the container, any byte of that may have been `_`.
pub(crate) fn file_of(name: &Path, entry: &Entry) -> PathBuf {
    let written: PathBuf = path_of(&entry.path).iter().skip(name.iter().count().saturating_sub(1)).collect();
    let own = to_bytes(name.file_name().unwrap_or_default());
    let mut inside = own.to_vec();
    inside
        .iter_mut()
        .zip(&*to_bytes(&written))
        .filter(|(_, seen)| **seen == b'_')
        .for_each(|(byte, _)| *byte = b'_');
    local_path(&written, to_path(&inside).as_os_str(), name)
}

/// Where a file goes that a task wrote. The name `inside` that its `{output}` had becomes the input's own again.
fn local_path(written: &Path, inside: &OsStr, relative: &Path) -> PathBuf {
    match to_bytes(written).strip_prefix(&*to_bytes(inside)) {
        Some(suffix) => to_path(&[&*to_bytes(relative), suffix].concat()),
        None => relative.with_file_name(written),
    }
}
