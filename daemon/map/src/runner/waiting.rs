//! What a run waits for: quorum, a silent node, an image, an input, or a free place.

use super::tracker::{Attempt, Followed, Stage};
use crate::cluster::{Api, QUORUM_WITHIN};
use crate::plan::{Kind, architecture_advice};
use anyhow::Result;
use gaggle_base::capacity::NodeCapacity;
use gaggle_base::storage::INPUT_OFFLINE;
use gaggle_sched::environments::is_saved;
use gaggle_sched::scheduler::NOT_THERE_YET;
use k8s_openapi::api::core::v1::Event;
use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

/// A shorter wait needs no explanation.
const STALL: Duration = Duration::from_secs(3);
/// Events and the whole Workflow are read at most this often.
const INQUIRE_EVERY: Duration = Duration::from_secs(5);
/// The topic of a submission that has no pod.
const NO_POD: &str = "pod";
const SUPERSEDED: &str = "the build of the image that this run began with is out of reach; start a node that has it, \
                          or press Ctrl-C and repeat the command with a newer build. ";

pub(crate) struct Waiting<'a> {
    api: Api<'a>,
    followed: Followed<'a>,
    /// When a task last had a node.
    active: Instant,
    inquired: Option<Instant>,
    without_quorum_since: Option<Instant>,
    /// Set if a read can wait while all nodes are ready, as one of a served volume does.
    asked_for_reads: Option<Instant>,
    /// The topics of the last look, which are not repeated while they last.
    told: HashSet<String>,
    /// The reasons of the last inquiry, by topic.
    details: BTreeMap<String, String>,
    /// The UIDs of the Events that have been printed.
    shown_events: HashSet<Option<String>>,
    /// The reasons of [`NO_POD`] that have been printed. Under a quota, one returns whenever a few tasks have ended.
    shown_refusals: HashSet<String>,
}

/// The scheduler's message without the part that only repeats it.
pub(crate) fn without_preemption(message: &str) -> &str {
    message.split(". preemption:").next().unwrap_or(message)
}

impl<'a> Waiting<'a> {
    pub(crate) fn new(api: Api<'a>, followed: Followed<'a>) -> Self {
        let in_volume = followed.plan.all_in_volumes().next().is_some();
        let may_be_served = api.kind == Kind::Workflow && (in_volume || followed.submission.reads_in_place);
        Self {
            asked_for_reads: may_be_served.then(Instant::now),
            api,
            followed,
            active: Instant::now(),
            inquired: None,
            without_quorum_since: None,
            told: HashSet::new(),
            details: BTreeMap::new(),
            shown_events: HashSet::new(),
            shown_refusals: HashSet::new(),
        }
    }

