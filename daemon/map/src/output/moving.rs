//! Results in the output directory count although the volume lacks them, because another cluster has computed
//! them or they were pruned.
//!
//! They stay local. Only the reduce step needs them, and gets them as inputs.

use super::receipts::{Group, Receipt, Receipts};
use crate::event::{Activity, Event};
use crate::local_docker::{self, Inspected};
use crate::plan::layout::SMALL_BYTES;
use crate::plan::{Delivery, Identity, Item, Results, Stored, Task, files};
use crate::run::Run;
use anyhow::Result;
use gaggle_base::listing::{Entry, Kind, escape};
use gaggle_base::platform::to_bytes;
use gaggle_client_base::platform::is_executable;
use gaggle_client_base::volume::content::has_content;
use gaggle_client_base::volume::{Local, path_of, printable};
use std::cell::RefCell;
use std::collections::{HashMap, HashSet, hash_map};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// The name of a task's receipt, or of the reduce step's.
fn name(task: Option<&Task>) -> String {
    task.map(|task| name_of(&task.item)).unwrap_or_default()
}

/// The name of the receipt of this item's task.
pub(crate) fn name_of(item: &Item) -> String {
    escape(&to_bytes(&item.result))
}

/// `None` for a result that is not this cluster's, or has the layout of release 0.2.0.
pub(crate) fn receipt(results: &Results<'_>, (task, stored): &Delivery<'_>) -> Option<(String, Receipt)> {
    if stored.local.is_some() || task.is_some_and(|task| task.key != stored.key) {
        return None;
    }
    let entries = files(*task, stored).map(|(entry, _)| entry.clone()).collect();
    let receipt = Receipt { key: results.portable_key(*task)?, workflow: stored.workflow.clone(), entries };
    Some((name(*task), receipt))
}

/// Adds the intact results of other clusters, and those of this one that are not stored. A `damaged` key is to run again.
pub(crate) async fn adopt(
    run: &Run<'_>,
    results: &RefCell<Results<'_>>,
    receipts: &Receipts,
    damaged: &HashSet<String>,
) -> Result<()> {
    let Run { spec, plan, events, .. } = run;
    let output = &spec.output;
    let groups = receipts.foreign.take();
    if groups.is_empty() && receipts.own.is_empty() {
        return Ok(());
    }
    let by_name = groups.iter().flat_map(|Group { producer, receipts }| {
        receipts.iter().map(|(name, receipt)| (name.as_str(), (&producer.image, receipt)))
    });
    let by_name: HashMap<_, _> = by_name.collect();
    let own = &receipts.producer.image;
    let mut verdicts = HashMap::new();
    let mut adopted = 0;
    let mut pruned = 0;
    let mut refused = Vec::new();
    let _shown =
        events.begin(Activity::Counting { verb: "checking", noun: "local results", total: plan.tasks.len() });
    for task in plan.tasks.iter().map(Some).chain([None]) {
        events.send(Event::Counted(1));
        let name = name(task);
        let is_stored = || {
            task.map_or_else(
                || results.borrow().reduced().is_some(),
                |task| results.borrow().of(task).is_some(),
            )
        };
        let foreign = by_name.get(name.as_str()).copied();
        let unstored = || receipts.own.get(&name).filter(|_| !is_stored()).map(|receipt| (own, receipt));
        let Some((image, receipt)) = foreign.or_else(unstored) else { continue };
        if results.borrow().portable_key(task).as_ref() != Some(&receipt.key) {
            continue;
        }
        let key = task.map(|task| task.key.clone()).or_else(|| results.borrow().reduce_key());
        let Some(key) = key.filter(|key| foreign.is_some() || !damaged.contains(key)) else { continue };
        let stored = Stored::new(&key, &receipt.workflow, receipt.entries.clone());
        let paths: Vec<_> = files(task, &stored).map(|(_, path)| output.join(path)).collect();
        if let hash_map::Entry::Vacant(verdict) = verdicts.entry(image) {
            verdict.insert(is_same_image(own.clone(), image.clone(), spec.host.docker.as_deref()).await);
        }
        if !verdicts[image] {
            let is_repeated = task.is_some_and(|task| results.borrow().of(task).is_none());
            refused.extend((is_repeated && paths.iter().any(|path| path.exists())).then_some(image));
            continue;
        }
        let packs = plan.command.reduce.is_some();
        if let Some(stored) = tokio::task::spawn_blocking(move || verify(stored, paths, packs)).await? {
            results.borrow_mut().insert(stored);
            *if foreign.is_some() { &mut adopted } else { &mut pruned } += usize::from(task.is_some());
        }
    }
    if adopted > 0 {
        let count = plan.count(adopted);
        events.note(format!("{} has the results of {count} from another cluster", printable(output)));
    }
    if pruned > 0 {
        let count = plan.count(pruned);
        events.note(format!(
            "{} has the results of {count}, which the volume no longer has",
            printable(output)
        ));
    }
    if let Some(image) = refused.first() {
        let count = plan.count(refused.len());
        events.warn(format!(
            "another cluster has run {count} with the image {image}, and this one has {own}, so the work is repeated. If \
             these are one image, press Ctrl-C, `docker pull` it on this computer, and repeat the command"
        ));
    }
    Ok(())
}

async fn is_same_image(mut own: Identity, mut other: Identity, docker: Option<&Path>) -> bool {
    if let Some(docker) = docker.filter(|_| !own.is_same(&other)) {
        tokio::join!(add_local_digests(docker, &mut own), add_local_digests(docker, &mut other));
    }
    own.is_same(&other)
}

/// A build gets its digest when it is pushed, which may be after its run. So this computer's Docker is asked, if it has one.
async fn add_local_digests(docker: &Path, image: &mut Identity) {
    for (id, digests) in &mut image.0 {
        let inspected = local_docker::inspect(docker, id).await;
        digests.extend(inspected.iter().flat_map(Inspected::digests).map(str::to_owned));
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

/// `None` unless the file is what the entry says.
pub(super) fn local_copy(entry: &Entry, source: PathBuf) -> Option<Local> {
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
