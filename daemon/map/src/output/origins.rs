//! The volume's record of which task each result in an output directory is from.
//!
//! It explains why tasks are outdated, and restores receipts that the user's cache has lost.

use super::aside::local_copy;
use super::notes;
use super::receipts::{Receipt, Receipts};
use crate::plan::basis::{Basis, Place, REDUCE_NAME, Seen, name_of};
use crate::plan::{Found, Item, Stored, Task, entry_of};
use crate::run::Run;
use crate::store::Batches;
use anyhow::Result;
use gaggle_base::listing::escape;
use gaggle_client_base::volume::{path_of, printable};
use gaggle_worker::journal::End;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};

const SUFFIX: &str = ".json";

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

pub(crate) async fn read(run: &Run<'_>) -> Result<Record> {
    Ok(notes::read(run, &notes::of_output(run, SUFFIX)?).await.unwrap_or_default())
}

/// Adds the plan's tasks to the record, if the volume can be changed.
pub(crate) async fn write(run: &Run<'_>, before: &Record) -> Result<()> {
    let mut after = before.clone();
    for Task { item, key, content, .. } in &run.plan.tasks {
        let input = item.input.as_ref().map(|input| printable(&input.origin)).unwrap_or_default();
        let recipe = Some(run.plan.recipe.clone());
        after.insert(
            name_of(Some(item)),
            Origin { input, key: key.clone(), recipe, content: Some(content.clone()) },
        );
    }
    if after == *before { Ok(()) } else { notes::write(run, &notes::of_output(run, SUFFIX)?, &after).await }
}

/// Gives a receipt to each recorded result that equals the stored one, and a basis to each receipt.
pub(crate) async fn restore_receipts(run: &Run<'_>, record: &Record, receipts: &Receipts) -> Result<()> {
    let output = &run.spec.output;
    let mut listings = Listings::default();
    let lost = record.iter().filter(|(name, _)| receipts.get(name).is_none());
    let lost = lost.filter(|(name, _)| listings.has_result(&output.join(path_of(name))));
    let lost: BTreeMap<_, _> = lost.map(|(name, origin)| (origin.key.as_str(), name)).collect();
    let keys = Vec::from_iter(lost.keys().copied());
    let mut found = Vec::new();
    let mut results = if keys.is_empty() { Vec::new() } else { run.volume.list(&keys).await? };
    for recipe in BTreeSet::from_iter(lost.values().filter_map(|name| record[*name].recipe.as_ref())) {
        let take = |Found { workflow, mtime_ns, record }| {
            if let (Some(name), End::Packed { suffix, content }) = (lost.get(&*record.key), record.end) {
                let entry = entry_of(format!("{name}{suffix}"), mtime_ns, &content);
                results.push(Stored::new(&record.key, &workflow, vec![entry]));
            }
        };
        let batches = Batches::new(&run.volume, recipe);
        batches.note_unreadable().await?;
        batches.read_new(take).await?;
    }
    for stored in results {
        let name = lost[stored.key.as_str()];
        let depth = path_of(name).iter().count();
        let entries = stored.entries.into_iter().filter(|entry| path_of(&entry.path).iter().count() >= depth);
        let producer = receipts.producer.clone();
        let receipt =
            Receipt { workflow: stored.workflow, entries: entries.collect(), producer, ..Receipt::default() };
        let (download, output) = (receipt.download(name), output.clone());
        let is_intact =
            move || download.iter().all(|(path, entry)| local_copy(entry, output.join(path)).is_some());
        found.extend(tokio::task::spawn_blocking(is_intact).await?.then(|| (name.clone(), receipt)));
    }
    receipts.put(found);
    let bare =
        receipts.all().into_iter().filter(|(name, receipt)| receipt.basis.is_none() && name != REDUCE_NAME);
    receipts.put(bare.map(|(name, receipt)| {
        let basis = record.get(&name).map(|origin| basis(run, origin)).unwrap_or_default();
        (name, Receipt { basis: Some(basis), ..Receipt::clone(&receipt) })
    }));
    Ok(())
}

/// As much as an origin says. It does not tell an address from a file in a volume, so it places only local inputs.
fn basis(Run { spec, plan, .. }: &Run<'_>, origin: &Origin) -> Basis {
    let place = Path::new(&origin.input).is_absolute().then(|| Place::Local(escape(origin.input.as_bytes())));
    let command = match origin.recipe.clone().unwrap_or_default() {
        recipe if recipe == plan.recipe => Basis::of_command(&spec.program, plan),
        recipe => Basis { recipe, ..Basis::default() },
    };
    Basis {
        inputs: Vec::from_iter(place.map(|place| Seen { place, version: None, hash: None })),
        values: Item::default().values_digest(),
        content: origin.content.clone().unwrap_or_default(),
        ..command
    }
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
