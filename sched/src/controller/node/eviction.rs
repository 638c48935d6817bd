//! Eviction of the pods of a node that cannot run them any more.
//!
//! Kubernetes lets every pod tolerate an unreachable node for 300 s, because a silent server usually returns. A silent
//! desktop was usually switched off, so a pod without a toleration of its own waits according to what it would lose:
//! a replica not at all, a pod of a Job or Workflow for half of the time that it has run, and a pod without a controller for
//! the whole 300 s.

use super::super::deletion::{self, Grace};
use super::super::identity::{self, HELD, IDENTITY_FREED_AFTER};
use super::super::loaded::{Loaded, set, to_json};
use super::super::owners::controller_of;
use super::super::pods::{self, DISRUPTION_TARGET, NODE_LOST};
use super::super::{Note, Plan, instant};
use super::object::{NOT_READY, UNREACHABLE};
use super::{NAME, NodeConfig, unsettled_pod};
use crate::scheduler::tolerates;
use crate::state::{Expect, Store, Txn, Write};
use k8s_openapi::api::core::v1::{Node, Pod, PodCondition, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use std::time::Duration;

const TRACKING: &str = "batch.kubernetes.io/job-tracking";
const NODE_UNREACHABLE: &str = "NodeUnreachable";

/// How long after its time a pod is given up whose node has no engine to end it.
const OVERDUE: Duration = Duration::from_secs(60);

/// The longest default wait for a silent node, as in Kubernetes.
/// <https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/#taint-based-evictions>
const DEFAULT_TOLERATION: Duration = Duration::from_secs(300);

/// Kinds of owners that make a lost pod again.
const REMADE: [&str; 6] =
    ["DaemonSet", "Job", "ReplicaSet", "ReplicationController", "StatefulSet", "Workflow"];

/// Why pods have to go, and how patiently.
pub(super) struct Eviction {
    taint: &'static str,
    /// How long the node has been so.
    since: Duration,
    /// For how long it has surely heard no leader: what identities wait for.
    silent_for: Duration,
    grace: Duration,
    /// Whether the node's containers may still be running, so that batch pods wait for it.
    may_return: bool,
    manner: Manner,
    why: &'static str,
}

/// Whether there is anybody who could stop the pods.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Manner {
    /// The agent answers: its pods are stopped with their grace period.
    Graceful,
    /// The agent answers and has no engine: its pods are asked to end, and given up long after they should have.
    Engineless,
    /// Nobody answers: the objects are removed, and should the desktop come back, its agent finds containers
    /// that no binding explains and removes them.
    Forced,
}

impl Eviction {
    pub(super) fn dead(since: Duration, config: &NodeConfig) -> Self {
        let (why, grace) = ("its node does not answer", config.dead_grace);
        let silent_for = since.min(config.acting_for);
        Self { taint: UNREACHABLE, since, silent_for, grace, may_return: true, manner: Manner::Forced, why }
    }

    pub(super) fn switched_off(since: Duration, config: &NodeConfig) -> Self {
        Self { may_return: false, ..Self::dead(since, config) }
    }

    pub(super) fn not_ready(since: Duration, grace: Duration) -> Self {
        let at_once = Self::at_once(Manner::Engineless, Duration::ZERO, "its node cannot run pods");
        Self { taint: NOT_READY, since, grace, ..at_once }
    }

    pub(super) fn leaving() -> Self {
        Self::at_once(Manner::Graceful, Duration::ZERO, "its node is leaving")
    }

    pub(super) fn gone(silent_for: Duration, config: &NodeConfig) -> Self {
        Self::at_once(Manner::Forced, silent_for.min(config.acting_for), "its node is gone")
    }

    /// The name changes hands only when what its last holder ran is free.
    pub(super) fn replaced(config: &NodeConfig) -> Self {
        Self::at_once(Manner::Forced, config.acting_for, "another node has taken its node's name")
    }

    /// However long a pod would tolerate it.
    fn at_once(manner: Manner, silent_for: Duration, why: &'static str) -> Self {
        Self {
            taint: "",
            since: Duration::ZERO,
            silent_for,
            grace: Duration::ZERO,
            may_return: false,
            manner,
            why,
        }
    }

