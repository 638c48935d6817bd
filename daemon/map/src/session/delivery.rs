//! Brings results to the output directory, while tasks run and at the end.

use super::cache::Cache;
use crate::event::Activity;
use crate::output::directory::Directory;
use crate::output::missing;
use crate::output::receipts::Receipts;
use crate::plan::Delivery;
use crate::run::Run;
use crate::runner::tracker::Followed;
use anyhow::{Result, bail};
use gaggle_client_base::volume::{Progress, printable};
use gaggle_client_base::workflow::POLL;
use std::io;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// How often results that change under the command's hands are downloaded again.
const MAX_REPAIRS: usize = 3;

pub(crate) struct Deliverer<'a> {
    pub run: &'a Run<'a>,
    pub cache: &'a Cache<'a>,
    pub directory: &'a Directory,
    pub receipts: &'a Receipts,
    pub progress: &'a Progress,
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
        let results = self.cache.results.borrow();
        let is_complete = results.excused.is_empty() && results.reduced().is_some();
        if is_complete { missing::remove(&self.run.spec.output) } else { Ok(()) }
    }

    /// Returns once all delivered results are still in place. It downloads those again that were removed or edited.
    pub(crate) async fn repair(&self) -> Result<()> {
        for repairs in 0.. {
            match self.directory.forget_changed() {
                None => break,
                Some(_) if repairs < MAX_REPAIRS => self.catch_up().await?,
                Some(file) => bail!(
                    "{} keeps changing; end the program that writes to it, and repeat the command",
                    printable(&file)
                ),
            }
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
            if tracker.borrow().tally.is_some() {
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

    async fn download(&self, deliveries: &[Delivery<'_>]) -> Result<()> {
        let Self { run, cache, directory, receipts, progress } = self;
        let mut repairs = 0;
        loop {
            match directory.download(run, &cache.results, receipts, deliveries, progress).await {
                Err(error) if is_removed(&error) && repairs < MAX_REPAIRS => repairs += 1,
                Err(error) if run.volume.store.has_recovered_from(&error).await => {}
                outcome => return outcome,
            }
        }
    }

    async fn follow_journals(&self, of: Followed<'_>) {
        let mut succeeded = Vec::new();
        // A journal may be out of reach for a while. An error that lasts is reported when the workflow has ended.
        _ = self.cache.read_journals(&mut succeeded).await;
        of.tracker.borrow_mut().succeeded.extend(succeeded);
    }
}

/// Whether the directory of a file was removed during its download.
fn is_removed(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::NotFound)
}
