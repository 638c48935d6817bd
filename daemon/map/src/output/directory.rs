//! Downloads into `--output`.

use crate::event::Events;
use crate::plan::layout::REDUCED;
use crate::plan::{Delivery, Input, Item, Stored, entry_of, files};
use crate::run::Run;
use crate::spec::{Mode, Spec};
use crate::store::{Location, Store};
use anyhow::{Context, Result, anyhow, bail, ensure};
use gaggle_base::listing::{Entry, Kind};
use gaggle_base::platform::DistinctNames;
use gaggle_client_base::failure::Usage;
use gaggle_client_base::platform::{self, FileId, file_id};
use gaggle_client_base::volume::{self, Progress, below, download_into, path_of, printable, walk};
use k8s_openapi::jiff::Timestamp;
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Directory {
    root: PathBuf,
    inputs: HashSet<FileId>,
    /// The results that are in place: the workflow that produced each, by key.
    delivered: RefCell<HashMap<String, String>>,
    /// The name of the result that each file belongs to.
    owners: RefCell<HashMap<PathBuf, PathBuf>>,
    names: RefCell<DistinctNames>,
}

pub(crate) enum Content<'a> {
    File(&'a dyn Store, Location, &'a Entry),
    Packed(&'a [u8]),
}

impl fmt::Display for Content<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(_, file, _) => file.fmt(f),
            Self::Packed(_) => f.write_str("a result"),
        }
    }
}

impl volume::Source for Content<'_> {
    async fn copy_to(&self, to: &mut impl Write) -> Result<()> {
        match self {
            Self::File(store, file, entry) => store.download(file, entry, to).await,
            Self::Packed(bytes) => Ok(to.write_all(bytes)?),
        }
    }
}

impl Directory {
    pub(crate) fn new(root: &Path, items: &[Item], references: &[Arc<Input>]) -> Result<Self> {
        let inputs = items.iter().flat_map(Item::inputs).chain(references.iter().map(|input| &**input));
        let mut seen = HashSet::new();
        let inputs = inputs.filter(|input| input.is_local() && seen.insert(&input.origin));
        let paths = inputs.flat_map(|input| {
            [&input.origin].into_iter().chain(input.tree.iter().flatten().map(|file| &file.source))
        });
        let files = paths.filter_map(|path| file_id(path).ok());
        let directory = Self { root: root.into(), inputs: files.collect(), ..Self::default() };
        items.iter().try_for_each(|item| directory.protect_input(&item.result))?;
        Ok(directory)
    }

    /// Also the directories of `--logs` and `--report`, so that a mistake in those shows before the run.
    pub(crate) fn create(&self, spec: &Spec) -> Result<()> {
        for path in [&*self.root].into_iter().chain(other_directories(spec)) {
            platform::create_dir_all(path)
                .with_context(|| format!("cannot use {} as a directory", path.display()))?;
        }
        spec.report.iter().try_for_each(|path| self.check_report(path))
    }

    /// Fails if tasks would run whose results, logs or report cannot be written. A run that only submits gets a warning.
    pub(crate) fn check_writable(&self, Run { spec, plan, events, .. }: &Run<'_>) -> Result<()> {
        let takes_a_result = plan.tasks.iter().any(|task| {
            let result = self.root.join(&task.item.result);
            result.ancestors().skip(1).find(|path| path.is_dir()).is_some_and(|path| try_write(path).is_ok())
        });
        let root = (!takes_a_result).then_some(&*self.root);
        match root.into_iter().chain(other_directories(spec)).try_for_each(try_write) {
            Err(error) if spec.policy.mode == Mode::Detach => events.warn(error.to_string()),
            written => written?,
        }
        Ok(())
    }

    /// A report replaces only an earlier one, or an empty file. So `--report *.root` costs no input.
    pub(crate) fn check_report(&self, path: &Path) -> Result<()> {
        let Ok(file) = path.symlink_metadata() else { return Ok(()) };
        let mut start = Vec::new();
        let is_read =
            file.is_file() && File::open(path).and_then(|file| file.take(64).read_to_end(&mut start)).is_ok();
        let is_report =
            is_read && (start.is_empty() || String::from_utf8_lossy(&start).contains("\"gaggleVersion\""));
        let refusal =
            || Usage(format!("{} is not an earlier report; choose another --report", printable(path)));
        ensure!(is_report && !self.is_input(path), refusal());
        Ok(())
    }