    pub(super) fn run(&self, store: &Store, node: &Loaded<Node>, now: &Time) -> Plan {
        let mut plan = Plan::default();
        for key in store.on_node(&node.key.name) {
            let Some(pod) = unsettled_pod(store, key) else { continue };
            let patience = self.patience(&pod, now);
            if patience.is_none_or(|patience| patience > self.since) {
                patience.into_iter().for_each(|patience| plan.requeue(patience - self.since));
                if self.manner == Manner::Forced && self.since >= self.grace && pods::is_ready(&pod) {
                    plan.write(with_conditions(&pod, &not_ready(&pod, NODE_UNREACHABLE, now)));
                }
                continue;
            }
            if self.manner == Manner::Forced
                && identity::is_single(&pod)
                && !pods::is_finished(&pod)
                && let Some(wait) =
                    IDENTITY_FREED_AFTER.checked_sub(self.silent_for).filter(|wait| !wait.is_zero())
            {
                plan.requeue(wait);
                plan.merge(hold(&pod, &node.key.name, now));
                continue;
            }
            plan.merge(match self.manner {
                Manner::Forced => lose(&pod, "DeletionByTaintManager", self.why, now),
                Manner::Engineless if pods::is_terminating(&pod) => self.await_end(&pod, now),
                Manner::Graceful | Manner::Engineless => self.stop(&pod, now),
            });
        }
        plan
    }

    /// How long the pod stays; `None` for ever.
    fn patience(&self, pod: &Pod, now: &Time) -> Option<Duration> {
        // A pod that is being deleted anyway tolerates nothing.
        if self.taint.is_empty() || pods::is_terminating(pod) {
            return Some(self.grace);
        }
        let taint = Taint { key: self.taint.into(), effect: "NoExecute".into(), ..Taint::default() };
        let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
        let mut fitting = tolerations.iter().filter(|toleration| tolerates(toleration, &taint)).peekable();
        if fitting.peek().is_none() {
            return Some(self.default_toleration(pod, now).max(self.grace));
        }
        let seconds = fitting.filter_map(|toleration| toleration.toleration_seconds).min()?;
        Some(instant::seconds(seconds).max(self.grace))
    }

    fn default_toleration(&self, pod: &Pod, now: &Time) -> Duration {
        if !is_remade(pod) {
            DEFAULT_TOLERATION
        } else if self.may_return && pods::is_batch(pod) {
            let before_silence = run_time(pod, now).saturating_sub(self.since);
            (before_silence / 2).min(DEFAULT_TOLERATION)
        } else {
            Duration::ZERO
        }
    }

    /// Gives a pod up that was asked to end long ago. An identity is waited for: what an engine still runs that answers nobody,
    /// no one knows.
    fn await_end(&self, pod: &Loaded<Pod>, now: &Time) -> Plan {
        let mut plan = Plan::default();
        let deadline = pod.metadata.deletion_timestamp.as_ref();
        let left = deadline.and_then(|deadline| instant::remaining(now, deadline, OVERDUE));
        match left {
            Some(wait) => plan.requeue(wait),
            None if identity::is_single(pod) && !pods::is_finished(pod) => {}
            None => plan.merge(lose(pod, "DeletionByTaintManager", self.why, now)),
        }
        plan
    }

    fn stop(&self, pod: &Loaded<Pod>, now: &Time) -> Plan {
        let mut plan = Plan::default();
        if let Some(write) = stopped(pod, self.why, now) {
            plan.write(write);
            let message = format!("Stopping pod {}: {}", pod.key.name, self.why);
            plan.events.push(Note::normal(&pod.key, NAME, "TaintManagerEviction", message));
        }
        plan
    }
}

/// The time since the pod's first container started.
fn run_time(pod: &Pod, now: &Time) -> Duration {
    let lists =
        pod.status.iter().flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    let starts = lists.flatten().flatten().filter_map(|container| {
        let state = container.state.as_ref()?;
        let running = state.running.as_ref().and_then(|running| running.started_at.as_ref());
        running.or(state.terminated.as_ref().and_then(|ended| ended.started_at.as_ref()))
    });
    starts.min().map_or(Duration::ZERO, |start| instant::elapsed(now, start))
}

/// What asks a pod to end for a reason that is not its own; nothing if it was asked to end before.
pub(super) fn stopped(pod: &Loaded<Pod>, why: &str, now: &Time) -> Option<Write> {
    disrupted(pod, "DeletionByTaintManager", why, now)
}

