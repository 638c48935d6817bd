//! Keeps the [`Results`] of a run in step with its volume.

use crate::plan::decide::{self, Verdict};
use crate::plan::layout::TASKS;
use crate::plan::{Results, Seal, Stored, Task};
use crate::run::Run;
use crate::runner::interface::{Namespace, Runner};
use crate::spec::Mode;
use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_workflow::record::Phase;
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap, HashSet};
use tokio::sync::OnceCell;

/// Requests at a time.
const PARALLEL: usize = 8;

/// What has become of the files that a task reads where they are.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    None,
    /// One in place has changed or is out of reach. Its version does not return after a change, so the result may stay.
    InPlace,
    InVolume,
}

/// That of the references. It holds for all results that had been finished before it was found.
type Common = OnceCell<Change>;

pub(crate) struct Cache<'a> {
    run: &'a Run<'a>,
    runner: &'a dyn Runner,
    namespace: &'a dyn Namespace,
    pub results: RefCell<Results<'a>>,
}

impl<'a> Cache<'a> {
    pub(crate) fn new(run: &'a Run<'a>, runner: &'a dyn Runner, namespace: &'a dyn Namespace) -> Self {
        let mut results = Results::new(run.plan);
        results.allows_oom_kills = run.spec.policy.allows_oom_kills;
        results.allows_shared_files = runner.shares_files();
        Self { run, runner, namespace, results: results.into() }
    }

    /// Takes in what the volume has gained.
    pub(crate) async fn refresh(&self) -> Result<()> {
        let Run { plan, volume, .. } = self.run;
        let is_missing = |key: &str| self.results.borrow().get(key).is_none();
        let missing: BTreeSet<_> =
            plan.tasks.iter().flat_map(Task::keys).filter(|key| is_missing(key)).collect();
        let missing = Vec::from_iter(missing);
        self.run.batches.note_unreadable().await?;
        // The journals come first, since they have the facts of a batch's results.
        self.read_journals(&mut Vec::new()).await?;
        self.admit(async || volume.list(&missing).await).await?;
        let keys = self.results.borrow().reduce_keys();
        for key in keys.iter().filter(|_| self.results.borrow().reduced().is_none()) {
            self.admit(async || Ok(Vec::from_iter(volume.get(key).await?))).await?;
        }
        Ok(())
    }

    /// Takes in what the journals have gained. Adds the keys that have succeeded to `succeeded`.
    pub(crate) async fn read_journals(&self, succeeded: &mut Vec<String>) -> Result<()> {
        self.run.batches.read_new(|found| succeeded.extend(self.results.borrow_mut().record(found))).await
    }

    /// Takes in the results of tasks of `workflow` that have succeeded.
    pub(crate) async fn collect(&self, keys: &[String], workflow: &str) -> Result<()> {
        let is_unpacked = |key: &&String| self.results.borrow().get(key).is_none_or(|it| it.packed.is_none());
        let common = &Common::new();
        let collect = async |key: &String| {
            let Some(stored) = self.run.volume.get(key).await?.filter(|it| it.workflow == workflow) else {
                return Ok(());
            };
            self.apply(decide::verdict(stored.seal(), Some(Phase::Succeeded), true), stored, common).await
        };
        for_each(keys.iter().filter(is_unpacked), collect).await
    }

    /// Removes results from the volume.
    pub(crate) async fn discard(&self, keys: BTreeSet<&str>) -> Result<()> {
        self.run.batches.discard(&keys).await?;
        let present = keys.into_iter().filter(|key| self.results.borrow_mut().remove(key));
        for_each(present, |key| self.run.volume.discard(key)).await
    }

