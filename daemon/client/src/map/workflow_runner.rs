//! The runner on gaggle: each submission is an Argo Workflow.

use super::batch::store::Members;
use super::cache::Cache;
use super::history::History;
use super::inputs::Source;
use super::plan::{Plan, Reduce, Task};
use super::preflight::{self, Preflight};
use super::prepare::Preparer;
use super::runner::{Lifecycle, Prepared, Runner, Submission};
use super::store::NewInputs;
use super::tracker::Tracker;
use super::workflow::{self, LABEL, State};
use super::{MapArgs, stopping};
use crate::target::Query;
use crate::workflow::text;
use crate::workflow::watch::is_finished;
use anyhow::Result;
use async_trait::async_trait;
use gaggle_base::capacity::NodeCapacity;
use gaggle_client_base::usage;
use gaggle_client_base::workflow::{Client, WORKFLOWS};
use gaggle_workflow::names::WORKFLOW;
use gaggle_workflow::submit::Change;
use serde_json::Value;

pub struct Workflows<'a> {
    pub client: &'a Client,
    pub args: &'a MapArgs,
    pub plan: &'a Plan,
    pub preflight: &'a Preflight<'a>,
}

impl Workflows<'_> {
    fn preparer<'a>(&'a self, cache: &'a Cache<'a>) -> Preparer<'a> {
        Preparer { client: self.client, args: self.args, plan: self.plan, cache }
    }

    /// Whether these tasks can be submitted before their inputs are in the volume. One whose input is in another volume
    /// would wait in vain if that file were removed.
    async fn can_await_inputs(&self, tasks: &[&Task]) -> Result<bool> {
        let mut inputs = tasks.iter().filter_map(|task| task.item.input.as_deref());
        if self.args.detach || inputs.any(|input| matches!(input.source, Source::Volume(_))) {
            return Ok(false);
        }
        let nodes = preflight::nodes(self.client, self.args).await?;
        Ok(nodes.is_some_and(|nodes| nodes.iter().all(|node| node.awaits_reads)))
    }
}

fn submission(object: Value, members: Option<Members>) -> Submission {
    let keys: Vec<_> = workflow::task_keys(&object).map(str::to_owned).collect();
    let reduce = workflow::keys(&object).nth(keys.len()).map(str::to_owned);
    Submission {
        name: text(&object["metadata"]["name"]).into(),
        reduce,
        keys,
        members,
        retries: workflow::retries(&object),
        has_secret: workflow::has_secret(&object),
        stage: if is_finished(&object) {
            Lifecycle::Finished
        } else if object["spec"]["shutdown"].is_null() {
            Lifecycle::Running
        } else {
            Lifecycle::Stopping
        },
        object,
    }
}

#[async_trait(?Send)]
impl Runner for Workflows<'_> {
    fn noun(&self) -> &'static str {
        "workflow"
    }

    fn pod_label(&self) -> &'static str {
        WORKFLOW
    }

    fn stop_command(&self, name: &str) -> String {
        format!("gaggle workflow terminate {name}")
    }

    async fn has_quorum(&self) -> Result<bool> {
        preflight::has_quorum(self.client).await
    }

    async fn nodes(&self) -> Result<Vec<NodeCapacity>> {
        Ok(preflight::nodes(self.client, self.args).await?.unwrap_or_default())
    }

    async fn check(&self, cache: &Cache<'_>) -> Result<()> {
        self.preflight.check().await?;
        let reduce = cache.reduce("").map(|reduce| reduce.key);
        stopping::wait(self.client, &self.args.volume, self.plan, reduce.as_deref()).await
    }

    async fn related(&self, cache: &Cache<'_>) -> Result<Vec<Submission>> {
        let reduce = cache.reduce("").map(|reduce| reduce.key);
        let is_ours = |key: &str| self.plan.task(key).is_some() || Some(key) == reduce.as_deref();
        let query = Query::default().with("labelSelector", format!("{LABEL}={}", self.args.volume));
        let mut related = Vec::new();
        for workflow in self.client.list(WORKFLOWS, query).await? {
            let has_batches = workflow::has_batches_of(&workflow, self.plan);
            let members = match has_batches && !is_finished(&workflow) {
                true => Some(cache.batches.members(text(&workflow["metadata"]["name"])).await?),
                false => None,
            };
            let is_related = match &members {
                Some(members) => members.iter().flatten().any(|key| is_ours(key)),
                None => has_batches || workflow::keys(&workflow).any(is_ours),
            };
            related.extend(is_related.then(|| submission(workflow, members)));
        }
        Ok(related)
    }

    async fn prepare<'a>(
        &'a self,
        cache: &'a Cache<'a>,
        name: &str,
        open: &[&'a Task],
        reduce: &mut Option<Reduce>,
    ) -> Result<Prepared<'a>> {
        let mut prepared = match self.args.batch.filter(|_| !open.is_empty()) {
            Some(size) => self.preparer(cache).batches(name, open, size).await?,
            None => self.preparer(cache).tasks(open, reduce).await?,
        };
        prepared.object["metadata"]["name"] = name.into();
        if prepared.rest.as_ref().is_some_and(|rest| !rest.is_empty())
            && self.can_await_inputs(&prepared.tasks).await?
        {
            workflow::await_inputs(&mut prepared.object);
        } else if let Some(rest) = prepared.rest.take() {
            rest.send().await?;
        }
        Ok(prepared)
    }

    async fn resume_upload<'a>(
        &'a self,
        cache: &'a Cache<'a>,
        submission: &Submission,
    ) -> Result<Option<NewInputs<'a>>> {
        self.preparer(cache).resume_upload(&submission.object, submission.members.as_ref()).await
    }

    async fn create(&self, _: &Cache<'_>, prepared: &Prepared<'_>) -> Result<Submission> {
        Ok(submission(
            self.client.create(&prepared.object, Query::default()).await?,
            prepared.members.clone(),
        ))
    }

    async fn terminate(&self, name: &str) -> Result<()> {
        let patch = Change::default().patch("terminate").map_err(anyhow::Error::msg)?;
        self.client.patch(WORKFLOWS, name, &patch).await.map(drop)
    }

    async fn ended(&self, name: &str) -> Result<Option<Value>> {
        match is_finished(&self.client.summary(name).await?) {
            true => self.client.get(WORKFLOWS, name).await.map(Some),
            false => Ok(None),
        }
    }

    async fn why_no_pod(&self, name: &str) -> Result<Option<String>> {
        let states = workflow::states(&self.client.get(WORKFLOWS, name).await?).into_values();
        let waiting = states.filter(|state| !state.phase.is_finished() && !state.message.is_empty());
        Ok(waiting.map(|state| state.message).min())
    }

    fn tracker(&self, submission: &Submission) -> Tracker {
        Tracker::new(submission.retries)
    }

    async fn history(&self, submission: &Submission, ended: &Value, tracker: Tracker) -> Result<History> {
        let mut history = History::of(self.plan, tracker);
        let mut states = workflow::states(ended);
        history
            .states
            .extend(workflow::keys(ended).map(|key| (key.into(), states.remove(key).unwrap_or_default())));
        let status = &ended["status"];
        if ended["spec"]["shutdown"].is_string()
            || status["phase"] == "Error" && history.states.values().any(State::was_stopped)
        {
            history.stop = Some(format!("{} ended first ({})", submission.name, text(&status["message"])));
        }
        let totals = usage::of_owner(&self.client.connection, ended).await.items;
        history.peak_bytes = Some(totals.iter().map(|item| item.total.peak_bytes).max().unwrap_or_default());
        Ok(history)
    }
}
