//! Brings results to the output directory, while tasks run and at the end.

use super::cache::Cache;
use crate::event::Activity;
use crate::output::directory::Directory;
use crate::output::receipts::Receipts;
use crate::output::strays::Strays;
use crate::output::{missing, moving};
use crate::plan::Delivery;
use crate::report::names::some;
use crate::run::Run;
use crate::runner::tracker::Followed;
use anyhow::Result;
use gaggle_client_base::volume::Progress;
use gaggle_client_base::workflow::POLL;
use std::collections::{HashMap, HashSet};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

pub(crate) struct Deliverer<'a> {
    pub run: &'a Run<'a>,
    pub cache: &'a Cache<'a>,
    pub directory: &'a Directory,
    pub receipts: &'a Receipts,
    pub progress: &'a Progress,
    /// See [`Setting::names`](super::setting::Setting::names).
    pub names: &'a HashSet<String>,
}

impl Deliverer<'_> {
    /// Downloads the results that are not in place yet.
    pub(crate) async fn download_rest(&self) -> Result<()> {
        self.catch_up().await?;
        self.run.events.note(format!("download: {}", self.progress.summary()));
        Ok(())
    }

    /// As [`Self::download_rest`], without the summary.
    pub(crate) async fn catch_up(&self) -> Result<()> {
        self.cache.refresh().await?;
        let mut results = self.cache.results.borrow().deliveries();
        results.extend(self.cache.results.borrow().reduced().map(|stored| (None, stored.clone())));
        let _shown = self.run.events.begin(Activity::Transfer(self.progress.bar.clone()));
        missing::write(self.run, &self.cache.results).await?;
        self.download(&results).await?;
        missing::remove_if_complete(&self.run.spec.output, &self.cache.results.borrow())
    }

    /// Names the earlier results that belong to no task, and with `--prune` removes them. That waits for a run that has
    /// its results, since one of them may be all that a renamed task has.
    pub(crate) async fn tend_strays(&self) -> Result<()> {
        let Run { spec, plan, events, .. } = self.run;
        let mut strays = Strays::find(&spec.output, self.names, self.receipts, self.directory);
        let has_all = plan.tasks.len() == self.names.len() && self.cache.results.borrow().are_enough();
        let advice = match (spec.policy.prune, has_all) {
            (false, _) => "--prune removes them",
            (true, false) => "--prune removes them once all tasks have succeeded",
            (true, true) => {
                if let Some(names) = some(strays.remove(events).await?.iter()) {
                    events.note(format!("pruned {names}"));
                }
                "they have been changed, so --prune leaves them to you"
            }
        };
        if let Some(names) = some(strays.files()) {
            events.warn(format!("earlier results belong to no task of this run: {names}; {advice}"));
        }
        Ok(())
    }

    /// Downloads the results of a submission as its tasks succeed.
    pub(crate) async fn download_until(&self, end: &CancellationToken, of: Followed<'_>) -> Result<()> {
        let Followed { plan, submission, tracker } = of;
        // With --force, these are about to be replaced.
        let mut results =
            if self.run.spec.policy.force { Vec::new() } else { self.cache.results.borrow().deliveries() };
        while !end.is_cancelled() {
            if tracker.borrow().batched.is_some() {
                end.run_until_cancelled(sleep(POLL)).await;
                self.follow_journals(of).await;
            }
            let mut keys = std::mem::take(&mut tracker.borrow_mut().succeeded);
            keys.retain(|key| plan.task(key).is_some());
            self.cache.collect(&keys, submission.name()).await?;
            let stored = |key: &str| self.cache.results.borrow().get(key).cloned();
            results.extend(keys.iter().filter_map(|key| Some((plan.task(key), stored(key)?))));
            match results.is_empty() {
                true => _ = end.run_until_cancelled(sleep(POLL / 5)).await,
                false => self.download(&std::mem::take(&mut results)).await?,
            }
        }
        Ok(())
    }

    /// The receipts come first, so that a download that is cut off leaves no file without one.
    async fn download(&self, results: &[Delivery<'_>]) -> Result<()> {
        let new = results.iter().filter(|(_, stored)| !self.directory.has_delivered(stored));
        self.receipts.add(new.filter_map(|result| moving::receipt(&self.cache.results.borrow(), result)));
        loop {
            match self.directory.download(self.run, results, self.progress).await {
                Err(error) if self.run.volume.store.has_recovered_from(&error).await => {}
                outcome => return outcome,
            }
        }
    }

    async fn follow_journals(&self, of: Followed<'_>) {
        let mut succeeded = Vec::new();
        // A journal may be out of reach for a while. An error that lasts is reported when the workflow has ended.
        _ = self.cache.read_journals(&mut succeeded).await;
        let results = self.cache.results.borrow();
        let own = || results.outcomes.get(of.submission.name()).into_iter().flat_map(HashMap::values);
        let tracker = &mut *of.tracker.borrow_mut();
        tracker.succeeded.extend(succeeded);
        if let Some(counts) = &mut tracker.batched {
            counts.done = own().filter(|outcome| outcome.failure.is_none()).count();
            let failures = own().filter_map(|outcome| outcome.failure.as_ref());
            counts.failed = failures.filter(|failure| failure.attempt >= tracker.retries).count();
        }
    }
}