    /// Reports the reasons that are new. `no_pod` says why the submission has none.
    pub(crate) async fn explain(&mut self, no_pod: impl AsyncFn() -> Result<Option<String>>) -> Result<()> {
        let mut open = Vec::from_iter(self.followed.tracker.borrow().attempts.clone());
        open.retain(|(_, attempt)| !matches!(attempt.stage, Stage::Succeeded(_) | Stage::Failed));
        let placed = || open.iter().filter(|(_, attempt)| !attempt.node.is_empty());
        if placed().next().is_some() {
            self.active = Instant::now();
        }
        let nodes = self.api.nodes(None).await?.unwrap_or_default();
        let mut reasons = BTreeMap::new();
        for node in nodes.iter().filter(|node| !node.ready).map(|node| &node.name) {
            let own = placed().filter(|(_, attempt)| attempt.node == *node);
            let mut names: Vec<_> = own.map(|(key, _)| self.followed.title(key)).collect();
            names.sort();
            if !names.is_empty() {
                let why =
                    format!("waiting for node {node}, which does not answer: it has {}", names.join(", "));
                reasons.insert(format!("node {node}"), why);
            }
        }
        for (_, Attempt { node, .. }) in placed().filter(|(_, attempt)| attempt.is_frozen) {
            reasons.insert(
                format!("frozen on {node}"),
                format!("waiting for node {node}, which has frozen its tasks for its owner"),
            );
        }
        let is_due = self.asked_for_reads.is_some_and(|at| at.elapsed() > INQUIRE_EVERY);
        if nodes.iter().any(|node| !node.ready) || is_due {
            self.asked_for_reads = self.asked_for_reads.map(|_| Instant::now());
            self.explain_reads(&open).await?;
        }
        let is_stalled = self.active.elapsed() > STALL;
        let lack = self.api.lacks_quorum().await?;
        self.without_quorum_since = lack.map(|_| self.without_quorum_since.unwrap_or_else(Instant::now));
        if let Some(why) = lack.map(|lack| lack.explain()) {
            // A daemon that has just restarted knows of no other node.
            if self.without_quorum_since.is_some_and(|since| since.elapsed() >= QUORUM_WITHIN) {
                reasons.insert(why.into(), format!("waiting: {why}"));
            }
        } else if is_stalled {
            let is_uploading = self.followed.tracker.borrow().upload.is_some();
            let all = open.iter().filter_map(|(_, attempt)| queued(&attempt.stage, &nodes));
            let first = all.filter(|why| !(is_uploading && why.ends_with(NOT_THERE_YET))).min();
            reasons.extend(first.map(|why| (why.clone(), why)));
        }
        let starting = open.iter().map(|(_, it)| it).filter(|it| matches!(it.stage, Stage::Starting(_)));
        let slow = starting.filter(|attempt| attempt.since.elapsed() > STALL);
        let slow: BTreeMap<_, _> = slow.map(|attempt| (&attempt.node, attempt)).collect();
        let has_no_pod = is_stalled && open.is_empty();
        if slow.is_empty() && !has_no_pod {
            self.details.clear();
        } else if self.inquired.is_none_or(|at| at.elapsed() > INQUIRE_EVERY) {
            self.inquired = Some(Instant::now());
            self.details = if has_no_pod {
                let why = no_pod().await?;
                why.map(|why| (NO_POD.into(), format!("waiting: {why}"))).into_iter().collect()
            } else {
                self.starting(slow.into_values()).await?
            };
        }
        reasons.extend(self.details.clone());
        for (topic, why) in reasons.iter().filter(|(topic, _)| !self.told.contains(*topic)) {
            if topic != NO_POD || self.shown_refusals.insert(why.clone()) {
                self.api.events.note(why);
            }
        }
        self.told = reasons.into_keys().collect();
        Ok(())
    }

    /// Names the running tasks that wait in a read.
    async fn explain_reads(&mut self, open: &[(String, Attempt)]) -> Result<()> {
        for event in self.api.list::<Event>("", &format!("reason={INPUT_OFFLINE}")).await? {
            let pod = event.involved_object.name.unwrap_or_default();
            if let Some((key, _)) = open.iter().find(|(_, attempt)| attempt.pod == pod)
                && self.shown_events.insert(event.metadata.uid)
            {
                let name = self.followed.title(key);
                self.api.events.note(format!("waiting in {name}: {}", event.message.unwrap_or_default()));
            }
        }
        Ok(())
    }

    async fn starting(&self, attempts: impl Iterator<Item = &Attempt>) -> Result<BTreeMap<String, String>> {
        let image = self.followed.plan.image.name(&self.api.spec.program);
        let mut reasons = BTreeMap::new();
        for Attempt { pod, node, stage, .. } in attempts {
            if let Stage::Starting(why) = stage
                && !why.is_empty()
            {
                // A build that has lost its tag is fetched by its id.
                let is_superseded =
                    why.contains("@sha256:") && !image.contains("sha256:") && !is_saved(image);
                let is_superseded = is_superseded && self.api.kind == Kind::Workflow;
                let advice = if is_superseded { SUPERSEDED } else { "" };
                let why = architecture_advice(why).map_or(why.clone(), |advice| format!("{why}. {advice}"));
                reasons.insert(format!("start on {node}"), format!("waiting on node {node}: {advice}{why}"));
                continue;
            }
            let events = self.api.list::<Event>("", &format!("involvedObject.name={pod}")).await?;
            let find = |reason: &str| events.iter().find(|event| event.reason.as_deref() == Some(reason));
            if let Some(event) = find("FailedMount").or(find("FailedAttachVolume")) {
                let why = event.message.as_deref().unwrap_or_default();
                reasons.insert(format!("mount on {node}"), format!("waiting on node {node}: {why}"));
            }
            if find("Pulling").is_some() && find("Pulled").is_none() {
                let why = format!("waiting for the image {image}: node {node} is fetching it");
                reasons.insert(format!("image on {node}"), why);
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
        let tasks = if ahead == 1 { "task" } else { "tasks" };
        return Some(format!("waiting for a free place, with {ahead} running {tasks} ahead ({message})"));
    }
    (!message.is_empty()).then(|| format!("waiting: {message}"))
}