/// As [`stopped`], with the reason of the pod's DisruptionTarget condition.
pub(crate) fn disrupted(pod: &Loaded<Pod>, reason: &str, why: &str, now: &Time) -> Option<Write> {
    if pods::is_terminating(pod) {
        return None;
    }
    let mut write = deletion::delete(&pod.key, &pod.object, Grace::AsSpecified, now)?;
    if let Write::Put { value, .. } = &mut write {
        set_conditions(value, pod, reason, why, now);
    }
    Some(write)
}

/// Says on an identity, once, why it is not made again yet.
fn hold(pod: &Loaded<Pod>, node: &str, now: &Time) -> Plan {
    let mut plan = Plan::default();
    if pods::condition(pod, HELD).is_some() {
        return plan;
    }
    let why = format!(
        "node {node} does not answer and may still run it; it is recreated elsewhere {} s after the last contact with the node",
        IDENTITY_FREED_AFTER.as_secs()
    );
    let mut conditions = not_ready(pod, NODE_UNREACHABLE, now);
    conditions.push(true_condition(HELD, NODE_UNREACHABLE, &why, now));
    plan.write(with_conditions(pod, &conditions));
    let message = format!("Pod {} waits: {why}", pod.key.name);
    plan.events.push(Note::warning(&pod.key, NAME, "IdentityHeld", message));
    plan
}

/// What takes the remark of [`hold`] off the pods of a desktop that came back.
pub(super) fn release_held(store: &Store, node: &str) -> impl Iterator<Item = Write> {
    super::unfinished_pods(store, node).filter(|pod| pods::condition(pod, HELD).is_some()).map(|pod| {
        let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let rest: Vec<&PodCondition> = conditions.filter(|condition| condition.type_ != HELD).collect();
        pod.edit(|value| set(value, &["status", "conditions"], to_json(&rest)))
    })
}

pub(crate) fn is_remade(pod: &Pod) -> bool {
    controller_of(&pod.metadata).is_some_and(|owner| REMADE.contains(&owner.kind.as_str()))
}

/// Gives a pod up whose node cannot answer. Its controller makes another one at once; without a controller it
/// stays, Failed, so that its user learns what became of it.
pub(super) fn lose(pod: &Loaded<Pod>, reason: &str, why: &str, now: &Time) -> Plan {
    let mut plan = Plan::default();
    let removal = Write::delete(pod.key.clone(), Expect::Uid(pod.object.uid().to_owned()));
    // What a Job holds a pod for is counting, and a lost pod is not counted. Any other holder is waited for.
    let held = deletion::finalizers(&pod.object).any(|name| name != TRACKING);
    if pods::is_finished(pod) {
        let counted = deletion::finalizers(&pod.object).next().is_none();
        if pods::is_terminating(pod) && counted {
            plan.write(removal);
        }
        return plan;
    }
    let goes = is_remade(pod) || pods::is_terminating(pod);
    let mark = pod.edit(|value| {
        set_conditions(value, pod, reason, why, now);
        end_containers(value, now);
        set(value, &["status", "phase"], json!("Failed"));
        set(value, &["status", "reason"], json!(NODE_LOST));
        set(value, &["status", "message"], json!(format!("The pod is lost: {why}")));
        if goes && !pods::is_terminating(pod) {
            set(value, &["metadata", "deletionTimestamp"], to_json(now));
            set(value, &["metadata", "deletionGracePeriodSeconds"], json!(0));
        }
    });
    let mut writes = vec![mark];
    if goes && !held {
        // Both in one: whoever watches sees why the pod goes, and its replacement starts at once.
        writes.push(removal);
    }
    plan.writes.push(Txn::from(writes));
    let message = format!("Pod {} is lost: {why}", pod.key.name);
    plan.events.push(Note::warning(&pod.key, NAME, NODE_LOST, message));
    plan
}

/// Who waits for a container's end would wait for ever: nobody can tell how it ended, and so it is told, as Kubernetes does.
fn end_containers(value: &mut Value, now: &Time) {
    for list in ["/status/initContainerStatuses", "/status/containerStatuses"] {
        for status in value.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if status.pointer("/state/terminated").is_some() {
                continue;
            }
            let started_at = status.pointer("/state/running/startedAt").cloned().unwrap_or_default();
            status["ready"] = json!(false);
            status["started"] = json!(false);
            status["state"] = json!({"terminated": {
                "exitCode": pods::KILLED, "reason": pods::STATUS_UNKNOWN, "startedAt": started_at, "finishedAt": now,
                "message": "The container could not be located when the pod was terminated",
            }});
        }
    }
}

