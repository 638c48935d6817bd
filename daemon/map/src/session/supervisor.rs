//! Watches the tasks of a submission: their progress, and their failures.

use crate::cluster::is_transient;
use crate::event::Event;
use crate::plan::{History, LOG_LINES, Lifecycle, Results, State};
use crate::report::failures;
use crate::run::Run;
use crate::runner::interface::{Namespace, Runner};
use crate::runner::tracker::Followed;
use anyhow::Result;
use futures::{StreamExt, stream};
use gaggle_client_base::volume::PARALLEL;
use gaggle_client_base::workflow::POLL;
use k8s_openapi::jiff::Timestamp;
use std::cell::RefCell;
use std::convert::Infallible;
use std::mem::take;
use std::time::Duration;

/// Failures are grouped by their logs, as far as those arrive in this time.
const LOGS_WITHIN: Duration = Duration::from_secs(30);

pub(super) struct Supervisor<'a, 'p> {
    pub run: &'a Run<'a>,
    pub runner: &'a dyn Runner,
    pub namespace: &'a dyn Namespace,
    pub results: &'a RefCell<Results<'p>>,
    /// Of the earlier submissions.
    pub history: &'a RefCell<History>,
    pub followed: Followed<'a>,
}

impl Supervisor<'_, '_> {
    /// Reports progress and the run's first failure, and stops the submission when `--max-fails` is reached.
    pub(super) async fn supervise(&self) -> Result<Infallible> {
        let Run { spec, events, .. } = self.run;
        let submission = self.followed.submission;
        let mut limit = self.history.borrow().failures_left(&spec.policy);
        limit.take_if(|_| submission.stage != Lifecycle::Running);
        loop {
            tokio::time::sleep(POLL).await;
            let ended = self.take_ended();
            let progress = self.followed.progress(Timestamp::now());
            if limit.is_some_and(|limit| progress.counts.failed >= limit) {
                match self.runner.stop(submission.name()).await {
                    Err(error) if is_transient(&error) => continue,
                    stopped => limit = stopped.map(|()| None)?,
                }
                events.note(format!("stopping {}: --max-fails is reached", submission.name()));
            }
            events.send(Event::Tasks(progress));
            self.show_first_failure(ended).await;
        }
    }

    /// The attempts of tasks that have ended since the last call.
    fn take_ended(&self) -> Vec<(String, State)> {
        let Followed { plan, submission, tracker } = self.followed;
        let mut ended = take(&mut tracker.borrow_mut().ended);
        ended.extend(self.results.borrow_mut().ended.remove(submission.name()).unwrap_or_default());
        ended.retain(|(key, _)| plan.task(key).is_some());
        ended
    }

    async fn show_first_failure(&self, ended: Vec<(String, State)>) {
        let Some((key, mut state)) = ended.into_iter().find(|(_, state)| state.has_failed()) else { return };
        if !std::mem::replace(&mut self.history.borrow_mut().has_shown_failure, true) {
            self.add_log(&mut state).await;
            failures::report_first(self.run.events, &self.run.plan.describe(&key), &state);
        }
    }

    /// Reads the logs of the pods that have failed.
    pub(super) async fn add_logs(&self, history: &mut History) {
        let failed = history.states.values_mut().filter(|state| state.has_failed());
        let reading = stream::iter(failed).for_each_concurrent(PARALLEL, |state| self.add_log(state));
        _ = tokio::time::timeout(LOGS_WITHIN, reading).await;
    }

    async fn add_log(&self, state: &mut State) {
        if let (Some(pod), None) = (&state.pod, &state.log) {
            let log = self.namespace.log(pod, LOG_LINES).await;
            state.log = Some(log.unwrap_or_else(|error| format!("(no log: {error})").into()));
        }
    }
}
