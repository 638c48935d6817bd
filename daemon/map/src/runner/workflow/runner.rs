//! [`Runner`] for Workflows.

use super::environment::Environments;
use super::install::Installer;
use super::preflight::Preflight;
use super::{image, status, stopping};
use crate::cluster::{Api, names, reason};
use crate::event::Event;
use crate::manifest::builds::{self, MissingBuild};
use crate::manifest::workflow::{self, Workflow};
use crate::plan::decide::Division;
use crate::plan::division;
use crate::plan::{History, Image, Kind, Plan, Pods, Provider, State, Submission, Task, Work};
use crate::runner::follow::Follower;
use crate::runner::interface::Runner;
use crate::runner::tracker::Followed;
use crate::runner::trial::{Trials, check_entrypoint};
use crate::runner::zone;
use crate::spec::Spec;
use crate::store::SharedVolumes;
use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::capacity::NodeCapacity;
use gaggle_client_base::json::text;
use gaggle_client_base::query::Query;
use gaggle_client_base::usage;
use gaggle_client_base::workflow::{WORKFLOWS, is_finished};
use gaggle_sched::environments::is_saved;
use gaggle_worker::NODE_LABEL;
use gaggle_workflow::names::WORKFLOW;
use gaggle_workflow::pool::OUT_OF_REACH;
use gaggle_workflow::submit::Change;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::convert::Infallible;
use std::time::Duration;

/// What receipts call every gaggle cluster.
pub(crate) const CLUSTER: &str = "gaggle";
/// Requests at a time.
const PARALLEL: usize = 8;
const RUNNING_EVERY: Duration = Duration::from_secs(1);
const NO_WORKERS: &str = "Each task gets a container, which is slower, since a node cannot run workers: it has release \
                          0.4.0, or its data directory is mounted noexec. `gaggle get nodes --show-labels` shows \
                          gaggle.dev/workers=true for the others.";

pub(crate) struct Workflows<'a> {
    api: Api<'a>,
    preflight: Preflight<'a>,
    installer: Installer<'a>,
    trials: Trials<'a>,
    /// The build of `--image`.
    base: RefCell<Option<Image>>,
    /// The run's image, once tasks were followed.
    used: RefCell<Option<Image>>,
    /// The Workflows that had finished before the first list, and left nothing to clean up. They are never read.
    settled: RefCell<Option<HashSet<String>>>,
}

impl<'a> Workflows<'a> {
    pub(crate) fn new(api: Api<'a>) -> Self {
        Self {
            api,
            preflight: Preflight::new(api),
            installer: Installer::new(api),
            trials: Trials::new(api),
            base: RefCell::default(),
            used: RefCell::default(),
            settled: RefCell::default(),
        }
    }

    /// A Workflow's Secret and served claim have its name. If the user may not list those, any Workflow may have one.
    async fn find_settled(&self, workflows: &BTreeMap<String, bool>) -> HashSet<String> {
        let finished = workflows.iter().filter(|(_, has_finished)| **has_finished);
        let mut settled: HashSet<_> = finished.map(|(name, _)| name.clone()).collect();
        for path in [self.api.collection::<Secret>(), self.api.collection::<PersistentVolumeClaim>()] {
            match names::all(self.api.client, &path).await {
                Ok(names) => names.iter().for_each(|name| _ = settled.remove(name)),
                Err(_) => settled.clear(),
            }
        }
        settled
    }

    /// Tells the tracker which task each worker runs. Without an answer, it knows only their pods.
    async fn watch_running(&self, followed: Followed<'_>) -> Infallible {
        loop {
            tokio::time::sleep(RUNNING_EVERY).await;
            if let Ok(running) = self.api.client.running(followed.submission.name()).await {
                followed.tracker.borrow_mut().running =
                    running.into_iter().map(|it| (it.pod.clone(), it)).collect();
            }
        }
    }
}