fn with_conditions(pod: &Loaded<Pod>, conditions: &[PodCondition]) -> Write {
    pod.edit(|value| set(value, &["status", "conditions"], to_json(&conditions)))
}

/// The pod's conditions with Ready False. If its agent returns, it writes its own again.
fn not_ready(pod: &Pod, reason: &str, now: &Time) -> Vec<PodCondition> {
    let status = pod.status.as_ref();
    let mut conditions = status.and_then(|status| status.conditions.clone()).unwrap_or_default();
    for condition in &mut conditions {
        if matches!(condition.type_.as_str(), "Ready" | "ContainersReady") && condition.status == "True" {
            condition.status = "False".into();
            condition.reason = Some(reason.to_owned());
            condition.last_transition_time = Some(now.clone());
        }
    }
    conditions
}

/// DisruptionTarget True, Ready False.
fn set_conditions(value: &mut Value, pod: &Pod, reason: &str, why: &str, now: &Time) {
    let mut conditions = not_ready(pod, reason, now);
    conditions.retain(|condition| condition.type_ != DISRUPTION_TARGET);
    conditions.push(true_condition(DISRUPTION_TARGET, reason, why, now));
    set(value, &["status", "conditions"], to_json(&conditions));
}

fn true_condition(kind: &str, reason: &str, message: &str, now: &Time) -> PodCondition {
    PodCondition {
        type_: kind.to_owned(),
        status: "True".into(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(now.clone()),
        ..PodCondition::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::harness::World;
    use crate::state::Key;

    /// The seconds of silence after which a pod is lost that had run for `ran` seconds, or had not started.
    fn lost_after(
        owner: &str,
        ran: Option<i64>,
        tolerations: Value,
        eviction: fn(Duration, &NodeConfig) -> Eviction,
    ) -> u64 {
        let mut world = World::with_nodes(1, 1);
        let version = if owner == "Job" { "batch/v1" } else { "v1" };
        let owner =
            json!({"apiVersion": version, "kind": owner, "name": "o", "uid": "u", "controller": true});
        let state = match ran {
            Some(_) => json!({"running": {"startedAt": world.now}}),
            None => json!({"waiting": {}}),
        };
        let pod = json!({"metadata": {"ownerReferences": [owner]},
            "spec": {"nodeName": "desk-0", "containers": [], "tolerations": tolerations},
            "status": {"startTime": world.now, "containerStatuses": [{"name": "main", "state": state}]}});
        world.create::<Pod>("default", "task", pod);
        world.advance(ran.unwrap_or(1000));
        let node = Loaded::get(&world.store, &Key::of::<Node>("", "desk-0")).unwrap();
        let lost = (1..1000).find(|silent| {
            world.advance(1);
            let plan =
                eviction(Duration::from_secs(*silent), &world.config).run(&world.store, &node, &world.now);
            assert_eq!(plan.requeue_after.is_some(), plan.writes.is_empty());
            !plan.writes.is_empty()
        });
        lost.unwrap()
    }

    #[test]
    fn a_batch_pod_waits_for_half_of_its_run_time_and_at_most_five_minutes() {
        for owner in ["Job", "Workflow"] {
            for (ran, wait) in [(None, 1), (Some(0), 1), (Some(40), 20), (Some(3 * 3600), 300)] {
                assert_eq!(
                    lost_after(owner, ran, json!([]), Eviction::dead),
                    wait,
                    "{owner} after {ran:?} s"
                );
            }
        }
    }

    #[test]
    fn replicas_and_the_pods_of_a_switched_off_node_do_not_wait() {
        assert_eq!(lost_after("ReplicaSet", Some(3600), json!([]), Eviction::dead), 1);
        assert_eq!(lost_after("Job", Some(3600), json!([]), Eviction::switched_off), 1);
    }

    #[test]
    fn a_batch_pods_own_toleration_decides() {
        for seconds in [5, 500] {
            let stated = json!([{"key": UNREACHABLE, "operator": "Exists", "tolerationSeconds": seconds}]);
            assert_eq!(lost_after("Job", Some(100), stated, Eviction::dead), seconds);
        }
    }
}
