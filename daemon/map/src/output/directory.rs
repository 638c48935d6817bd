//! Downloads into `--output`.

use super::aside::{Aside, Download};
use super::receipts::Receipts;
use crate::event::Events;
use crate::plan::basis::{REDUCE_NAME, name_of};
use crate::plan::{Delivery, Input, Item, Results, Stored, entry_of, files};
use crate::run::Run;
use crate::spec::{Mode, Spec};
use crate::store::{Location, Store};
use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::listing::{Entry, Kind};
use gaggle_base::platform::DistinctNames;
use gaggle_client_base::failure::Usage;
use gaggle_client_base::platform::{self, FileId, file_id};
use gaggle_client_base::volume::{self, Local, Progress, below, download_into, path_of, printable, walk};
use k8s_openapi::jiff::Timestamp;
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::fs::{File, Metadata};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Local files that are read at a time.
const PARALLEL: usize = 8;

pub(crate) struct Directory {
    root: PathBuf,
    inputs: HashSet<FileId>,
    pub aside: Aside,
    /// The results that are in place, by name: the key and workflow of each.
    delivered: RefCell<HashMap<String, (String, String)>>,
    /// The files of this run's results.
    files: RefCell<HashMap<PathBuf, Placed>>,
    names: RefCell<DistinctNames>,
}

struct Placed {
    /// The name of its result.
    owner: String,
    /// The [`stamp`] at which it was known to be right.
    stamp: Option<u64>,
}

pub(crate) enum Content<'a, F = InStore<'a>> {
    File(F),
    Packed(&'a [u8]),
}

/// A file, with its complete entry.
pub(crate) struct InStore<'a>(pub &'a dyn Store, pub Location, pub &'a Entry);

impl<F: fmt::Display> fmt::Display for Content<'_, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(file) => file.fmt(f),
            Self::Packed(_) => f.write_str("a result"),
        }
    }
}

impl<F: volume::Source> volume::Source for Content<'_, F> {
    async fn copy_to(&self, to: &mut impl Write) -> Result<()> {
        match self {
            Self::File(file) => file.copy_to(to).await,
            Self::Packed(bytes) => Ok(to.write_all(bytes)?),
        }
    }
}

impl fmt::Display for InStore<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.1.fmt(f)
    }
}