#[async_trait(?Send)]
impl Runner for Workflows<'_> {
    async fn open(&self) -> Result<(Image, String)> {
        let Spec { software, program, .. } = self.api.spec;
        let given =
            if software.has_image { Some(image::resolve(self.api, &self.preflight).await?) } else { None };
        self.base.replace(given.clone());
        SharedVolumes(self.api).create().await?;
        let mut image = match &program.packages {
            Some(packages) => {
                Environments::open(self.api, packages, given).await?.provide(&self.installer).await?
            }
            None => given.context("the run has neither an image nor packages")?,
        };
        // The default base has a locale, and no entrypoint.
        if software.has_image && image.entrypoint.is_some() {
            self.trials.examine(&mut image, None, self.preflight.check()).await?;
        }
        Ok((image, CLUSTER.into()))
    }

    async fn check(&self, plan: &Plan, reduce: Option<&str>) -> Result<()> {
        let Spec { software, program, .. } = self.api.spec;
        let is_missing = software.has_image && plan.image.entrypoint.is_none();
        ensure!(
            !is_missing,
            "tasks must run, but no node can get the image {}; see `gaggle image ls`",
            program.image
        );
        check_entrypoint(self.api.spec, plan)?;
        self.preflight.check().await?;
        zone::provide(self.api).await?;
        stopping::wait(self.api, plan, reduce).await
    }

    async fn nodes(&self) -> Result<Vec<NodeCapacity>> {
        Ok(self.api.nodes(None).await?.unwrap_or_default())
    }

    /// A leader of release 0.4.0 has no queues, and any node may become the leader.
    async fn provider(&self) -> Result<Provider> {
        let nodes = self.api.nodes_with(format!("{NODE_LABEL}=true")).await?.unwrap_or_default();
        if nodes.iter().all(|node| node.selected || !node.ready) {
            return Ok(Provider::Node);
        }
        ensure!(builds::available().next().is_some(), MissingBuild::Any);
        self.api.events.send(Event::Hint(NO_WORKERS));
        Ok(Provider::Client)
    }

    async fn lacks_image(&self, Submission { image, .. }: &Submission) -> Result<bool> {
        Ok(is_saved(image) && !image::look_up(self.api, image).await?.is_reachable())
    }

    async fn restore(&self, image: &Image) -> Result<Image> {
        let Some(packages) = &self.api.spec.program.packages else { return Ok(image.clone()) };
        let base = self.base.borrow().clone();
        let mut environments = Environments::open(self.api, packages, base).await?;
        environments.updates_lock = false;
        let restored = environments.provide(&self.installer).await?;
        ensure!(
            restored.id == image.id,
            "the lock of the packages changed during the run; repeat the command"
        );
        Ok(Image { findings: image.findings.clone(), ..restored })
    }

    async fn list(&self) -> Result<Vec<Submission>> {
        let client = self.api.client;
        let all = self.api.ride_out(async || names::workflows(client, &self.api.spec.volume).await).await?;
        let known = self.settled.take();
        let mut settled = match known {
            Some(settled) => settled,
            None => self.find_settled(&all).await,
        };
        settled.retain(|name| all.get(name) == Some(&true));
        let others: Vec<_> = all.keys().filter(|name| !settled.contains(*name)).collect();
        self.settled.replace(Some(settled));
        let read = async |name: &String| {
            let found = self.api.ride_out(async || client.summary(name).await).await;
            if reason(&found) == Some("NotFound") {
                Ok(None)
            } else {
                found.map(|it| Some(status::submission(&it)))
            }
        };
        let read: Vec<_> = stream::iter(others).map(read).buffered(PARALLEL).try_collect().await?;
        let mut submissions: Vec<_> = read.into_iter().flatten().collect();
        submissions.sort_by_key(|submission| Reverse(submission.created));
        Ok(submissions)
    }

    async fn states(&self, name: &str) -> Result<Option<HashMap<String, State>>> {
        let found = self.api.ride_out(async || self.api.client.get(WORKFLOWS, name).await).await;
        if reason(&found) != Some("NotFound") {
            return Ok(Some(status::states(&found?)));
        }
        Ok(None)
    }

    async fn divide<'a>(&self, plan: &Plan, tasks: &[&'a Task]) -> Result<Division<'a>> {
        self.api.require_quorum().await?;
        let provider = self.provider().await?;
        if provider == Provider::Node {
            let groups = division::parts(plan, tasks);
            return Ok(Division { kind: Kind::Workflow, pods: Pods::Queue, provider, groups });
        }
        let mut groups: Vec<_> = tasks.iter().map(|task| vec![*task]).collect();
        groups.truncate(workflow::capacity(plan, &groups));
        Ok(Division { kind: Kind::Workflow, pods: Pods::Tasks, provider, groups })
    }

    async fn submit(&self, plan: &Plan, work: &Work<'_>) -> Result<Submission> {
        let workflow = Workflow::new(self.api.spec, plan, work).to_json();
        let client = self.api.client;
        let created = self.api.ride_out(async || match client.create(&workflow, Query::default()).await {
            // The name is new, so this is an attempt whose answer was lost.
            Err(error) if error.reason() == "AlreadyExists" => client.get(WORKFLOWS, &work.name).await,
            created => Ok(created?),
        });
        Ok(status::submission(&created.await?))
    }

    async fn follow(&self, followed: Followed<'_>) -> Result<History> {
        let Followed { plan, submission, tracker } = followed;
        let client = self.api.client;
        let name = submission.name();
        let ended = async || {
            let summary = client.summary(name).await?;
            tracker.borrow_mut().is_stuck = text(&summary["status"]["message"]).ends_with(OUT_OF_REACH);
            tracker.borrow_mut().is_suspended = summary["spec"]["suspend"] == true;
            if is_finished(&summary) { client.get(WORKFLOWS, name).await.map(Some) } else { Ok(None) }
        };
        let why_no_pod = async || {
            if submission.pods == Pods::Queue {
                return Ok(client.summary(name).await?["status"]["message"].as_str().map(Into::into));
            }
            let states = self.states(name).await?.unwrap_or_default().into_values();
            let waiting = states.filter(|state| !state.phase.is_finished() && !state.message.is_empty());
            Ok(waiting.map(|state| state.message).min())
        };
        let follower = Follower { api: self.api, followed, label: WORKFLOW };
        let ended = tokio::select! {
            ended = follower.run(ended, why_no_pod) => ended?,
            never = self.watch_running(followed), if submission.pods == Pods::Queue => match never {},
        };
        self.used.replace(Some(plan.image.clone()));
        let mut history = tracker.borrow().history(plan);
        // They would only suggest --batch.
        history.seconds.clear();
        status::add_end(&mut history, submission, &ended);
        let totals = usage::of_owner(&client.connection, &ended).await.items;
        history.peak_bytes = Some(totals.iter().map(|item| item.total.peak_bytes).max().unwrap_or_default());
        Ok(history)
    }

    async fn avoid(&self, name: &str, nodes: &BTreeSet<String>) -> Result<bool> {
        let (annotation, value) = workflow::avoiding(nodes);
        let patch = serde_json::json!({"metadata": {"annotations": {annotation: value}}});
        self.api.client.patch(WORKFLOWS, name, &patch).await.map(|_| true)
    }

    async fn stop(&self, name: &str) -> Result<()> {
        let patch = Change::default().patch("terminate").map_err(anyhow::Error::msg)?;
        self.api.client.patch(WORKFLOWS, name, &patch).await.map(drop)
    }

    async fn close(&self) -> Result<()> {
        if let Some(used) = self.used.take().filter(|image| image.environment.is_none()) {
            image::check_rebuild(self.api, &used).await;
        }
        let cleaned = self.installer.clean_up().await.and(self.preflight.clean_up().await);
        cleaned.and(self.trials.clean_up().await)
    }
}
