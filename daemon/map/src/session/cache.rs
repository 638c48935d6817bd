//! Keeps the [`Results`] of a run in step with its volume.

use super::in_place;
use crate::plan::decide::{self, Verdict};
use crate::plan::{Results, Seal, Source, Stored};
use crate::run::Run;
use crate::runner::interface::Runner;
use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_workflow::record::Phase;
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap, HashSet};

/// Requests at a time.
const PARALLEL: usize = 8;

pub(crate) struct Cache<'a> {
    run: &'a Run<'a>,
    runner: &'a dyn Runner,
    pub results: RefCell<Results<'a>>,
    /// Keys whose broken seal was reported.
    damaged: RefCell<HashSet<String>>,
}

impl<'a> Cache<'a> {
    pub(crate) fn new(run: &'a Run<'a>, runner: &'a dyn Runner) -> Self {
        Self { run, runner, results: Results::new(run.plan).into(), damaged: RefCell::default() }
    }

    /// Takes in what the volume has gained.
    pub(crate) async fn refresh(&self) -> Result<()> {
        let Run { plan, volume, .. } = self.run;
        let is_missing = |key: &str| self.results.borrow().get(key).is_none();
        self.admit(async || volume.list(|key| plan.task(key).is_some() && is_missing(key)).await).await?;
        self.read_journals(&mut Vec::new()).await?;
        let reduce = self.results.borrow().reduce_key();
        let Some(key) = reduce.filter(|key| is_missing(key)) else { return Ok(()) };
        self.admit(async || Ok(Vec::from_iter(volume.get(&key).await?))).await
    }

    /// Takes in what the journals of batches have gained. Adds the keys that have succeeded to `succeeded`.
    pub(crate) async fn read_journals(&self, succeeded: &mut Vec<String>) -> Result<()> {
        self.run.batches.read_new(|found| succeeded.extend(self.results.borrow_mut().record(found))).await
    }

    /// Takes in the results of tasks of `workflow` that have succeeded.
    pub(crate) async fn collect(&self, keys: &[String], workflow: &str) -> Result<()> {
        let is_unpacked = |key: &&String| self.results.borrow().get(key).is_none_or(|it| it.packed.is_none());
        let collect = async |key: &String| {
            let Some(stored) = self.run.volume.get(key).await?.filter(|it| it.workflow == workflow) else {
                return Ok(());
            };
            self.apply(decide::verdict(stored.seal(), Some(Phase::Succeeded), true), stored).await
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
        let can_write = self.run.volume.store.is_writable().await?;
        let mut states = HashMap::new();
        for Stored { workflow, .. } in found.iter().filter(|stored| stored.seal() == Seal::Missing) {
            if !states.contains_key(workflow) {
                states.insert(workflow.clone(), self.runner.states(workflow).await?);
            }
        }
        // A pod that has succeeded by now may have been writing during the first listing.
        if states.values().any(|states| !states.is_empty()) {
            let seen: HashSet<_> = found.into_iter().map(|stored| (stored.key, stored.workflow)).collect();
            found = list().await?;
            found.retain(|stored| seen.contains(&(stored.key.clone(), stored.workflow.clone())));
        }
        let apply = |stored: Stored| {
            let phase = states.get(&stored.workflow).and_then(|states| Some(states.get(&stored.key)?.phase));
            self.apply(decide::verdict(stored.seal(), phase, can_write), stored)
        };
        for_each(found, apply).await
    }

    async fn apply(&self, verdict: Verdict, stored: Stored) -> Result<()> {
        let Run { plan, volume, events, .. } = self.run;
        match verdict {
            // A mount gives the bytes of one version or none, so the result stays: the file may only be out of reach.
            Verdict::Seal
                if plan.task(&stored.key).is_some_and(|task| in_place::is_outdated(self.run, task)) =>
            {
                self.results.borrow_mut().outdated.insert(stored.key);
            }
            Verdict::Accept => self.results.borrow_mut().insert(stored),
            Verdict::Seal => {
                if let Some(Source::Volume(file)) = plan.task(&stored.key).and_then(|task| task.source())
                    && volume.has_changed(file).await?
                {
                    self.results.borrow_mut().outdated.insert(stored.key.clone());
                    return volume.discard(&stored.key).await;
                }
                volume.seal(&stored).await?;
                self.results.borrow_mut().insert(stored);
            }
            Verdict::Discard => volume.discard(&stored.key).await?,
            Verdict::Damaged if self.damaged.borrow_mut().insert(stored.key.clone()) => {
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
