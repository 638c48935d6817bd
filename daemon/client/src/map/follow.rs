//! Following one workflow until it ends.

use super::MapArgs;
use super::plan::Plan;
use super::preflight::has_quorum;
use super::progress::Display;
use super::tracker::{Stage, Tracker};
use super::waiting::Waiting;
use crate::connection::{JSON, RequestError};
use crate::follow::{self, Seen};
use crate::target::Query;
use crate::workflow::client::{Client, WORKFLOWS};
use crate::workflow::watch::{POLL, is_finished};
use crate::workflow::{items, text};
use anyhow::{Context, Result};
use gaggle_workflow::names::WORKFLOW;
use gaggle_workflow::submit::Change;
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
    pub tracker: &'a RefCell<Tracker>,
    /// Counts the bytes of the inputs that this command uploads meanwhile.
    pub upload: Option<&'a ProgressBar>,
    /// After so many failed tasks the workflow is terminated.
    pub max_fails: Option<usize>,
}

pub async fn terminate(client: &Client, name: &str) -> Result<()> {
    client
        .patch(WORKFLOWS, name, &Change::default().patch("terminate").map_err(anyhow::Error::msg)?)
        .await
        .map(drop)
}

impl Follower<'_> {
    /// Returns the finished workflow with its nodes.
    pub async fn run(&self, workflow: &Value) -> Result<Value> {
        let name = text(&workflow["metadata"]["name"]);
        let ended = tokio::select! {
            biased;
            never = self.watch_pods(name) => match never {},
            ended = self.poll(name, Display::new(self.plan, workflow, self.upload)?) => ended,
        };
        ended.with_context(|| format!("lost track of {name}; repeat the command to continue"))
    }

    /// A daemon that stays away ends [`Self::poll`].
    async fn watch_pods(&self, name: &str) -> Infallible {
        let path = format!("/api/v1/namespaces/{}/pods", self.client.namespace);
        let query = Query::default().with("labelSelector", format!("{WORKFLOW}={name}"));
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

    async fn poll(&self, name: &str, mut display: Display<'_>) -> Result<Value> {
        let mut waiting = Waiting::new(self.client, self.args, name);
        let mut answered = Instant::now();
        let mut explained = Instant::now();
        loop {
            sleep(POLL).await;
            match self.look(name, &display).await {
                Ok(Some(workflow)) => {
                    display.show(&self.tracker.borrow());
                    return Ok(workflow);
                }
                Ok(None) => answered = Instant::now(),
                Err(error) if is_transient(&error) && answered.elapsed() < PATIENCE => continue,
                // A workflow that was submitted just as quorum was lost appears when that returns.
                Err(_) if !has_quorum(self.client).await? => {}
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

    /// The workflow, if it has ended.
    async fn look(&self, name: &str, display: &Display<'_>) -> Result<Option<Value>> {
        let summary = self.client.summary(name).await?;
        if is_finished(&summary) {
            return self.client.get(WORKFLOWS, name).await.map(Some);
        }
        let failed = self.tracker.borrow().failed();
        if self.max_fails.is_some_and(|limit| failed >= limit) && summary["spec"]["shutdown"].is_null() {
            terminate(self.client, name).await?;
            display.say(&format!("stopping {name}: --max-fails is reached"));
        }
        Ok(None)
    }
}

fn is_transient(error: &anyhow::Error) -> bool {
    !matches!(error.downcast_ref(), Some(RequestError::Refused(status)) if status.code < 500)
}
