//! Following one Workflow or Job until it ends.

use super::MapArgs;
use super::plan::Plan;
use super::progress::Display;
use super::runner::{Lifecycle, Runner, Submission};
use super::tracker::{Stage, Tracker};
use super::waiting::Waiting;
use crate::connection::{JSON, RequestError};
use crate::follow::{self, Seen};
use crate::target::Query;
use crate::workflow::items;
use crate::workflow::watch::POLL;
use anyhow::{Context, Result};
use gaggle_client_base::workflow::Client;
use indicatif::ProgressBar;
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use serde_json::Value;
use std::cell::RefCell;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// A daemon that restarts is back within this.
const PATIENCE: Duration = Duration::from_secs(60);
const EXPLAIN_EVERY: Duration = Duration::from_secs(1);

pub struct Follower<'a> {
    pub client: &'a Client,
    pub args: &'a MapArgs,
    pub plan: &'a Plan,
    pub runner: &'a dyn Runner,
    pub tracker: &'a RefCell<Tracker>,
    /// Counts the bytes of the inputs that this command uploads meanwhile.
    pub upload: Option<&'a ProgressBar>,
    /// After so many failed tasks the workflow is terminated.
    pub max_fails: Option<usize>,
}

impl Follower<'_> {
    /// Returns the finished object.
    pub async fn run(&self, submission: &Submission) -> Result<Value> {
        let name = &submission.name;
        let ended = tokio::select! {
            biased;
            never = self.watch_pods(name) => match never {},
            ended = self.poll(submission, Display::new(self.plan, submission, self.upload)?) => ended,
        };
        ended.with_context(|| format!("lost track of {name}; repeat the command to continue"))
    }

    /// A daemon that stays away ends [`Self::poll`].
    async fn watch_pods(&self, name: &str) -> Infallible {
        let path = format!("/api/v1/namespaces/{}/pods", self.client.namespace);
        let query = Query::default().with("labelSelector", format!("{}={name}", self.runner.pod_label()));
        loop {
            let watched = follow::follow(&self.client.connection, &path, &query, JSON, |seen| {
                let mut tracker = self.tracker.borrow_mut();
                let pods = match seen {
                    Seen::Listed(list) => {
                        tracker.forget_unfinished();
                        items(&list["items"])
                    }
                    Seen::Changed(pod) | Seen::Deleted(pod) => std::slice::from_ref(pod),
                };
                for pod in pods {
                    tracker.observe(&Pod::deserialize(pod)?, Instant::now());
                }
                Ok(ControlFlow::<()>::Continue(()))
            });
            _ = watched.await;
            sleep(EXPLAIN_EVERY).await;
        }
    }

    async fn poll(&self, submission: &Submission, mut display: Display<'_>) -> Result<Value> {
        let name = &submission.name;
        let mut max_fails = self.max_fails.filter(|_| submission.stage == Lifecycle::Running);
        let mut waiting = Waiting::new(self.client, self.args, self.runner, name);
        let mut answered = Instant::now();
        let mut explained = Instant::now();
        loop {
            sleep(POLL).await;
            match self.look(name, &mut max_fails, &display).await {
                Ok(Some(workflow)) => {
                    display.show(&self.tracker.borrow());
                    return Ok(workflow);
                }
                Ok(None) => answered = Instant::now(),
                Err(error) if is_transient(&error) && answered.elapsed() < PATIENCE => continue,
                // A workflow that was submitted just as quorum was lost appears when that returns.
                Err(_) if !self.runner.has_quorum().await? => {}
                Err(error) => return Err(error),
            }
            display.show(&self.tracker.borrow());
            if explained.elapsed() >= EXPLAIN_EVERY {
                explained = Instant::now();
                let mut open = Vec::from_iter(self.tracker.borrow().attempts.clone());
                open.retain(|(_, attempt)| !matches!(attempt.stage, Stage::Succeeded(_) | Stage::Failed));
                // The next look reports a daemon that is gone.
                _ = waiting.explain(&open, &display).await;
            }
        }
    }

    /// The object, if it has ended. Clears `max_fails` once it has acted on it.
    async fn look(
        &self,
        name: &str,
        max_fails: &mut Option<usize>,
        display: &Display<'_>,
    ) -> Result<Option<Value>> {
        if let Some(ended) = self.runner.ended(name).await? {
            return Ok(Some(ended));
        }
        let failed = self.tracker.borrow().failed();
        if max_fails.is_some_and(|limit| failed >= limit) {
            self.runner.terminate(name).await?;
            *max_fails = None;
            display.say(&format!("stopping {name}: --max-fails is reached"));
        }
        Ok(None)
    }
}

fn is_transient(error: &anyhow::Error) -> bool {
    !matches!(error.downcast_ref(), Some(RequestError::Refused(status)) if status.code < 500 && status.code != 429)
}
