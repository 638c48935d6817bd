//! What the pods of a Workflow or Job say about its tasks. Pure.
//!
//! Pods tell more than the Workflow does, and sooner: a large one is published only every few seconds.

use super::pod::{BATCH, TASK_DIRECTORY};
use super::store::TASKS;
use gaggle_sched::controller::DISRUPTION_TARGET;
use gaggle_workflow::names::NODE_NAME;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::jiff::Timestamp;
use std::collections::HashMap;
use std::time::Instant;

/// Annotations of the pods of an Indexed Job.
const INDEX: &str = "batch.kubernetes.io/job-completion-index";
pub const FAILURE_COUNT: &str = "batch.kubernetes.io/job-index-failure-count";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Without a node, with the scheduler's reason.
    Queued(String),
    /// With the agent's reason, if it gives one.
    Starting(String),
    Running(Timestamp),
    /// With its run time in seconds.
    Succeeded(i64),
    /// With no attempt left.
    Failed,
}

/// A task's latest pod.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub pod: String,
    pub node: String,
    pub stage: Stage,
    /// When it was first seen in this kind of stage.
    pub since: Instant,
    uid: String,
}

/// The tasks of a workflow.
#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub total: usize,
    pub done: usize,
    /// With no attempt left.
    pub failed: usize,
}

#[derive(Default)]
pub struct Tracker {
    pub retries: u32,
    /// The key of each index, if the pods are a Job's.
    pub indexed: Vec<String>,
    /// Set if its pods are batches, from their journals.
    pub batched: Option<Counts>,
    /// By key.
    pub attempts: HashMap<String, Attempt>,
    /// Keys that have succeeded, until the caller takes them.
    pub succeeded: Vec<String>,
    /// The key and the reason of each pod that was lost with work done, by uid.
    pub lost: HashMap<String, (String, String)>,
}

impl Tracker {
    pub fn new(retries: u32) -> Self {
        Self { retries, ..Self::default() }
    }

    pub fn count(&self, is_wanted: impl Fn(&str, &Stage) -> bool) -> usize {
        self.attempts.iter().filter(|(key, attempt)| is_wanted(key, &attempt.stage)).count()
    }

    /// Tasks with no attempt left.
    pub fn failed(&self) -> usize {
        self.batched.map_or_else(|| self.count(|_, stage| *stage == Stage::Failed), |batched| batched.failed)
    }

    /// Before all pods are listed again, since some may be gone.
    pub fn forget_unfinished(&mut self) {
        self.attempts.retain(|_, attempt| matches!(attempt.stage, Stage::Succeeded(_) | Stage::Failed));
    }

    pub fn observe(&mut self, pod: &Pod, now: Instant) {
        let indexed = index_of(pod).and_then(|index| self.indexed.get(index));
        let key = indexed.map(String::as_str).or_else(|| key_of(pod));
        let Some((key, status)) = key.zip(pod.status.as_ref()) else { return };
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default();
        let condition =
            |name: &str| status.conditions.iter().flatten().find(|condition| condition.type_ == name);
        let earlier = self.attempts.get(key).filter(|earlier| earlier.uid == uid);
        let disruption = condition(DISRUPTION_TARGET).filter(|condition| condition.status == "True");
        // Kubernetes sets no condition on a pod that a user deletes.
        let is_deleted = indexed.is_some()
            && pod.metadata.deletion_timestamp.is_some()
            && status.phase.as_deref() != Some("Succeeded")
            && earlier.is_none_or(|earlier| earlier.stage != Stage::Failed);
        let disruption = disruption
            .map(|condition| condition.message.as_deref().unwrap_or_default())
            .or(is_deleted.then_some("the pod was deleted"));
        if let Some(disruption) =
            disruption.filter(|_| !matches!(earlier.map(|earlier| &earlier.stage), Some(Stage::Succeeded(_))))
            && !node.is_empty()
        {
            let why = format!("on {node}: {disruption}");
            self.lost.insert(uid.clone(), (key.into(), why));
        }
        let stage = match status.phase.as_deref() {
            _ if disruption.is_some() => None,
            Some("Succeeded") => Some(Stage::Succeeded(run_time(status).unwrap_or_default())),
            Some("Failed") => (attempt_of(pod) >= self.retries).then_some(Stage::Failed),
            _ if pod.metadata.deletion_timestamp.is_some() => None,
            _ if node.is_empty() => Some(Stage::Queued(
                condition("PodScheduled").and_then(|it| it.message.clone()).unwrap_or_default(),
            )),
            _ => Some(started(status).map_or_else(|| Stage::Starting(waiting(status)), Stage::Running)),
        };
        let Some(stage) = stage else {
            if earlier.is_some() {
                self.attempts.remove(key);
            }
            return;
        };
        let same = earlier
            .filter(|earlier| std::mem::discriminant(&earlier.stage) == std::mem::discriminant(&stage));
        let since = same.map_or(now, |earlier| earlier.since);
        if same.is_none() && matches!(stage, Stage::Succeeded(_)) {
            self.succeeded.push(key.into());
        }
        let pod = pod.metadata.name.clone().unwrap_or_default();
        self.attempts.insert(key.into(), Attempt { pod, node, stage, since, uid });
    }
}