impl volume::Source for InStore<'_> {
    async fn copy_to(&self, to: &mut impl Write) -> Result<()> {
        self.0.download(&self.1, self.2, to).await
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
        let directory = Self {
            root: root.into(),
            inputs: files.collect(),
            aside: Aside::new(root),
            delivered: RefCell::default(),
            files: RefCell::default(),
            names: RefCell::default(),
        };
        items.iter().try_for_each(|item| directory.protect_input(&item.result))?;
        Ok(directory)
    }

    /// Counts the included files as inputs, which are never replaced or moved.
    pub(crate) fn protect(&mut self, included: &[Local]) {
        let files = included.iter().filter(|file| file.metadata.is_file());
        self.inputs.extend(files.filter_map(|file| file_id(&file.source).ok()));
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
        self.files.borrow().contains_key(relative) || self.is_input(&self.root.join(relative))
    }

    /// Downloads the files that are missing or differ, and moves away what else the earlier results of these names had.
    pub(crate) async fn download(
        &self,
        run: &Run<'_>,
        results: &RefCell<Results<'_>>,
        receipts: &Receipts,
        deliveries: &[Delivery<'_>],
        progress: &Progress,
    ) -> Result<()> {
        let named =
            deliveries.iter().map(|(task, stored)| (name_of(task.map(|task| &task.item)), *task, &**stored));
        let version = |stored: &Stored| (stored.key.clone(), stored.workflow.clone());
        let new =
            named.filter(|(name, _, stored)| self.delivered.borrow().get(name) != Some(&version(stored)));
        let new: Vec<_> = new.collect();
        let mut wanted = Vec::new();
        for (name, task, stored) in &new {
            let mut earlier = receipts.get(name).map(|receipt| receipt.download(name)).unwrap_or_default();
            for (entry, path) in files(*task, stored) {
                self.claim(name, &path, entry)?;
                wanted.push((*stored, entry, earlier.remove(&path), path));
            }
            self.retire_files(name, earlier).await?;
        }
        let clear = async |(stored, entry, earlier, path): (_, _, Option<Entry>, PathBuf)| {
            let present = self.aside.clear(&path, entry, earlier.as_ref()).await?;
            anyhow::Ok((stored, entry, path, present))
        };
        let mut cleared = stream::iter(wanted).map(&clear).buffered(PARALLEL);
        let mut copies = Vec::new();
        while let Some((stored, entry, path, present)) = cleared.try_next().await? {
            let stored: &Stored = stored;
            let content = match (present, &stored.packed) {
                (Some(file), _) => {
                    self.set_stamp(&path, &file.metadata);
                    if entry.kind != Kind::Directory && stored.local.is_none() {
                        progress.bar.inc_length(entry.size);
                        progress.skipped(entry.size);
                    }
                    continue;
                }
                (None, Some(bytes)) => Content::Packed(bytes),
                (None, None) if stored.local.is_some() => bail!(
                    "{} was changed or removed during the run, and the cluster has no copy; repeat the command",
                    printable(&self.root.join(path))
                ),
                (None, None) => Content::File(InStore(
                    run.volume.store,
                    run.volume.output(&stored.key).join(path_of(&entry.path)),
                    entry,
                )),
            };
            copies.push((content, entry, path));
        }
        // The receipts come first, so that a download that is cut off leaves no file without one.
        receipts
            .put(new.iter().map(|(_, task, stored)| receipts.issue(run, &results.borrow(), *task, stored)));
        download_into(&self.root, &copies, progress).await?;
        for (_, entry, path) in &copies {
            // A download gets the entry's time, so a file with another may have been edited already.
            let file = self.root.join(path).symlink_metadata().ok();
            if let Some(file) = file.filter(|file| entry.kind != Kind::File || has_size_and_time(file, entry))
            {
                self.set_stamp(path, &file);
            }
        }
        self.delivered.borrow_mut().extend(new.into_iter().map(|(name, _, stored)| (name, version(stored))));
        Ok(())
    }

    /// Forgets the delivered results whose files may have changed since, so that they are checked and downloaded again.
    /// Returns one such file.
    pub(crate) fn forget_changed(&self) -> Option<PathBuf> {
        let files = self.files.borrow();
        let changed =
            files.iter().map(|(path, placed)| (self.root.join(path), placed)).filter(|(path, placed)| {
                placed.stamp.is_none()
                    || path.symlink_metadata().ok().map(|file| stamp(&file)) != placed.stamp
            });
        changed
            .filter_map(|(path, placed)| self.delivered.borrow_mut().remove(&placed.owner).map(|_| path))
            .min()
    }

    /// Moves the results with these names aside.
    pub(crate) async fn retire(&self, receipts: &Receipts, names: &[String]) -> Result<()> {
        for name in names {
            self.delivered.borrow_mut().remove(name);
            self.retire_files(name, receipts.get(name).map(|it| it.download(name)).unwrap_or_default())
                .await?;
        }
        receipts.remove(names);
        Ok(())
    }

    async fn retire_files(&self, name: &str, mut download: Download) -> Result<()> {
        download.retain(|path, _| {
            let files = &mut *self.files.borrow_mut();
            if files.get(path).is_some_and(|placed| placed.owner == name) {
                files.remove(path);
            }
            !files.contains_key(path) && !self.is_input(&self.root.join(path))
        });
        self.aside.retire(&download).await
    }

    /// Reserves a path for the result with this name.
    fn claim(&self, name: &str, path: &Path, entry: &Entry) -> Result<()> {
        if matches!(entry.kind, Kind::Fifo | Kind::Socket) {
            return Ok(());
        }
        let shown =
            |name: &str| if name == REDUCE_NAME { "--reduce".into() } else { printable(&path_of(name)) };
        // A directory in the place of a file moves aside with all that it holds.
        let full = self.root.join(path);
        let is_displaced =
            entry.kind != Kind::Directory && full.symlink_metadata().is_ok_and(|file| file.is_dir());
        let inside = if is_displaced { walk(&full)? } else { Vec::new() };
        for path in inside.iter().map(|file| below(path, &file.relative)).chain([path.into()]) {
            if let Some(other) = self.files.borrow().get(&path).filter(|other| other.owner != name) {
                let both = format!("{} and {} both", shown(&other.owner), shown(name));
                bail!(
                    "{both} gave a result named {}; write to {{output}} or {{output}}.SUFFIX",
                    printable(&path)
                );
            }
            self.protect_input(&path)?;
        }
        self.names.borrow_mut().add(path)?;
        self.files.borrow_mut().insert(path.into(), Placed { owner: name.into(), stamp: None });
        Ok(())
    }

    fn set_stamp(&self, path: &Path, file: &Metadata) {
        if let Some(placed) = self.files.borrow_mut().get_mut(path) {
            placed.stamp = Some(stamp(file));
        }
    }
}

/// Differs after any change to a file. A directory changes with its entries, which have stamps of their own.
fn stamp(file: &Metadata) -> u64 {
    let state = (!file.is_dir()).then(|| (file.len(), file.modified().ok(), platform::last_change(file)));
    BuildHasherDefault::<DefaultHasher>::new().hash_one(state)
}

pub(super) fn has_size_and_time(file: &Metadata, entry: &Entry) -> bool {
    let modified = file.modified().ok().and_then(|time| Timestamp::try_from(time).ok());
    file.len() == entry.size && modified.is_some_and(|time| time.as_nanosecond() == entry.mtime_ns.into())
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
    let copy = (<Content>::Packed(content), &entry, path.file_name().unwrap_or_default().into());
    download_into(path.parent().unwrap_or(path), &[copy], &events.transfer()).await
}
