//! What the pods of a Workflow or Job say about its tasks. Pure.
//!
//! Pods tell more than the Workflow does, and sooner: a large one is published only every few seconds.

use super::tally::Tally;
use crate::cluster::status::{failure, has_ended, without_sidecars};
use crate::event::{Counts, TaskProgress};
use crate::manifest::job::FAILURE_COUNT;
use crate::manifest::script::TASK_DIRECTORY;
use crate::plan::layout::{TASKS, is_container_key};
use crate::plan::{History, Plan, Pods, State, Submission};
use gaggle_sched::controller::DISRUPTION_TARGET;
use gaggle_worker::WORKER;
use gaggle_workflow::names::NODE_NAME;
use gaggle_workflow::pool::Running;
use gaggle_workflow::record::Phase;
use indicatif::ProgressBar;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::jiff::Timestamp;
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::mem::discriminant;
use std::time::Instant;

/// The annotation of a Job's pod with its index.
pub(crate) const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// Tasks that are named, once they have run for this long.
const MAX_SLOWEST: usize = 2;
const SLOW_SECONDS: i64 = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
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
pub(crate) struct Attempt {
    pub pod: String,
    pub node: String,
    pub stage: Stage,
    /// For the owner of its node.
    pub is_frozen: bool,
    /// When it was first seen in this kind of stage.
    pub since: Instant,
    uid: String,
}

#[derive(Default)]
pub(crate) struct Tracker {
    pub retries: u32,
    /// The key of each index, if the pods are a Job's.
    pub indexed: Vec<String>,
    /// Set if its pods have journals.
    pub tally: Option<Tally>,
    /// Counts the bytes, while this command uploads inputs.
    pub upload: Option<ProgressBar>,
    /// By key.
    pub attempts: HashMap<String, Attempt>,
    /// What each worker has been running for a while, by its pod.
    pub running: HashMap<String, Running>,
    /// Whether its queue cannot read one of its files.
    pub is_stuck: bool,
    pub is_suspended: bool,
    /// Keys that have succeeded, until the caller takes them.
    pub succeeded: Vec<String>,
    /// The attempts that have ended, until the caller takes them. One may appear more than once.
    pub ended: Vec<(String, State)>,
    /// The pods that only a sidecar keeps running, until the caller takes them.
    pub lingering: BTreeSet<String>,
    /// The key and the reason of each pod that was lost with work done, by uid.
    pub lost: HashMap<String, (String, String)>,
}

/// A submission, and where its pods are recorded.
#[derive(Clone, Copy)]
pub(crate) struct Followed<'a> {
    pub plan: &'a Plan,
    pub submission: &'a Submission,
    pub tracker: &'a RefCell<Tracker>,
}

impl Followed<'_> {
    pub(crate) fn progress(&self, now: Timestamp) -> TaskProgress {
        let tracker = self.tracker.borrow();
        let tasks = tracker.attempts.iter().filter(|(key, _)| !self.submission.is_reduce(key));
        let count =
            |is_wanted: fn(&Stage) -> bool| tasks.clone().filter(|(_, it)| is_wanted(&it.stage)).count();
        let counts = tracker.tally.as_ref().map(|tally| tally.counts).unwrap_or_else(|| Counts {
            total: self.submission.keys.len(),
            done: count(|stage| matches!(stage, Stage::Succeeded(_))),
            failed: count(|stage| *stage == Stage::Failed),
        });
        let running = tracker.attempts.iter().filter_map(|(key, attempt)| match attempt.stage {
            Stage::Running(_) if is_container_key(key) && self.submission.pods == Pods::Queue => {
                Some((Timestamp::from_second(tracker.running.get(key)?.since.cast_signed()).ok()?, key))
            }
            Stage::Running(since) => Some((since, key)),
            _ => None,
        });
        let mut running: Vec<_> = running.collect();
        running.sort();
        let ages = running.iter().map(|(since, key)| (self.title(key), now.duration_since(*since).as_secs()));
        let slowest = ages.take(MAX_SLOWEST).filter(|(_, seconds)| *seconds >= SLOW_SECONDS).collect();
        let upload =
            tracker.upload.as_ref().and_then(|bar| Some((bar.position().min(bar.length()?), bar.length()?)));
        // A worker may be idle.
        let left = counts.total.saturating_sub(counts.done + counts.failed);
        let running = count(|stage| matches!(stage, Stage::Running(_))).min(left);
        let only_reduces = self.submission.keys.is_empty() && self.submission.reduce.is_some();
        TaskProgress { counts, running, upload, slowest, only_reduces }
    }

    /// What users know a pod's key as.
    pub(crate) fn title(&self, key: &str) -> String {
        let tracker = self.tracker.borrow();
        let key = tracker.task_of(key);
        match self.plan.task(key) {
            Some(task) => task.item.title(),
            None if is_container_key(key) => key.into(),
            None if self.submission.is_reduce(key) => "--reduce".into(),
            None => "a task of another run".into(),
        }
    }
}

