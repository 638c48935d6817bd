//! Warnings before a run replaces local files that are not earlier results of the same inputs.
//!
//! The record of which input each result is from is kept in the volume, so that `--output` holds only results.

use super::cache::Cache;
use super::digest::digest;
use super::location::Location;
use super::plan::{Plan, Task};
use super::results::{Target, files};
use crate::volume::content::has_content;
use crate::volume::printable;
use anyhow::Result;
use gaggle_base::listing::{Kind, escape};
use gaggle_base::platform::to_bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;

/// Replaced results that are named one by one.
const MAX_NAMED: usize = 3;
const READ_WITHIN: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Origin {
    input: String,
    key: String,
}

/// By the escaped name of the result.
type Record = BTreeMap<String, Origin>;

/// Warns, and records the plan's inputs if `can_write`.
pub async fn check(plan: &Plan, cache: &Cache<'_>, target: &Target, can_write: bool) -> Result<()> {
    let place = [crate::platform::hostname()?, target.root.canonicalize()?.into()];
    let file = cache.store.origins(&digest(place.iter().map(|part| part.as_encoded_bytes())));
    // Without the record there are only more warnings, so a node that is off must not hold the run up.
    let before = timeout(READ_WITHIN, read(&file)).await.ok().and_then(Result::ok).unwrap_or_default();
    let mut after = before.clone();
    let mut listings = Listings::default();
    let mut warnings = Vec::new();
    for task in &plan.tasks {
        let input = task.item.input.as_ref().map(|input| printable(&input.origin)).unwrap_or_default();
        let path = target.root.join(&task.item.result);
        let own = Origin { input, key: task.key.clone() };
        let was = match after.insert(escape(&to_bytes(&task.item.result)), own.clone()) {
            Some(other) if other.input == own.input || other.key == own.key => continue,
            _ if !listings.has_result(&path) => continue,
            _ if cache.result_of(task).is_some_and(|stored| stored.local.is_some()) => continue,
            Some(other) => format!("is the result of {}", other.input),
            None if is_in_place(task, cache, target) => continue,
            None => "is not a known result".into(),
        };
        warnings.push(format!("{} {was}, and the result of {} will replace it", printable(&path), task.item));
    }
    warnings.iter().take(MAX_NAMED).for_each(|warning| eprintln!("Warning: {warning}"));
    if warnings.len() > MAX_NAMED {
        eprintln!("Warning: {} more files will be replaced in the same way", warnings.len() - MAX_NAMED);
    }
    if !warnings.is_empty() {
        eprintln!("To keep both, name all inputs in one run, or choose another --output.");
    }
    if can_write && after != before {
        file.write(serde_json::to_vec(&after)?).await?;
    }
    Ok(())
}

async fn read(file: &Location<'_>) -> Result<Record> {
    Ok(serde_json::from_slice(&file.read().await?)?)
}

/// Whether the task has a result, and no local file differs from it.
fn is_in_place(task: &Task, cache: &Cache<'_>, target: &Target) -> bool {
    cache.result_of(task).is_some_and(|stored| {
        files(Some(task), &stored).filter(|(entry, _)| entry.kind == Kind::File).all(|(entry, path)| {
            File::open(target.root.join(path))
                .ok()
                .is_none_or(|file| has_content(entry, file).unwrap_or(false))
        })
    })
}

/// The names in local directories.
#[derive(Default)]
struct Listings(HashMap<PathBuf, BTreeSet<Vec<u8>>>);

impl Listings {
    /// Whether `path` exists, possibly with a suffix such as `.json`.
    fn has_result(&mut self, path: &Path) -> bool {
        let names = self.0.entry(path.parent().unwrap_or(path).into()).or_insert_with_key(|directory| {
            fs::read_dir(directory)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.file_name().into_encoded_bytes())
                .collect()
        });
        let name = path.file_name().unwrap_or_default().as_encoded_bytes();
        let mut suffixes = names.range(name.to_vec()..).map_while(|other| other.strip_prefix(name));
        suffixes.any(|suffix| !suffix.first().is_some_and(u8::is_ascii_alphanumeric))
    }
}
