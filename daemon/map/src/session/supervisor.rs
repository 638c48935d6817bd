//! Watches the tasks of a submission: their progress, their failures, and the nodes on which they fail.

use crate::cluster::is_transient;
use crate::event::Event;
use crate::plan::{History, LOG_LINES, Lifecycle, Pods, Results, State};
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
use std::collections::{BTreeSet, HashMap};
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
    /// Reports progress and the run's first failure, and enforces `--max-fails` unless a queue does.
    pub(super) async fn supervise(&self) -> Result<Infallible> {
        let Run { spec, events, .. } = self.run;
        let submission = self.followed.submission;
        let mut limit = self.history.borrow().failures_left(&spec.policy);
        limit.take_if(|_| submission.stage != Lifecycle::Running || submission.pods == Pods::Queue);
        let mut avoided = self.history.borrow().nodes.avoided();
        let mut exhausted = HashMap::new();
        loop {
            tokio::time::sleep(POLL).await;
            let ended = self.take_ended();
            for (key, state) in ended.iter().filter(|(_, state)| state.attempt >= submission.retries) {
                // A queue makes the further attempts itself.
                match state.has_failed() && state.attempt == submission.retries {
                    true => exhausted.insert(key.clone(), state.clone()),
                    false => exhausted.remove(key),
                };
            }
            let repeated =
                exhausted.iter().filter(|(key, state)| self.history.borrow().will_repeat(key, state)).count();
            let mut progress = self.followed.progress(Timestamp::now());
            progress.counts.failed = progress.counts.failed.saturating_sub(repeated);
            if limit.is_some_and(|limit| progress.counts.failed >= limit) {
                match self.runner.stop(submission.name()).await {
                    Err(error) if is_transient(&error) => continue,
                    stopped => limit = stopped.map(|()| None)?,
                }
                events.note(format!("stopping {}: --max-fails is reached", submission.name()));
            }
            events.send(Event::Tasks(progress));
            self.show_first_failure(ended).await;
            self.steer(&mut avoided).await;
        }
    }

    /// Has the submission avoid the nodes that fail. `avoided` are those that it does already.
    async fn steer(&self, avoided: &mut BTreeSet<String>) {
        let events = self.run.events;
        let nodes = self.history.borrow().nodes.avoided();
        if nodes == *avoided {
            return;
        }
        let submission = self.followed.submission;
        // A queue comes to the same judgement.
        let steered = match submission.pods {
            Pods::Queue => Ok(true),
            _ => self.runner.avoid(submission.name(), &nodes).await,
        };
        match steered {
            Err(error) if is_transient(&error) => return,
            Err(error) => events.warn(format!("cannot keep tasks off the nodes that fail: {error:#}")),
            Ok(false) => {}
            Ok(true) => {
                for node in nodes.difference(avoided) {
                    events.note(format!(
                        "{node} gets no more tasks: it fails them, while other nodes finish theirs"
                    ));
                }
                avoided.difference(&nodes).for_each(|node| events.note(format!("{node} gets tasks again")));
            }
        }
        *avoided = nodes;
    }

    /// Adds the history of the finished submission to the run's. Its pods may have ended before the watch showed that.
    pub(super) fn conclude(&self, own: History) {
        self.followed.tracker.borrow_mut().ended.extend(own.states.clone());
        self.take_ended();
        let history = &mut *self.history.borrow_mut();
        if self.followed.submission.pods == Pods::Queue {
            history.note_moves(self.run.plan, &own, self.followed.submission.retries);
        }
        history.merge(own);
        history.reopen(self.run.plan);
    }

    /// The attempts of tasks that have ended since the last call. They are noted in the history.
    pub(super) fn take_ended(&self) -> Vec<(String, State)> {
        let Followed { plan, submission, tracker } = self.followed;
        let mut ended = take(&mut tracker.borrow_mut().ended);
        ended.extend(self.results.borrow_mut().ended.remove(submission.name()).unwrap_or_default());
        ended.retain(|(key, _)| plan.task(key).is_some());
        if let Some(tally) = &mut tracker.borrow_mut().tally {
            ended.iter().for_each(|(key, state)| tally.note(key, state, submission.retries));
        }
        self.history.borrow_mut().note_ended(self.run.spec, &ended);
        ended
    }

    async fn show_first_failure(&self, ended: Vec<(String, State)>) {
        let is_news = |(key, state): &(String, State)| {
            state.has_failed() && !self.history.borrow().will_grow(key, state)
        };
        let Some((key, mut state)) = ended.into_iter().find(is_news) else { return };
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
