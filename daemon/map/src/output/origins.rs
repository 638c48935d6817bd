//! Warnings before a run replaces local files that are not earlier results of the same inputs.
//!
//! The record of which input each result is from is kept in the volume, so that `--output` holds only results.

use super::notes;
use crate::plan::{Results, Stored, Task, files};
use crate::run::Run;
use anyhow::Result;
use gaggle_base::listing::{Kind, escape};
use gaggle_base::platform::to_bytes;
use gaggle_client_base::volume::content::has_content;
use gaggle_client_base::volume::printable;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// Replaced results that are named one by one.
const MAX_NAMED: usize = 3;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub input: String,
    key: String,
    /// The parts of the key. Release 0.3.0 does not write them.
    pub recipe: Option<String>,
    pub content: Option<String>,
}

/// By the escaped name of the result.
pub(crate) type Record = BTreeMap<String, Origin>;

/// Warns, and records the plan's inputs if the volume can be changed. Returns the record as it was.
pub(crate) async fn check(run: &Run<'_>, results: &RefCell<Results<'_>>) -> Result<Record> {
    let Run { spec, plan, events, .. } = run;
    let file = notes::of_output(run, ".json")?;
    let before: Record = notes::read(run, &file).await.unwrap_or_default();
    let mut after = before.clone();
    let mut listings = Listings::default();
    let mut warnings = Vec::new();
    for task in &plan.tasks {
        let input = task.item.input.as_ref().map(|input| printable(&input.origin)).unwrap_or_default();
        let path = spec.output.join(&task.item.result);
        let own = Origin {
            input,
            key: task.key.clone(),
            recipe: Some(plan.recipe.clone()),
            content: Some(task.content.clone()),
        };
        let stored = results.borrow().of(task).cloned();
        let was = match after.insert(escape(&to_bytes(&task.item.result)), own.clone()) {
            Some(other) if other.input == own.input || other.key == own.key => continue,
            _ if !listings.has_result(&path) => continue,
            _ if stored.as_ref().is_some_and(|stored| stored.local.is_some()) => continue,
            Some(other) => format!("is the result of {}", other.input),
            None if stored.is_some_and(|stored| is_in_place(task, &stored, &spec.output)) => continue,
            None => "is not a known result".into(),
        };
        warnings.push(format!("{} {was}, and the result of {} will replace it", printable(&path), task.item));
    }
    warnings.iter().take(MAX_NAMED).for_each(|warning| events.warn(warning));
    if warnings.len() > MAX_NAMED {
        events.warn(format!("{} more files will be replaced in the same way", warnings.len() - MAX_NAMED));
    }
    if !warnings.is_empty() {
        events.note("To keep both, name all inputs in one run, or choose another --output.");
    }
    if after != before {
        notes::write(run, &file, &after).await?;
    }
    Ok(before)
}

/// Whether no local file differs from the result.
fn is_in_place(task: &Task, stored: &Stored, output: &Path) -> bool {
    files(Some(task), stored).filter(|(entry, _)| entry.kind == Kind::File).all(|(entry, path)| {
        File::open(output.join(path)).ok().is_none_or(|file| has_content(entry, file).unwrap_or(false))
    })
}

/// The names in local directories.
#[derive(Default)]
struct Listings(HashMap<PathBuf, BTreeSet<Vec<u8>>>);

impl Listings {
    /// Whether `path` exists, possibly with a suffix such as `.json`.
    fn has_result(&mut self, path: &Path) -> bool {
        let names = self.0.entry(path.parent().unwrap_or(path).into()).or_insert_with_key(|directory| {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            entries.map(|entry| entry.file_name().into_encoded_bytes()).collect()
        });
        let name = path.file_name().unwrap_or_default().as_encoded_bytes();
        let mut suffixes = names.range(name.to_vec()..).map_while(|other| other.strip_prefix(name));
        suffixes.any(|suffix| !suffix.first().is_some_and(u8::is_ascii_alphanumeric))
    }
}
