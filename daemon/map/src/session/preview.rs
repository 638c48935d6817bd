//! `--preview`: which tasks would run and why, and what would be sent. It changes nothing.

use super::steps::Session;
use crate::output::{moving, origins};
use crate::plan::layout::{INPUTS, REFERENCES};
use crate::plan::{Step, Task};
use crate::report::outdated;
use crate::run::Run;
use anyhow::Result;
use gaggle_client_base::volume::{path_of, printable};
use indicatif::HumanBytes;
use std::collections::{HashMap, HashSet};

/// What is known of the cluster.
#[derive(Clone, Copy)]
pub(crate) struct Known {
    pub has_volume: bool,
    /// Why the tasks' keys are unknown.
    pub obstacle: Option<&'static str>,
}

pub(super) async fn print(session: &Session<'_>, known: Known) -> Result<()> {
    let Session { run, cache, .. } = session;
    let Run { spec, plan, events, .. } = run;
    let mut reasons = Vec::new();
    let has_results = known.has_volume && known.obstacle.is_none() && !spec.policy.force;
    if has_results {
        cache.refresh().await?;
    }
    // Looking at a missing directory would create it.
    if known.obstacle.is_none() && !spec.policy.force && spec.output.is_dir() {
        moving::adopt(run, &cache.results, session.deliverer.receipts).await?;
        reasons = outdated::reasons(run, &cache.results, &origins::read(run).await?).await;
    }
    let reasons =
        reasons.iter().flat_map(|(why, tasks)| tasks.iter().map(move |task| (&task.key, why.as_str())));
    let reasons = HashMap::<_, _>::from_iter(reasons);
    let otherwise =
        if spec.policy.force { "--force" } else { known.obstacle.unwrap_or("it has no result yet") };
    let missing = Vec::from_iter(plan.tasks.iter().filter(|task| cache.results.borrow().of(task).is_none()));
    for task in &missing {
        events.output(format!("run {}: {}", task.item, reasons.get(&task.key).unwrap_or(&otherwise)));
    }
    let reduces =
        plan.command.reduce.is_some() && (!missing.is_empty() || cache.results.borrow().reduced().is_none());
    if reduces {
        let why = if missing.is_empty() {
            "it has not run with this line, these files and results"
        } else {
            "tasks run"
        };
        events.output(format!("run --reduce: {why}"));
    }
    print_working_directories(run);
    let bytes = if missing.is_empty() && !reduces { 0 } else { print_uploads(run, &missing, known).await? };
    events.output(format!(
        "{}: {} would run, {} up to date; {} of inputs to upload",
        plan.count(plan.tasks.len()),
        missing.len(),
        plan.tasks.len() - missing.len(),
        HumanBytes(bytes)
    ));
    Ok(())
}

fn print_working_directories(Run { plan, events, .. }: &Run<'_>) {
    let files = |step| plan.files.working_directory(step).into_iter().flat_map(|(_, files)| files);
    let of_tasks = HashSet::<_>::from_iter(files(Step::Map).map(|file| &file.relative));
    for file in files(Step::Reduce).filter(|file| !file.metadata.is_dir()) {
        let whom = if of_tasks.contains(&file.relative) { "" } else { ", only for --reduce" };
        events.output(format!(
            "send {} ({}{whom})",
            printable(&file.relative),
            HumanBytes(file.metadata.len())
        ));
    }
}

/// Returns their bytes.
async fn print_uploads(run: &Run<'_>, tasks: &[&Task], known: Known) -> Result<u64> {
    let Run { plan, events, volume, .. } = run;
    let inputs = Vec::from_iter(tasks.iter().flat_map(|task| plan.uploads(task)));
    let mut total = 0;
    for (directory, places) in [(INPUTS, inputs), (REFERENCES, plan.uploaded_references().collect())] {
        let hashes = Vec::from_iter(places.iter().map(|placed| placed.hash.as_str()));
        let stored = match known.has_volume && !hashes.is_empty() {
            true => volume.store.list_named(&volume.root.join(directory), &hashes).await?,
            false => Vec::new(),
        };
        let mut present = HashSet::<_>::from_iter(stored.iter().map(|entry| path_of(&entry.path)));
        for placed in places.iter().filter(|placed| present.insert(placed.path.clone())) {
            let bytes = plan.bytes_of(placed);
            events.output(format!("upload {} ({})", printable(placed.source), HumanBytes(bytes)));
            total += bytes;
        }
    }
    Ok(total)
}
