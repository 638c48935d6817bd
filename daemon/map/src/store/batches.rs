//! The files of submissions in the volume, below `batches/RECIPE/WORKFLOW`.

use super::interface::{Location, Store};
use super::volume::Volume;
use crate::plan::layout::{BATCHES, JOURNAL, KEYS};
use crate::plan::{Found, Lifecycle, Members, Pods, Submission};
use anyhow::{Context, Result};
use gaggle_base::listing::Entry;
use gaggle_worker::{journal, paths};
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap, HashSet};

/// The submissions of all runs with one recipe.
pub(crate) struct Batches<'a> {
    store: &'a dyn Store,
    pub root: Location,
    /// How many bytes of each journal have been read.
    read: RefCell<HashMap<String, u64>>,
    /// The files that only nodes have which are off, as last [noted](Self::note_unreadable). Such a journal counts as missing.
    pub unreadable: RefCell<HashSet<String>>,
    /// The directory of all recipes, and this one's name.
    place: (Location, String),
}

impl<'a> Batches<'a> {
    pub(crate) fn new(volume: &Volume<'a>, recipe: &str) -> Self {
        let all = volume.root.join(BATCHES);
        let (read, unreadable) = Default::default();
        Self { store: volume.store, root: all.join(recipe), read, unreadable, place: (all, recipe.into()) }
    }

    pub(crate) async fn note_unreadable(&self) -> Result<()> {
        let (all, recipe) = &self.place;
        let paths = self.store.unreadable(all, &[recipe]).await?;
        self.unreadable
            .replace(paths.iter().filter_map(|path| Some(path.split_once('/')?.1.into())).collect());
        Ok(())
    }

    pub(crate) async fn write_members(&self, workflow: &str, members: &Members) -> Result<()> {
        let lines: String = members.iter().map(|keys| keys.join(" ") + "\n").collect();
        self.store.write(&self.root.join(workflow).join(KEYS), lines.into()).await
    }

    pub(crate) async fn write_roster(&self, workflow: &str, roster: Vec<u8>) -> Result<()> {
        self.store.write(&self.root.join(workflow).join(paths::ROSTER), roster).await
    }

    pub(crate) async fn members(&self, workflow: &str) -> Result<Members> {
        let bytes = self.store.read(&self.root.join(workflow).join(KEYS), None).await;
        let why = || format!("cannot read the tasks of {workflow}; to do without it, end that run");
        let text = String::from_utf8(bytes.with_context(why)?)?;
        Ok(text.lines().map(|line| line.split(' ').map(str::to_owned).collect()).collect())
    }

    /// Whether these are batches of release 0.4.0, some of which wait for the script that follows their inputs.
    pub(crate) async fn lack_scripts(&self, submission: &Submission) -> Result<bool> {
        if submission.pods != Pods::Batches
            || !submission.awaits_inputs
            || submission.stage != Lifecycle::Running
        {
            return Ok(false);
        }
        let files = self.store.list(&self.root.join(submission.name()), 1).await?;
        Ok(files.iter().filter(|file| file.path.ends_with(".sh")).count() < submission.keys.len())
    }

    async fn journals(&self) -> Result<impl Iterator<Item = Entry>> {
        Ok(self.store.list(&self.root, 2).await?.into_iter().filter(|entry| entry.path.ends_with(JOURNAL)))
    }

    /// Passes on the records that were added since the last call.
    pub(crate) async fn read_new(&self, mut take: impl FnMut(Found)) -> Result<()> {
        for entry in self.journals().await? {
            let Some((workflow, _)) = entry.path.split_once('/') else { continue };
            let offset =
                self.read.borrow().get(&entry.path).copied().filter(|read| *read <= entry.size).unwrap_or(0);
            if offset == entry.size || self.unreadable.borrow().contains(&entry.path) {
                continue;
            }
            let bytes = self.store.read(&self.root.join(&entry.path), Some(offset..entry.size)).await?;
            let mut whole = 0;
            for (lines, record) in journal::entries(&bytes) {
                whole += lines.len();
                if let Some(record) = record {
                    take(Found { workflow: workflow.into(), mtime_ns: entry.mtime_ns, record });
                }
            }
            self.read.borrow_mut().insert(entry.path.clone(), offset + whole as u64);
        }
        Ok(())
    }

    /// Takes the records of these keys out of all journals.
    pub(crate) async fn discard(&self, keys: &BTreeSet<&str>) -> Result<()> {
        for entry in self.journals().await? {
            let journal = self.root.join(&entry.path);
            let before = self.store.read(&journal, None).await?;
            let mut after = Vec::new();
            let mut whole = 0;
            for (lines, record) in journal::entries(&before) {
                whole += lines.len();
                if record.is_none_or(|record| !keys.contains(record.key.as_str())) {
                    after.extend(lines);
                }
            }
            if after.len() < whole {
                self.read.borrow_mut().remove(&entry.path);
                self.store.write(&journal, after).await?;
            }
        }
        Ok(())
    }
}
