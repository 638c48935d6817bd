//! Keeps a run from waiting for nodes that are off, where it can send or make again what only those have.
//!
//! Uploads are sent again under their names. Anything else takes a new submission, since a task that ran twice in one could give
//! the reduce step another result than the user has got.

use super::pace::Pace;
use super::upload;
use crate::plan::layout::{INPUTS, JOURNAL, TASKS};
use crate::plan::{Lifecycle, Results};
use crate::run::Run;
use crate::runner::interface::Runner;
use crate::runner::tracker::Followed;
use anyhow::Result;
use gaggle_worker::paths::LIST;
use k8s_openapi::jiff::Timestamp;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const LOOK_EVERY: Duration = Duration::from_secs(4);
/// A look at many results takes long, so the pause after one is at least this many times as long.
const PAUSE_PER_LOOK: u32 = 10;
/// A node that only restarts its daemon is back within this.
const MIN_WAIT: Duration = Duration::from_secs(8);

/// Ends a session. The next finds what is left to do without the nodes that are off.
#[derive(Debug)]
pub(crate) struct Stranded;

impl std::fmt::Display for Stranded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("only nodes that are off have some of its files or packages")
    }
}

impl std::error::Error for Stranded {}

pub(super) struct Rescuer<'a, 'p> {
    pub run: &'a Run<'a>,
    pub runner: &'a dyn Runner,
    pub results: &'a RefCell<Results<'p>>,
    pub followed: Followed<'a>,
}

impl<'a> Rescuer<'a, '_> {
    /// Sends uploads again. Returns if the submission has to be replaced, which waits half as long as its oldest task has run.
    pub(super) async fn watch(&self, pace: Rc<Pace<'a>>) {
        let Followed { plan, submission, tracker } = self.followed;
        let mut keys = submission.members.iter().flatten().flatten();
        let has_all = match &submission.members {
            Some(_) => keys.all(|key| plan.task(key).is_some()),
            None => submission.keys.iter().all(|key| plan.task(key).is_some()),
        };
        let may_replace = has_all && submission.stage == Lifecycle::Running;
        let mut ended = 0;
        let mut lost_since = None;
        let mut has_warned = false;
        let mut pause = LOOK_EVERY;
        loop {
            sleep(pause).await;
            let began = Instant::now();
            let tasks = Vec::from_iter(tracker.borrow().open_keys().filter_map(|key| plan.task(key)));
            if let Err(error) = upload::resend(self.run, &tasks, pace.clone()).await
                && !crate::cluster::is_transient(&error)
                && !std::mem::replace(&mut has_warned, true)
            {
                self.run.events.warn(format!("cannot replace the files of nodes that are off: {error:#}"));
            }
            // The next look makes up for a failure.
            _ = self.run.batches.note_unreadable().await;
            let progress = self.followed.progress(Timestamp::now());
            let oldest = progress.slowest.first().map_or(0, |(_, seconds)| seconds.unsigned_abs());
            let before = std::mem::replace(&mut ended, progress.counts.done + progress.counts.failed);
            // The reduce step may be waiting in a read.
            let may_wait = oldest == 0 || tracker.borrow().is_stuck || ended == progress.counts.total;
            // The replacement of a suspended one would run.
            let is_stalled = may_wait && before == ended && !tracker.borrow().is_suspended;
            let is_lost = may_replace && is_stalled && self.lacks_something().await.unwrap_or(false);
            lost_since = is_lost.then(|| lost_since.unwrap_or(began));
            if lost_since
                .map(|since| since.elapsed())
                .is_some_and(|it| it >= MIN_WAIT && 3 * it.as_secs() >= oldest)
            {
                return;
            }
            pause = LOOK_EVERY.max(PAUSE_PER_LOOK * began.elapsed().min(LOOK_EVERY));
        }
    }

    async fn lacks_something(&self) -> Result<bool> {
        let Run { volume, .. } = self.run;
        let submission = self.followed.submission;
        let list = submission.reduce.as_ref().and_then(|_| Some(self.results.borrow().reduce("")?.list));
        Ok(self.lacks_own(|path| path.ends_with(JOURNAL) || path.starts_with(&format!("{LIST}/")))
            || !volume
                .store
                .unreadable(&volume.root.join(INPUTS), &Vec::from_iter(list.as_deref()))
                .await?
                .is_empty()
            || self.lacks_stored().await?
            || self.runner.lacks_image(submission).await?)
    }

    /// For a submission that has ended: whether tasks must run again to get their results.
    pub(super) async fn lacks_results(&self) -> Result<bool> {
        let has_gaps = !self.results.borrow().are_enough();
        Ok(has_gaps && self.lacks_own(|path| path.ends_with(JOURNAL)) || self.lacks_stored().await?)
    }

    /// `is_needed` gets a path in the submission's directory.
    fn lacks_own(&self, is_needed: impl Fn(&str) -> bool) -> bool {
        let unreadable = self.run.batches.unreadable.borrow();
        let mut paths = unreadable.iter().filter_map(|path| path.split_once('/'));
        paths.any(|(name, path)| name == self.followed.submission.name() && is_needed(path))
    }

    /// Of the results that the run counts on.
    async fn lacks_stored(&self) -> Result<bool> {
        let volume = &self.run.volume;
        let keys = self.results.borrow().in_directories(self.followed.submission.name());
        let keys = Vec::from_iter(keys.iter().map(String::as_str));
        Ok(!volume.store.unreadable(&volume.root.join(TASKS), &keys).await?.is_empty())
    }
}
