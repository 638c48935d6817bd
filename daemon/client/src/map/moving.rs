//! Moving a run: results in the output directory that another cluster has computed count on this one too.
//!
//! They stay local. Only the reduce step needs them, and gets them as inputs.

use super::batch::SMALL_BYTES;
use super::cache::Cache;
use super::identity::Identity;
use super::plan::{Plan, Task};
use super::receipts::{Group, Receipt, Receipts};
use super::results::{Delivery, files};
use super::store::Stored;
use crate::platform::is_executable;
use crate::volume::content::has_content;
use crate::volume::{Local, counter, path_of, printable};
use anyhow::Result;
use gaggle_base::listing::{Entry, Kind, escape};
use gaggle_base::platform::to_bytes;
use std::collections::HashMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// The name of a task's receipt, or of the reduce step's.
pub fn name(task: Option<&Task>) -> String {
    task.map(|task| escape(&to_bytes(&task.item.result))).unwrap_or_default()
}

/// `None` for a result that is not this cluster's, or has the layout of release 0.2.0.
pub fn receipt(plan: &Plan, cache: &Cache<'_>, (task, stored): &Delivery<'_>) -> Option<(String, Receipt)> {
    if stored.local.is_some() || task.is_some_and(|task| task.key != stored.key) {
        return None;
    }
    let entries = files(*task, stored).map(|(entry, _)| entry.clone()).collect();
    let receipt =
        Receipt { key: portable_key(plan, cache, *task)?, workflow: stored.workflow.clone(), entries };
    Some((name(*task), receipt))
}

/// The reduce step has one once all tasks have results.
fn portable_key(plan: &Plan, cache: &Cache<'_>, task: Option<&Task>) -> Option<String> {
    match task {
        Some(task) => Some(plan.portable_key(task)),
        None => plan.portable_reduce_key(|task| Some(cache.result_of(task)?.workflow.clone())),
    }
}

/// Adds the intact results of other clusters to the cache.
pub async fn adopt(plan: &Plan, cache: &Cache<'_>, receipts: &Receipts, output: &Path) -> Result<()> {
    let groups = receipts.foreign.take();
    if groups.is_empty() {
        return Ok(());
    }
    let by_name = groups.iter().flat_map(|Group { producer, receipts }| {
        receipts.iter().map(|(name, receipt)| (name.as_str(), (&producer.image, receipt)))
    });
    let by_name: HashMap<_, _> = by_name.collect();
    let mut images = Images { own: &receipts.producer.image, verdicts: Vec::new() };
    let mut adopted = 0;
    let mut refused = Vec::new();
    let bar = counter("checking", plan.tasks.len(), "local results")?;
    for task in bar.wrap_iter(plan.tasks.iter()).map(Some).chain([None]) {
        let Some((image, receipt)) = by_name.get(name(task).as_str()) else { continue };
        if portable_key(plan, cache, task).as_ref() != Some(&receipt.key) {
            continue;
        }
        let Some(key) = task.map(|task| task.key.clone()).or_else(|| Some(cache.reduce("")?.key)) else {
            continue;
        };
        let stored = Stored::new(key, receipt.workflow.clone(), receipt.entries.clone());
        let paths: Vec<_> = files(task, &stored).map(|(_, path)| output.join(path)).collect();
        if !images.is_own(image).await {
            let is_repeated = task.is_some_and(|task| cache.result_of(task).is_none());
            refused.extend((is_repeated && paths.iter().any(|path| path.exists())).then_some(*image));
            continue;
        }
        let packs = plan.command.reduce.is_some();
        if let Some(stored) = tokio::task::spawn_blocking(move || verify(stored, paths, packs)).await? {
            cache.adopt(stored);
            adopted += usize::from(task.is_some());
        }
    }
    if adopted > 0 {
        eprintln!("{} has the results of {} from another cluster", printable(output), plan.count(adopted));
    }
    if let Some(image) = refused.first() {
        eprintln!(
            "Warning: another cluster has run {} with the image {image}, and this one has {}, so the work is repeated. If \
             these are one image, press Ctrl-C, `docker pull` it on this computer, and repeat the command",
            plan.count(refused.len()),
            images.own
        );
    }
    Ok(())
}

/// Compares each image with the run's own only once.
struct Images<'a> {
    own: &'a Identity,
    verdicts: Vec<(&'a Identity, bool)>,
}

impl<'a> Images<'a> {
    async fn is_own(&mut self, image: &'a Identity) -> bool {
        if let Some((_, verdict)) = self.verdicts.iter().find(|(known, _)| *known == image) {
            return *verdict;
        }
        let mut own = self.own.clone();
        let mut other = image.clone();
        if !own.is_same(&other) {
            tokio::join!(own.add_local_digests(), other.add_local_digests());
        }
        self.verdicts.push((image, own.is_same(&other)));
        own.is_same(&other)
    }
}

/// `None` unless each entry is at its path. If `packs`, a result that is one small file gets its content, as in a journal.
fn verify(mut stored: Stored, paths: Vec<PathBuf>, packs: bool) -> Option<Stored> {
    let found = stored.entries.iter().zip(paths).map(|(entry, path)| local_copy(entry, path));
    let mut local: Vec<_> = found.collect::<Option<_>>()?;
    if let [Local { source, metadata, .. }] = local.as_slice()
        && packs
        && metadata.is_file()
        && metadata.len() <= SMALL_BYTES
        && !is_executable(metadata)
    {
        stored.packed = Some(fs::read(source).ok()?);
        local.clear();
    }
    stored.local = Some(local);
    Some(stored)
}

fn local_copy(entry: &Entry, source: PathBuf) -> Option<Local> {
    let metadata = fs::symlink_metadata(&source).ok()?;
    let is_intact = match entry.kind {
        Kind::Directory => metadata.is_dir(),
        Kind::File => metadata.is_file() && has_content(entry, File::open(&source).ok()?).ok()?,
        Kind::Symlink => fs::read_link(&source).ok()? == path_of(entry.target.as_ref()?),
        // These are never downloaded.
        Kind::Fifo | Kind::Socket => false,
    };
    is_intact.then(|| Local { relative: path_of(&entry.path), source, metadata })
}