impl Tracker {
    /// The key of the task that a worker is known to run. Any other key stays as it is.
    fn task_of<'a>(&'a self, key: &'a str) -> &'a str {
        self.running.get(key).map_or(key, |running| &running.key)
    }

    /// The keys of the pods that have not ended, or of the tasks that those run.
    pub(crate) fn open_keys(&self) -> impl Iterator<Item = &str> {
        let open =
            self.attempts.iter().filter(|(_, it)| !matches!(it.stage, Stage::Succeeded(_) | Stage::Failed));
        open.map(|(key, _)| self.task_of(key))
    }

    /// Without states.
    pub(crate) fn history(&self, plan: &Plan) -> History {
        let mut history = History::default();
        for (key, why) in self.lost.values() {
            history.restarts.entry(why.clone()).or_default().push(plan.describe(key));
        }
        let times = self.attempts.iter().filter_map(|(key, attempt)| match attempt.stage {
            Stage::Succeeded(seconds) => Some((seconds, plan.task(key)?.item.to_string())),
            _ => None,
        });
        history.seconds = times.clone().map(|(seconds, _)| seconds).collect();
        history.longest = times.max();
        history
    }

    /// Drops the unfinished attempts whose pods are not among the `listed` uids. Those were deleted between two watches.
    pub(crate) fn forget_missing(&mut self, listed: &HashSet<String>) {
        self.attempts.retain(|_, attempt| {
            matches!(attempt.stage, Stage::Succeeded(_) | Stage::Failed) || listed.contains(&attempt.uid)
        });
    }

    pub(crate) fn observe(&mut self, pod: &Pod, now: Instant) {
        if self.indexed.is_empty() {
            return self.observe_task(pod, now);
        }
        let task = without_sidecars(pod.clone());
        if has_ended(&task)
            && !has_ended(pod)
            && pod.spec.as_ref().is_some_and(|it| it.active_deadline_seconds != Some(1))
        {
            self.lingering.extend(pod.metadata.name.clone());
        }
        // The Job takes a pod whose sidecars were ended for failed, and its next attempt only finds the result.
        let attempt = index_of(pod).and_then(|index| self.attempts.get(self.indexed.get(index)?));
        if !attempt.is_some_and(|attempt| matches!(attempt.stage, Stage::Succeeded(_))) {
            self.observe_task(&task, now);
        }
    }

    fn observe_task(&mut self, pod: &Pod, now: Instant) {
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
        let disruption = disruption.map(|condition| condition.message.as_deref().unwrap_or_default());
        let disruption = disruption.or(is_deleted.then_some("the pod was deleted"));
        let has_succeeded = earlier.is_some_and(|earlier| matches!(earlier.stage, Stage::Succeeded(_)));
        if let Some(why) = disruption.filter(|_| !has_succeeded && !node.is_empty()) {
            let task = self.task_of(key).into();
            self.lost.entry(uid.clone()).or_insert((task, format!("on {node}: {why}")));
        }
        self.ended.extend(ending(pod).filter(|_| disruption.is_none()).map(|state| (key.into(), state)));
        let unscheduled = || condition("PodScheduled").and_then(|it| it.message.clone()).unwrap_or_default();
        let stage = match status.phase.as_deref() {
            _ if disruption.is_some() => None,
            Some("Succeeded") => Some(Stage::Succeeded(run_time(status).unwrap_or_default())),
            Some("Failed") => (attempt_of(pod) >= self.retries).then_some(Stage::Failed),
            _ if pod.metadata.deletion_timestamp.is_some() => None,
            _ if node.is_empty() => Some(Stage::Queued(unscheduled())),
            _ => Some(started(status).map_or_else(|| Stage::Starting(waiting(status)), Stage::Running)),
        };
        let Some(stage) = stage else {
            if earlier.is_some() {
                self.attempts.remove(key);
            }
            return;
        };
        let same = earlier.filter(|earlier| discriminant(&earlier.stage) == discriminant(&stage));
        let since = same.map_or(now, |earlier| earlier.since);
        if same.is_none() && matches!(stage, Stage::Succeeded(_)) {
            self.succeeded.push(key.into());
        }
        let pod = pod.metadata.name.clone().unwrap_or_default();
        let is_frozen = condition("Frozen").is_some_and(|condition| condition.status == "True");
        self.attempts.insert(key.into(), Attempt { pod, node, stage, is_frozen, since, uid });
    }
}

