//! The results in the [volume](crate::plan::layout) of a run.

use super::interface::{Location, Store};
use crate::plan::layout::{DONE, OUTPUT, TASKS};
use crate::plan::{Stored, VolumeFile, digest};
use anyhow::Result;
use gaggle_base::listing::{Entry, Kind};
use gaggle_client_base::volume::path_of;
use std::collections::{BTreeMap, HashSet};

pub(crate) struct Volume<'a> {
    pub store: &'a dyn Store,
    pub root: Location,
}

impl Volume<'_> {
    pub(crate) fn task(&self, key: &str) -> Location {
        self.root.join(TASKS).join(key)
    }

    pub(crate) fn output(&self, key: &str) -> Location {
        self.task(key).join(OUTPUT)
    }

    /// The results with these keys.
    pub(crate) async fn list(&self, keys: &[&str]) -> Result<Vec<Stored>> {
        let wanted: HashSet<_> = keys.iter().collect();
        let dir = self.root.join(TASKS);
        let mut entries = self.store.list_named(&dir, keys).await?;
        let paths = entries.iter().filter_map(|entry| entry.path.split_once('/'));
        let marked = paths.filter(|(key, path)| path.starts_with(DONE) && wanted.contains(key));
        let marked: HashSet<_> = marked.map(|(key, _)| key.to_owned()).collect();
        entries.retain(|entry| entry.path.split_once('/').is_some_and(|(key, _)| marked.contains(key)));
        self.store.complete(&dir, &mut entries).await?;
        Ok(done_in(&entries))
    }

    pub(crate) async fn get(&self, key: &str) -> Result<Option<Stored>> {
        let mut stored = Stored::new(key, "", Vec::new());
        let mut entries = self.store.list(&self.task(key), u32::MAX).await?;
        self.store.complete(&self.task(key), &mut entries).await?;
        entries.iter().for_each(|entry| stored.add(&entry.path, entry));
        Ok(stored.is_done().then_some(stored))
    }

    pub(crate) async fn seal(&self, stored: &Stored) -> Result<()> {
        let marker = self.task(&stored.key).join(format!("{DONE}{}", stored.workflow));
        self.store.link(&marker, stored.hash().as_bytes()).await
    }

    pub(crate) async fn discard(&self, key: &str) -> Result<()> {
        self.store.remove(&self.task(key)).await
    }

    /// A task reads a file in a volume where it is, so that file may no longer be the one in its key.
    pub(crate) async fn has_changed(&self, file: &VolumeFile) -> Result<bool> {
        let at = Location::root(&file.volume).join(&file.path);
        let entries = self.store.list(&at, 0).await?;
        Ok(contents(self.store, &at, &entries).await?.first() != Some(&file.content))
    }
}

/// The results in a listing of `tasks`.
pub(crate) fn done_in(entries: &[Entry]) -> Vec<Stored> {
    let mut tasks = BTreeMap::new();
    for entry in entries {
        if let Some((key, path)) = entry.path.split_once('/') {
            tasks.entry(key).or_insert_with(|| Stored::new(key, "", Vec::new())).add(path, entry);
        }
    }
    tasks.into_values().filter(Stored::is_done).collect()
}

/// For each entry that was listed at this path, a hash that changes when the file does, or anything below the directory.
pub(crate) async fn contents(store: &dyn Store, at: &Location, entries: &[Entry]) -> Result<Vec<String>> {
    let mut versions = store.versions(at, entries).await?;
    for (entry, version) in
        entries.iter().zip(&mut versions).filter(|(entry, _)| entry.kind == Kind::Directory)
    {
        let top = at.join(path_of(&entry.path));
        let mut below = store.list(&top, u32::MAX).await?;
        below.sort_by(|a, b| a.path.cmp(&b.path));
        let parts = below.iter().zip(store.versions(&top, &below).await?).flat_map(|(entry, version)| {
            // The times of a directory add nothing to its entries.
            [entry.path.clone(), if entry.kind == Kind::Directory { String::new() } else { version }]
        });
        *version = digest(parts);
    }
    Ok(versions)
}
