//! The tasks of a run. A task's key is a hash of everything that its result depends on.

use super::command::Command;
use super::inputs::{Input, Source};
use crate::volume::{below, printable, walk};
use anyhow::{Context, Result, ensure};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use std::collections::{BTreeMap, HashSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

pub struct Plan {
    pub command: Command,
    /// One per input, in their order. Inputs with equal names and contents share a key.
    pub tasks: Vec<Task>,
    pub includes: Option<Includes>,
    pub reduce_key: Option<String>,
    /// Of each file when it was hashed.
    stamps: BTreeMap<PathBuf, Stamp>,
}

pub struct Task {
    pub input: Input,
    pub key: String,
    /// The hash of the file's content, or of the address.
    pub content: String,
    /// Of the input and the output in the container.
    pub name: OsString,
}

pub struct Includes {
    pub hash: String,
    /// By their names in the working directory.
    pub paths: BTreeMap<OsString, PathBuf>,
}

type Stamp = (u64, SystemTime);

fn stamp(path: &Path) -> std::io::Result<Stamp> {
    fs::metadata(path).and_then(|metadata| Ok((metadata.len(), metadata.modified()?)))
}

/// 80 bits: keys appear in every item of the Workflow, whose size is limited.
fn digest<T: AsRef<[u8]>>(parts: impl IntoIterator<Item = T>) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(blake3::hash(part.as_ref()).as_bytes());
    }
    hasher.finalize().to_hex()[..20].into()
}

impl Plan {
    /// Reads every file once.
    pub fn new(command: Command, inputs: Vec<Input>, includes: &[PathBuf], image: &str) -> Result<Self> {
        let bar = ProgressBar::new(inputs.len() as u64).with_finish(ProgressFinish::AndClear);
        bar.set_style(ProgressStyle::with_template("reading {bar:32} {pos}/{len} files {eta}")?);
        let mut plan =
            Self { command, tasks: Vec::new(), includes: None, reduce_key: None, stamps: BTreeMap::new() };
        if !includes.is_empty() {
            plan.includes = Some(plan.hash_includes(includes)?);
        }
        let environment = digest([image, plan.includes.as_ref().map_or("", |includes| &includes.hash)]);
        let words = digest(&plan.command.words);
        for input in inputs {
            let content = match &input.source {
                Source::File(path) => plan.hash_file(path)?,
                Source::Address(address) => digest(["address", address]),
            };
            let name = plan.command.name_inside(input.relative.file_name().unwrap_or_default());
            let key = digest([environment.as_bytes(), words.as_bytes(), content.as_bytes(), name.as_bytes()]);
            plan.tasks.push(Task { input, key, content, name });
            bar.inc(1);
        }
        let keys = plan.tasks.iter().map(|task| &task.key);
        plan.reduce_key = plan.command.reduce.as_ref().map(|line| digest([line].into_iter().chain(keys)));
        Ok(plan)
    }

    pub fn distinct_tasks(&self) -> Vec<&Task> {
        let mut seen = HashSet::new();
        self.tasks.iter().filter(|task| seen.insert(&task.key)).collect()
    }

    pub fn keys(&self) -> HashSet<&str> {
        self.tasks.iter().map(|task| task.key.as_str()).chain(self.reduce_key.as_deref()).collect()
    }

    /// A file at or below `path` that has changed since it was hashed.
    pub fn changed_below(&self, path: &Path) -> Option<&Path> {
        let files = self.stamps.range(path.to_owned()..).take_while(|(file, _)| file.starts_with(path));
        let mut changed = files.filter(|(file, then)| stamp(file).ok() != Some(**then));
        changed.next().map(|(file, _)| file.as_path())
    }

    fn hash_file(&mut self, path: &Path) -> Result<String> {
        let mut hash = || {
            self.stamps.insert(path.into(), stamp(path)?);
            std::io::Result::Ok(blake3::Hasher::new().update_reader(File::open(path)?)?.finalize())
        };
        Ok(digest([hash().with_context(|| format!("cannot read {}", printable(path)))?.as_bytes()]))
    }

    fn hash_includes(&mut self, given: &[PathBuf]) -> Result<Includes> {
        let (mut paths, mut parts) = (BTreeMap::new(), BTreeMap::new());
        for path in given {
            let found = walk(path)?;
            // "." stands for its contents.
            let name = path.file_name().unwrap_or_default();
            paths.insert(name.to_owned(), path.clone());
            for (relative, metadata) in found.into_iter().filter(|(_, metadata)| !metadata.is_dir()) {
                let (file, inside) = (below(path, &relative), below(name.as_ref(), &relative));
                let content = match fs::read_link(&file) {
                    Ok(target) if metadata.is_symlink() => digest([b"link", target.as_os_str().as_bytes()]),
                    _ if metadata.is_file() => {
                        format!("{} {}", self.hash_file(&file)?, metadata.mode() & 0o100)
                    }
                    _ => continue,
                };
                parts.insert(inside, content);
            }
        }
        ensure!(
            paths.len() == given.len(),
            "two --include paths have the same name; include their directory"
        );
        let parts =
            parts.iter().flat_map(|(path, content)| [path.as_os_str().as_bytes(), content.as_bytes()]);
        Ok(Includes { hash: digest(parts), paths })
    }
}
