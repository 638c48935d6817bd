//! Results in the output directory count although the volume lacks them, because another cluster has computed
//! them or they were pruned.
//!
//! They stay local. Only the reduce step needs them, and gets them as inputs.

use super::aside::local_copy;
use super::receipts::Receipts;
use crate::event::{Activity, Event};
use crate::local_docker::{self, Inspected};
use crate::plan::basis::name_of;
use crate::plan::layout::SMALL_BYTES;
use crate::plan::{Identity, Results, Stored, files};
use crate::run::Run;
use anyhow::Result;
use gaggle_client_base::platform::is_executable;
use gaggle_client_base::volume::{Local, printable};
use std::cell::RefCell;
use std::collections::{HashMap, hash_map};
use std::fs;
use std::path::{Path, PathBuf};

/// Adds the intact results of other clusters, and those of this one that are not stored.
pub(crate) async fn adopt(run: &Run<'_>, results: &RefCell<Results<'_>>, receipts: &Receipts) -> Result<()> {
    let Run { spec, plan, events, .. } = run;
    let output = &spec.output;
    if receipts.is_empty() {
        return Ok(());
    }
    let own = &receipts.producer.image;
    let mut verdicts = HashMap::new();
    let mut adopted = 0;
    let mut pruned = 0;
    let mut refused = Vec::new();
    let _shown =
        events.begin(Activity::Counting { verb: "checking", noun: "local results", total: plan.tasks.len() });
    for task in plan.tasks.iter().map(Some).chain([None]) {
        events.send(Event::Counted(1));
        let Some(receipt) = receipts.get(&name_of(task.map(|task| &task.item))) else { continue };
        let image = &receipt.producer.image;
        let is_foreign = receipts.is_foreign(&receipt);
        if !is_foreign && (results.borrow().of_step(task).is_some() || !own.is_same(image)) {
            continue;
        }
        if results.borrow().portable_key(task).as_ref() != Some(&receipt.key) {
            continue;
        }
        let key = task.map(|task| task.key.clone()).or_else(|| results.borrow().reduce_key());
        let Some(key) = key.filter(|key| is_foreign || !results.borrow().doubted.contains(key)) else {
            continue;
        };
        let stored = Stored::new(&key, &receipt.workflow, receipt.entries.clone());
        let paths: Vec<_> = files(task, &stored).map(|(_, path)| output.join(path)).collect();
        if let hash_map::Entry::Vacant(verdict) = verdicts.entry(image.clone()) {
            verdict.insert(is_same_image(own.clone(), image.clone(), spec.host.docker.as_deref()).await);
        }
        if !verdicts[image] {
            let is_repeated = task.is_some_and(|task| results.borrow().of(task).is_none());
            refused.extend((is_repeated && paths.iter().any(|path| path.exists())).then(|| image.clone()));
            continue;
        }
        let packs = plan.command.reduce.is_some();
        if let Some(stored) = tokio::task::spawn_blocking(move || verify(stored, paths, packs)).await? {
            results.borrow_mut().insert(stored);
            *if is_foreign { &mut adopted } else { &mut pruned } += usize::from(task.is_some());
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
