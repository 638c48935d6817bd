//! What a run waits for: quorum, a silent node, an image, an input, or a free place.

use super::MapArgs;
use super::preflight::NO_QUORUM;
use super::progress::Display;
use super::runner::Runner;
use super::tracker::{Attempt, Stage};
use crate::connection::JSON;
use crate::target::Query;
use crate::workflow::items;
use anyhow::Result;
use gaggle_base::capacity::NodeCapacity;
use gaggle_base::storage::INPUT_OFFLINE;
use gaggle_client_base::workflow::Client;
use gaggle_sched::scheduler::NOT_THERE_YET;
use k8s_openapi::api::core::v1::Event;
use serde::Deserialize;
use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

/// A shorter wait needs no explanation.
const STALL: Duration = Duration::from_secs(3);
/// Events and the whole Workflow are read at most this often.
const INQUIRE_EVERY: Duration = Duration::from_secs(5);
const SUPERSEDED: &str = "the build of the image that this run began with is out of reach; start a node that has it, \
                          or press Ctrl-C and repeat the command with a newer build. ";

pub struct Waiting<'a> {
    client: &'a Client,
    args: &'a MapArgs,
    runner: &'a dyn Runner,
    workflow: &'a str,
    /// When a task last had a node.
    active: Instant,
    inquired: Option<Instant>,
    /// The topics of the last look, which are not repeated while they last.
    told: HashSet<String>,
    /// The reasons of the last inquiry, by topic.
    details: BTreeMap<String, String>,
    /// The UIDs of the Events that have been printed.
    shown_events: HashSet<Option<String>>,
}

/// The scheduler's message without the part that only repeats it.
pub fn without_preemption(message: &str) -> &str {
    message.split(". preemption:").next().unwrap_or(message)
}

impl<'a> Waiting<'a> {
    pub fn new(client: &'a Client, args: &'a MapArgs, runner: &'a dyn Runner, workflow: &'a str) -> Self {
        Self {
            client,
            args,
            runner,
            workflow,
            active: Instant::now(),
            inquired: None,
            told: HashSet::new(),
            details: BTreeMap::new(),
            shown_events: HashSet::new(),
        }
    }

    /// Prints the reasons that are new. `open` are the unfinished attempts, after their keys.
    pub async fn explain(&mut self, open: &[(String, Attempt)], display: &Display<'_>) -> Result<()> {
        let placed = || open.iter().filter(|(_, attempt)| !attempt.node.is_empty());
        if placed().next().is_some() {
            self.active = Instant::now();
        }
        let nodes = self.runner.nodes().await?;
        let mut reasons = BTreeMap::new();
        for node in nodes.iter().filter(|node| !node.ready).map(|node| &node.name) {
            let mut names: Vec<_> = placed()
                .filter(|(_, attempt)| attempt.node == *node)
                .map(|(key, _)| display.name(key))
                .collect();
            names.sort();
            if !names.is_empty() {
                let why =
                    format!("waiting for node {node}, which does not answer: it has {}", names.join(", "));
                reasons.insert(format!("node {node}"), why);
            }
        }
        if nodes.iter().any(|node| !node.ready) {
            self.explain_reads(open, display).await?;
        }
        let is_stalled = self.active.elapsed() > STALL;
        if !self.runner.has_quorum().await? {
            reasons.insert("quorum".into(), format!("waiting: {NO_QUORUM}"));
        } else if is_stalled {
            reasons.extend(
                open.iter()
                    .filter_map(|(_, attempt)| queued(&attempt.stage, &nodes))
                    .filter(|why| !why.ends_with(NOT_THERE_YET) || display.uploading().is_none())
                    .min()
                    .map(|why| (why.clone(), why)),
            );
        }
        let slow = open.iter().filter(|(_, attempt)| {
            matches!(attempt.stage, Stage::Starting(_)) && attempt.since.elapsed() > STALL
        });
        let slow: BTreeMap<_, _> = slow.map(|(_, attempt)| (&attempt.node, attempt)).collect();
        let has_no_pod = is_stalled && open.is_empty();
        if slow.is_empty() && !has_no_pod {
            self.details.clear();
        } else if self.inquired.is_none_or(|at| at.elapsed() > INQUIRE_EVERY) {
            self.inquired = Some(Instant::now());
            self.details = if has_no_pod {
                let why = self.runner.why_no_pod(self.workflow).await?;
                why.map(|why| ("pod".into(), format!("waiting: {why}"))).into_iter().collect()
            } else {
                self.starting(slow.into_values()).await?
            };
        }
        reasons.extend(self.details.clone());
        reasons.iter().filter(|(topic, _)| !self.told.contains(*topic)).for_each(|(_, why)| display.say(why));
        self.told = reasons.into_keys().collect();
        Ok(())
    }

