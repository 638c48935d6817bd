//! Earlier results in the output directory that belong to no task of the run. Their receipts say which files they are.

use super::directory::Directory;
use super::moving::local_copy;
use super::receipts::Receipts;
use crate::event::{Activity, Event, Events};
use crate::plan::file_of;
use anyhow::{Context, Result};
use gaggle_base::listing::{Entry, Kind};
use gaggle_client_base::volume::{path_of, printable};
use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

pub(crate) struct Strays<'a> {
    output: &'a Path,
    /// By their paths below that.
    entries: BTreeMap<PathBuf, Entry>,
}

impl<'a> Strays<'a> {
    /// `names` are those of the receipts of all tasks. The run's own results must have been delivered.
    pub(crate) fn find(
        output: &'a Path,
        names: &HashSet<String>,
        receipts: &Receipts,
        directory: &Directory,
    ) -> Self {
        let entries = receipts.except(names).into_iter().flat_map(|(name, receipt)| {
            receipt.entries.into_iter().map(move |entry| (file_of(&path_of(&name), &entry), entry))
        });
        let entries = entries
            .filter(|(path, _)| output.join(path).symlink_metadata().is_ok() && !directory.is_in_use(path));
        Self { output, entries: entries.collect() }
    }

    /// Without directories.
    pub(crate) fn files(&self) -> impl Iterator<Item = String> {
        let files = self.entries.iter().filter(|(_, entry)| entry.kind != Kind::Directory);
        files.map(|(path, _)| printable(&self.output.join(path)))
    }

    /// Removes the files that are as they were downloaded, and the directories that this empties. The others remain in
    /// `self`. Returns the removed files.
    pub(crate) async fn remove(&mut self, events: &Events) -> Result<Vec<String>> {
        let _shown =
            events.begin(Activity::Counting { verb: "pruning", noun: "files", total: self.entries.len() });
        let mut removed = Vec::new();
        for (relative, entry) in self.entries.clone() {
            events.send(Event::Counted(1));
            let path = self.output.join(&relative);
            let Some(file) = tokio::task::spawn_blocking(move || local_copy(&entry, path)).await? else {
                continue;
            };
            if !file.metadata.is_dir() {
                let shown = printable(&file.source);
                fs::remove_file(&file.source).with_context(|| format!("cannot remove {shown}"))?;
                removed.push(shown);
            }
            self.entries.remove(&relative);
            for directory in relative.ancestors().filter(|path| path.file_name().is_some()) {
                // This fails unless it is an empty directory.
                _ = fs::remove_dir(self.output.join(directory));
            }
        }
        Ok(removed)
    }
}