fn key_of(pod: &Pod) -> Option<&str> {
    if let Some(batch) = annotation(pod, BATCH) {
        return Some(batch);
    }
    let mut mounts = pod.spec.as_ref()?.containers.first()?.volume_mounts.iter().flatten();
    mounts
        .find(|mount| mount.mount_path == TASK_DIRECTORY)?
        .sub_path
        .as_ref()?
        .strip_prefix(TASKS)?
        .strip_prefix('/')
}

fn annotation<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

/// Of a pod of an Indexed Job.
pub fn index_of(pod: &Pod) -> Option<usize> {
    annotation(pod, INDEX)?.parse().ok()
}

/// Counted from 0. In a Workflow, the node of an attempt has its number at the end of its name.
pub fn attempt_of(pod: &Pod) -> u32 {
    let in_name = || Some(annotation(pod, NODE_NAME)?.strip_suffix(')')?.rsplit_once('(')?.1);
    annotation(pod, FAILURE_COUNT).or_else(in_name).and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Also of a container that has ended while its files are still being stored.
fn started(status: &PodStatus) -> Option<Timestamp> {
    let state = status.container_statuses.as_ref()?.first()?.state.as_ref()?;
    let running = state.running.as_ref().and_then(|running| running.started_at.as_ref());
    Some(running.or(state.terminated.as_ref().and_then(|ended| ended.started_at.as_ref()))?.0)
}

fn run_time(status: &PodStatus) -> Option<i64> {
    let ended = status.container_statuses.as_ref()?.first()?.state.as_ref()?.terminated.as_ref()?;
    Some(ended.finished_at.as_ref()?.0.duration_since(started(status)?).as_secs())
}

fn waiting(status: &PodStatus) -> String {
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let mut messages =
        containers.filter_map(|container| container.state.as_ref()?.waiting.as_ref()?.message.clone());
    messages.find(|message| !message.is_empty()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn see(tracker: &mut Tracker, uid: &str, attempt: u32, status: Value) -> Option<Stage> {
        let pod = json!({
            "metadata": {"uid": uid, "annotations": {NODE_NAME: format!("w[0].map(7:key:k)({attempt})")}},
            "spec": {"nodeName": "pc1", "containers": [{"name": "main", "volumeMounts": [
                {"name": "data", "mountPath": TASK_DIRECTORY, "subPath": "tasks/k"},
            ]}]},
            "status": status,
        });
        tracker.observe(&serde_json::from_value(pod).unwrap(), Instant::now());
        tracker.attempts.get("k").map(|attempt| attempt.stage.clone())
    }

    #[test]
    fn only_the_last_attempt_fails_a_task() {
        let mut tracker = Tracker::new(1);
        assert_eq!(see(&mut tracker, "a", 0, json!({"phase": "Failed"})), None);
        assert_eq!(see(&mut tracker, "b", 1, json!({"phase": "Failed"})), Some(Stage::Failed));
        assert_eq!(see(&mut tracker, "a", 0, json!({"phase": "Failed"})), Some(Stage::Failed));
    }

    #[test]
    fn a_disrupted_pod_is_lost_whatever_its_exit_code() {
        let mut tracker = Tracker::new(0);
        let disrupted = json!({"phase": "Succeeded", "conditions": [{"type": DISRUPTION_TARGET, "status": "True", "message": "gone"}]});
        assert_eq!(see(&mut tracker, "a", 0, disrupted.clone()), None);
        for _ in 0..2 {
            assert_eq!(see(&mut tracker, "b", 0, json!({"phase": "Succeeded"})), Some(Stage::Succeeded(0)));
            assert_eq!(see(&mut tracker, "a", 0, disrupted.clone()), Some(Stage::Succeeded(0)));
        }
        assert_eq!(tracker.succeeded, ["k"]);
        assert_eq!(Vec::from_iter(tracker.lost.into_values()), [("k".into(), "on pc1: gone".into())]);
    }
}