    /// Names the running tasks that wait in a read.
    async fn explain_reads(&mut self, open: &[(String, Attempt)], display: &Display<'_>) -> Result<()> {
        for event in self.events(format!("reason={INPUT_OFFLINE}")).await? {
            let pod = event.involved_object.name.unwrap_or_default();
            if let Some((key, _)) = open.iter().find(|(_, attempt)| attempt.pod == pod)
                && self.shown_events.insert(event.metadata.uid)
            {
                display.say(&format!(
                    "waiting in {}: {}",
                    display.name(key),
                    event.message.unwrap_or_default()
                ));
            }
        }
        Ok(())
    }

    async fn events(&self, selector: String) -> Result<Vec<Event>> {
        let query = Query::default().with("fieldSelector", selector);
        let path = query.on(&format!("/api/v1/namespaces/{}/events", self.client.namespace));
        let events = self.client.connection.get(&path, JSON).await?;
        items(&events["items"]).iter().map(|event| Ok(Event::deserialize(event)?)).collect()
    }

    async fn starting(&self, attempts: impl Iterator<Item = &Attempt>) -> Result<BTreeMap<String, String>> {
        let mut reasons = BTreeMap::new();
        for Attempt { pod, node, stage, .. } in attempts {
            if let Stage::Starting(why) = stage
                && !why.is_empty()
            {
                // A build that has lost its tag is fetched by its id.
                let is_superseded = why.contains("@sha256:") && !self.args.image.contains("sha256:");
                let advice = if is_superseded { SUPERSEDED } else { "" };
                reasons.insert(format!("start on {node}"), format!("waiting on node {node}: {advice}{why}"));
                continue;
            }
            let events = self.events(format!("involvedObject.name={pod}")).await?;
            let find = |reason: &str| events.iter().find(|event| event.reason.as_deref() == Some(reason));
            if let Some(event) = find("FailedMount").or(find("FailedAttachVolume")) {
                let why = event.message.as_deref().unwrap_or_default();
                reasons.insert(format!("mount on {node}"), format!("waiting on node {node}: {why}"));
            }
            if find("Pulling").is_some() && find("Pulled").is_none() {
                reasons.insert(
                    format!("image on {node}"),
                    format!("waiting for the image {}: node {node} is fetching it", self.args.image),
                );
            }
        }
        Ok(reasons)
    }
}

/// Why a task has no node, when none of the run's has one.
fn queued(stage: &Stage, nodes: &[NodeCapacity]) -> Option<String> {
    let Stage::Queued(message) = stage else { return None };
    let message = without_preemption(message);
    let ahead: usize = nodes.iter().filter(|node| node.selected && node.ready).map(|node| node.pods).sum();
    if ahead > 0 && (message.contains("Insufficient") || message.contains("Too many pods")) {
        let plural = if ahead == 1 { "" } else { "s" };
        return Some(format!(
            "waiting for a free place, with {ahead} running task{plural} ahead ({message})"
        ));
    }
    (!message.is_empty()).then(|| format!("waiting: {message}"))
}