    async fn admit(&self, list: impl AsyncFn() -> Result<Vec<Stored>>) -> Result<()> {
        let mut found = list().await?;
        let can_write =
            self.run.spec.policy.mode != Mode::Preview && self.run.volume.store.is_writable().await?;
        let mut states = HashMap::new();
        for Stored { workflow, .. } in found.iter().filter(|stored| stored.seal() == Seal::Missing) {
            if !states.contains_key(workflow) {
                states.insert(workflow.clone(), self.runner.states(workflow).await?);
            }
        }
        // A pod that has succeeded by now may have been writing during the first listing.
        if states.values().flatten().any(|states| !states.is_empty()) {
            let seen: HashSet<_> = found.into_iter().map(|stored| (stored.key, stored.workflow)).collect();
            found = list().await?;
            found.retain(|stored| seen.contains(&(stored.key.clone(), stored.workflow.clone())));
        }
        // A result that only nodes have which are off counts as missing.
        let Run { volume, .. } = self.run;
        let keys = Vec::from_iter(found.iter().map(|stored| stored.key.as_str()));
        let lost = volume.store.unreadable(&volume.root.join(TASKS), &keys).await?;
        let lost: HashSet<_> = lost.iter().filter_map(|path| path.split('/').next()).collect();
        found.retain(|stored| !lost.contains(stored.key.as_str()));
        let common = &Common::new();
        // Without a journal, only its Workflow knew whether a pod stored all its files. Release 0.2.0 sealed no result that it collected.
        let is_unconfirmed = |stored: &Stored| {
            stored.seal() == Seal::Missing
                && !self.results.borrow().is_recorded(stored)
                && matches!(states.get(&stored.workflow), Some(None))
                && self.run.plan.task(&stored.key).is_none_or(|task| task.key == stored.key)
        };
        for name in BTreeSet::from_iter(found.iter().filter(|it| is_unconfirmed(it)).map(|it| &it.workflow)) {
            self.run.events.note(format!(
                "{name} was deleted before its results were collected; they may be incomplete, so those tasks run again"
            ));
        }
        let apply = |stored: Stored| {
            let known = states.get(&stored.workflow).and_then(|states| states.as_ref()?.get(&stored.key));
            let phase =
                if is_unconfirmed(&stored) { Some(Phase::Failed) } else { known.map(|state| state.phase) };
            self.apply(decide::verdict(stored.seal(), phase, can_write), stored, common)
        };
        for_each(found, apply).await
    }

    /// For `None`, of the references.
    async fn change(&self, task: Option<&Task>) -> Result<Change> {
        let Run { plan, volume, .. } = self.run;
        for file in plan.in_volumes(task) {
            if volume.has_changed(file).await? {
                return Ok(Change::InVolume);
            }
        }
        let files = plan.in_place(task);
        let has_changed = !files.is_empty() && self.namespace.have_changed(vec![files]).await? == [true];
        Ok(if has_changed { Change::InPlace } else { Change::None })
    }

    /// So that a task whose read in place has failed is reported with the cause.
    pub(crate) async fn note_outdated(&self) -> Result<()> {
        let plan = self.run.plan;
        let missing = plan
            .tasks
            .iter()
            .filter(|task| plan.reads_in_place() && self.results.borrow().of(task).is_none());
        let missing: Vec<_> = missing.collect();
        if missing.is_empty() {
            return Ok(());
        }
        let sets = missing.iter().copied().map(Some).chain([None]).map(|task| plan.in_place(task));
        let changes = self.namespace.have_changed(sets.collect()).await?;
        let outdated = missing.iter().zip(&changes).filter(|(_, own)| **own || changes.last() == Some(&true));
        self.results.borrow_mut().outdated.extend(outdated.map(|(task, _)| task.key.clone()));
        Ok(())
    }

    async fn apply(&self, verdict: Verdict, stored: Stored, common: &Common) -> Result<()> {
        let Run { plan, volume, events, .. } = self.run;
        match verdict {
            Verdict::Accept => self.results.borrow_mut().insert(stored),
            Verdict::Seal => {
                let mut change = *common.get_or_try_init(|| self.change(None)).await?;
                if let Some(task) = plan.task(&stored.key) {
                    change = change.max(self.change(Some(task)).await?);
                }
                if change != Change::None {
                    self.results.borrow_mut().outdated.insert(stored.key.clone());
                    return if change == Change::InVolume {
                        volume.discard(&stored.key).await
                    } else {
                        Ok(())
                    };
                }
                volume.seal(&stored).await?;
                self.results.borrow_mut().insert(stored);
            }
            Verdict::Discard => volume.discard(&stored.key).await?,
            Verdict::Damaged if self.results.borrow_mut().doubted.insert(stored.key.clone()) => {
                let result = format!("the stored result of {}", plan.describe(&stored.key));
                events.warn(result + " was changed in the volume, and is not used");
            }
            Verdict::Damaged | Verdict::Wait => {}
        }
        Ok(())
    }
}

async fn for_each<T>(items: impl IntoIterator<Item = T>, act: impl AsyncFn(T) -> Result<()>) -> Result<()> {
    stream::iter(items).map(Ok).try_for_each_concurrent(PARALLEL, |item| act(item)).await
}