    pub(crate) fn is_input(&self, path: &Path) -> bool {
        file_id(path).is_ok_and(|file| self.inputs.contains(&file))
    }

    fn protect_input(&self, relative: &Path) -> Result<()> {
        let path = self.root.join(relative);
        let message =
            || format!("a result would overwrite the input {}; choose another --output", printable(&path));
        ensure!(!self.is_input(&path), Usage(message()));
        Ok(())
    }

    /// Whether this path below the directory is an input, or a result that this run has delivered.
    pub(crate) fn is_in_use(&self, relative: &Path) -> bool {
        self.owners.borrow().contains_key(relative) || self.is_input(&self.root.join(relative))
    }

    pub(crate) fn has_delivered(&self, stored: &Stored) -> bool {
        self.delivered.borrow().get(&stored.key) == Some(&stored.workflow)
    }

    /// Downloads the files that are missing or differ.
    pub(crate) async fn download(
        &self,
        run: &Run<'_>,
        results: &[Delivery<'_>],
        progress: &Progress,
    ) -> Result<()> {
        let results: Vec<_> = results.iter().filter(|(_, stored)| !self.has_delivered(stored)).collect();
        let mut copies = Vec::new();
        let mut directories = Vec::new();
        for (task, stored) in &results {
            let name = task.map_or(Path::new(REDUCED), |task| &task.item.result);
            let output = run.volume.output(&stored.key);
            // An input may be named like the result of the reduce step.
            let owner = if task.is_some() { name } else { Path::new("--reduce") };
            for (entry, path) in files(*task, stored) {
                let other = self.owners.borrow_mut().insert(path.clone(), owner.into());
                if let Some(other) = other.filter(|other| other != owner) {
                    let both = format!("{} and {} both", printable(&other), printable(owner));
                    let advice = "write to {output} or {output}.SUFFIX";
                    bail!("{both} gave a result named {}; {advice}", printable(&path));
                }
                self.names.borrow_mut().add(&path)?;
                self.protect_input(&path)?;
                let is_top = entry.kind == Kind::Directory && path.parent() == name.parent();
                directories.extend(is_top.then(|| path.clone()));
                let content = match &stored.packed {
                    _ if stored.local.is_some() => continue,
                    Some(bytes) => Content::Packed(bytes),
                    None => Content::File(run.volume.store, output.join(path_of(&entry.path)), entry),
                };
                copies.push((content, entry, path));
            }
        }
        download_into(&self.root, &copies, progress).await?;
        let delivered = results.iter().map(|(_, stored)| (stored.key.clone(), stored.workflow.clone()));
        self.delivered.borrow_mut().extend(delivered);
        for directory in directories {
            let mut found =
                walk(&self.root.join(&directory))?.into_iter().map(|file| below(&directory, &file.relative));
            if let Some(extra) = found.find(|path| !self.owners.borrow().contains_key(path)) {
                let extra = printable(&self.root.join(extra));
                run.events.warn(format!("{extra} is not from this run; remove it if it is outdated"));
            }
        }
        Ok(())
    }
}

fn other_directories(spec: &Spec) -> impl Iterator<Item = &Path> {
    let of_report =
        spec.report.as_deref().and_then(Path::parent).filter(|parent| parent.file_name().is_some());
    spec.logs.as_deref().into_iter().chain(of_report)
}

fn try_write(directory: &Path) -> Result<()> {
    // The error names the temporary file, which would only confuse.
    tempfile::tempfile_in(directory).map(drop).map_err(|error| {
        anyhow!(
            "cannot write to {}: {}; choose a directory that you may write to",
            directory.display(),
            error.kind()
        )
    })
}

/// Writes a file as a result is written: in one step, readable by others, and under `sudo` for the invoker.
pub(crate) async fn write_file(path: &Path, content: &[u8], events: &Events) -> Result<()> {
    let entry = entry_of(String::new(), Timestamp::now().as_nanosecond().try_into()?, content);
    let copy = (Content::Packed(content), &entry, path.file_name().unwrap_or_default().into());
    download_into(path.parent().unwrap_or(path), &[copy], &events.transfer()).await
}
