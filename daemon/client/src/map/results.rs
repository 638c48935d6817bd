//! The local directory of results.

use super::grid::Item;
use super::inputs::{Source, file_id};
use super::location::Location;
use super::plan::Task;
use super::store::{Store, Stored};
use super::workflow::REDUCED;
use crate::failure::Usage;
use crate::platform::{self, FileId};
use crate::volume::{self, Progress, below, download_into, path_of, printable, walk};
use anyhow::{Context, Result, bail};
use gaggle_base::listing::{Entry, Kind};
use gaggle_base::platform::{DistinctNames, to_bytes, to_path};
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fmt;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::rc::Rc;

pub struct Target {
    pub root: PathBuf,
    inputs: HashSet<FileId>,
    /// The results that are in place: the workflow that produced each, by key.
    delivered: RefCell<HashMap<String, String>>,
    /// The name of the result that each file belongs to.
    owners: RefCell<HashMap<PathBuf, PathBuf>>,
    names: RefCell<DistinctNames>,
}

/// A stored result and its task, which is `None` for the reduce step.
pub type Delivery<'a> = (Option<&'a Task>, Rc<Stored>);

enum Content<'a> {
    File(Location<'a>, &'a Entry),
    Packed(&'a [u8]),
}

impl fmt::Display for Content<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(file, _) => file.fmt(f),
            Self::Packed(_) => f.write_str("a result"),
        }
    }
}

impl volume::Source for Content<'_> {
    async fn copy_to(&self, to: &mut impl Write) -> Result<()> {
        match self {
            Self::File(file, entry) => file.download(entry, to).await,
            Self::Packed(bytes) => Ok(to.write_all(bytes)?),
        }
    }
}

impl Target {
    pub fn new(root: &Path, items: &[Item]) -> Result<Self> {
        let files = items.iter().filter_map(|item| match &item.input.as_ref()?.source {
            Source::File(path) => file_id(path),
            _ => None,
        });
        let target = Self {
            root: root.into(),
            inputs: files.collect(),
            delivered: RefCell::default(),
            owners: RefCell::default(),
            names: RefCell::default(),
        };
        items.iter().try_for_each(|item| target.protect_input(&item.result))?;
        Ok(target)
    }

    pub fn create(&self) -> Result<()> {
        platform::create_dir_all(&self.root)
            .with_context(|| format!("cannot use {} as a directory", self.root.display()))
    }

    pub fn is_input(&self, path: &Path) -> bool {
        file_id(path).is_some_and(|file| self.inputs.contains(&file))
    }

    fn protect_input(&self, relative: &Path) -> Result<()> {
        let path = self.root.join(relative);
        if self.is_input(&path) {
            bail!(Usage(format!(
                "a result would overwrite the input {}; choose another --output",
                printable(&path)
            )));
        }
        Ok(())
    }

    pub fn has_delivered(&self, stored: &Stored) -> bool {
        self.delivered.borrow().get(&stored.key) == Some(&stored.workflow)
    }

    /// Downloads the files that are missing or differ.
    pub async fn download(
        &self,
        store: &Store<'_>,
        results: &[Delivery<'_>],
        progress: &Progress,
    ) -> Result<()> {
        let results: Vec<_> = results.iter().filter(|(_, stored)| !self.has_delivered(stored)).collect();
        let mut copies = Vec::new();
        let mut directories = Vec::new();
        for (task, stored) in &results {
            let name = task.map_or(Path::new(REDUCED), |task| &task.item.result);
            for (entry, path) in files(*task, stored) {
                if let Some(other) =
                    self.owners.borrow_mut().insert(path.clone(), name.into()).filter(|other| other != name)
                {
                    bail!(
                        "{} and {} both gave a result named {}; write to {{output}} or {{output}}.SUFFIX",
                        printable(&other),
                        printable(name),
                        printable(&path)
                    );
                }
                self.names.borrow_mut().add(&path)?;
                self.protect_input(&path)?;
                directories.extend(
                    (entry.kind == Kind::Directory && path.parent() == name.parent()).then(|| path.clone()),
                );
                let content = match &stored.packed {
                    _ if stored.local.is_some() => continue,
                    Some(bytes) => Content::Packed(bytes),
                    None => Content::File(store.output(&stored.key).join(path_of(&entry.path)), entry),
                };
                copies.push((content, entry, path));
            }
        }
        download_into(&self.root, &copies, progress).await?;
        self.delivered
            .borrow_mut()
            .extend(results.iter().map(|(_, stored)| (stored.key.clone(), stored.workflow.clone())));
        for directory in directories {
            let mut found =
                walk(&self.root.join(&directory))?.into_iter().map(|file| below(&directory, &file.relative));
            if let Some(extra) = found.find(|path| !self.owners.borrow().contains_key(path)) {
                eprintln!(
                    "Warning: {} is not from this run; remove it if it is outdated",
                    printable(&self.root.join(extra))
                );
            }
        }
        Ok(())
    }
}

/// What a task wrote, each with its path below `--output`.
pub fn files<'a>(task: Option<&'a Task>, stored: &'a Stored) -> impl Iterator<Item = (&'a Entry, PathBuf)> {
    let directory = task.map_or(Path::new(""), |task| task.directory(&stored.key));
    let inside = task.and_then(|task| task.name.file_name()).unwrap_or(REDUCED.as_ref());
    let name = task.map_or(Path::new(REDUCED), |task| &task.item.result);
    stored.entries.iter().filter_map(move |entry| {
        let written = path_of(&entry.path);
        let path = local_path(written.strip_prefix(directory).unwrap_or(&written), inside, name);
        (!directory.starts_with(&written)).then_some((entry, path))
    })
}

/// Where a file goes that a task wrote. The name `inside` that its `{output}` had becomes the input's own again.
fn local_path(written: &Path, inside: &OsStr, relative: &Path) -> PathBuf {
    match to_bytes(written).strip_prefix(&*to_bytes(inside)) {
        Some(suffix) => to_path(&[&*to_bytes(relative), suffix].concat()),
        None => relative.with_file_name(written),
    }
}