/// `None` unless the pod has ended by itself. A deadline is how a Workflow stops its pods.
pub(crate) fn ending(pod: &Pod) -> Option<State> {
    let status = pod.status.as_ref().filter(|status| status.reason.as_deref() != Some("DeadlineExceeded"))?;
    let state = State {
        phase: Phase::Succeeded,
        pod: pod.metadata.name.clone(),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        attempt: attempt_of(pod),
        ..State::default()
    };
    match status.phase.as_deref()? {
        "Succeeded" => Some(state),
        _ => Some(State { phase: Phase::Failed, message: failure(pod)?, ..state }),
    }
}

fn key_of(pod: &Pod) -> Option<&str> {
    let mut mounts = pod.spec.as_ref()?.containers.first()?.volume_mounts.iter().flatten();
    let own = mounts.find(|mount| mount.mount_path == TASK_DIRECTORY)?;
    match &own.sub_path {
        Some(directory) => directory.strip_prefix(TASKS)?.strip_prefix('/'),
        None => annotation(pod, WORKER).and(pod.metadata.name.as_deref()),
    }
}

fn annotation<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

/// Of a pod of an Indexed Job.
pub(crate) fn index_of(pod: &Pod) -> Option<usize> {
    annotation(pod, INDEX)?.parse().ok()
}

/// Counted from 0. In a Workflow, the node of an attempt has its number at the end of its name.
pub(crate) fn attempt_of(pod: &Pod) -> u32 {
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
        let mut tracker = Tracker { retries: 1, ..Tracker::default() };
        assert_eq!(see(&mut tracker, "a", 0, json!({"phase": "Failed"})), None);
        assert_eq!(see(&mut tracker, "b", 1, json!({"phase": "Failed"})), Some(Stage::Failed));
        assert_eq!(see(&mut tracker, "a", 0, json!({"phase": "Failed"})), Some(Stage::Failed));
    }

    #[test]
    fn a_list_drops_only_unfinished_pods_that_it_lacks() {
        for (phase, listed, is_kept) in
            [("Pending", "a", true), ("Pending", "b", false), ("Failed", "b", true)]
        {
            let mut tracker = Tracker::default();
            see(&mut tracker, "a", 0, json!({"phase": phase}));
            tracker.forget_missing(&HashSet::from([listed.into()]));
            assert_eq!(tracker.attempts.contains_key("k"), is_kept, "{phase} {listed}");
        }
    }

    #[test]
    fn the_reduce_step_is_not_counted_as_a_task() {
        let (_, plan) = crate::tests::plan("@/a/x -- cat {input}").unwrap();
        let tracker = RefCell::new(Tracker::default());
        see(&mut tracker.borrow_mut(), "a", 0, json!({"phase": "Succeeded"}));
        let progress = |task: Option<&str>, reduce: Option<&str>| {
            let keys = Vec::from_iter(task.map(String::from));
            let submission = Submission { keys, reduce: reduce.map(String::from), ..Submission::default() };
            let followed = Followed { plan: &plan, submission: &submission, tracker: &tracker };
            let TaskProgress { counts, only_reduces, .. } = followed.progress(Timestamp::UNIX_EPOCH);
            (counts.done, counts.total, only_reduces)
        };
        assert_eq!(progress(Some("k"), None), (1, 1, false));
        assert_eq!(progress(Some("other"), Some("k")), (0, 1, false));
        assert_eq!(progress(None, Some("k")), (0, 0, true));
    }

    #[test]
    fn a_disrupted_pod_is_lost_whatever_its_exit_code() {
        let mut tracker = Tracker::default();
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
