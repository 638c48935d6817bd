//! Nodes that their owners have taken back, and nodes under pressure. A node reports both as labels, which become
//! conditions here.

use super::super::loaded::Loaded;
use super::super::owners::controller_of;
use super::super::{Note, Plan, instant, pods};
use super::eviction::{disrupted, is_remade};
use super::{NAME, object};
use crate::scheduler::Vacancies;
use crate::state::{Object, Store};
use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::time::Duration;

/// The label with a node's [`Sharing`]. A node that always shares has none.
pub const SHARING_LABEL: &str = "gaggle.dev/sharing";
/// The labels of a node that is short of memory or disk. The value says which memory or disk.
pub const MEMORY_PRESSURE_LABEL: &str = "gaggle.dev/memory-pressure";
/// As [`MEMORY_PRESSURE_LABEL`], for disk space.
pub const DISK_PRESSURE_LABEL: &str = "gaggle.dev/disk-pressure";
pub(super) const SHARING: &str = "Sharing";
/// How long frozen pods wait at least for the owner to leave again.
const MOVE_AFTER: Duration = Duration::from_secs(600);
/// How often a frozen task that may move looks for room.
const ROOM_CHECK_EVERY: Duration = Duration::from_secs(30);
/// Bounds the churn of pods that name such a node in their manifest.
const LEAST_STAY: Duration = Duration::from_secs(60);

/// Whether a node runs pods now, and why.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharing {
    /// Runs pods unconditionally.
    #[default]
    Always,
    /// Runs pods, because its owner is away.
    OwnerAway,
    /// Runs pods, because the time is within its `--share` hours.
    InHours,
    /// Runs no pods, because its owner is using it.
    OwnerPresent,
    /// Runs no pods, because the time is outside its `--share` hours.
    OutsideHours,
    /// Runs no pods, because a user paused it. `gaggle resume` ends that.
    Paused,
}

impl Sharing {
    pub(crate) fn parse(reason: &str) -> Option<Self> {
        let all = [Self::OwnerAway, Self::InHours, Self::OwnerPresent, Self::OutsideHours, Self::Paused];
        all.into_iter().find(|sharing| sharing.reason() == reason)
    }

    /// Whether the node is shared with the cluster in this state.
    pub fn runs_pods(self) -> bool {
        matches!(self, Self::Always | Self::OwnerAway | Self::InHours)
    }

    /// The label's value and the condition's reason.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::OwnerAway => "OwnerAway",
            Self::InHours => "InHours",
            Self::OwnerPresent => "OwnerPresent",
            Self::OutsideHours => "OutsideHours",
            Self::Paused => "Paused",
        }
    }

    pub(crate) fn message(self) -> &'static str {
        match self {
            Self::Always => "the node always runs pods",
            Self::OwnerAway => "the node runs pods while its owner is away",
            Self::InHours => "the node is within its --share hours",
            Self::OwnerPresent => "the node's owner is using it",
            Self::OutsideHours => "the node is outside its --share hours",
            Self::Paused => "the node is paused; `gaggle resume` on it ends that",
        }
    }
}

/// Why a ready node with these labels takes no pods.
pub fn hindrance(labels: &std::collections::BTreeMap<String, String>) -> Option<&'static str> {
    let sharing = labels.get(SHARING_LABEL).and_then(|reason| Sharing::parse(reason));
    let pressures = [(MEMORY_PRESSURE_LABEL, "short of memory"), (DISK_PRESSURE_LABEL, "short of disk")];
    let pressure = pressures.into_iter().find_map(|(label, why)| labels.contains_key(label).then_some(why));
    sharing.filter(|sharing| !sharing.runs_pods()).map(Sharing::message).or(pressure)
}

/// The node's condition, if it does not run pods now.
pub(crate) fn withheld(node: &Node) -> Option<&NodeCondition> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|condition| condition.type_ == SHARING && condition.status == "False")
}

/// Whether the pod's controller would replace it on another node.
pub fn is_movable(pod: &Pod) -> bool {
    is_remade(pod) && controller_of(&pod.metadata).is_some_and(|owner| owner.kind != "DaemonSet")
}

/// Whether the pod leaves as soon as its node stops sharing: freezing it would stall a Service's clients.
pub fn moves_at_once(store: &Store, pod: &Pod) -> bool {
    let has_label = |(name, value): (&String, &String)| {
        pod.metadata.labels.as_ref().is_some_and(|labels| labels.get(name) == Some(value))
    };
    let selects = |service: &Service| {
        let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        selector.is_some_and(|selector| !selector.is_empty() && selector.iter().all(has_label))
    };
    is_movable(pod)
        && !pods::is_batch(pod)
        && store.list_as::<Service>(pod.metadata.namespace.as_deref()).iter().any(|service| selects(service))
}

/// Moves pods off a node that does not share. They stay while no other node takes pods, and tasks until one has room.
pub(super) fn move_pods(store: &Store, node: &Loaded<Node>, now: &Time) -> Plan {
    let mut plan = Plan::default();
    let Some(condition) = withheld(node) else { return plan };
    let takes_pods = |(_, object): (_, &std::sync::Arc<Object>)| {
        object.typed::<Node>().is_some_and(|other| {
            let is_cordoned = other.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
            let can_wake = object.annotation(super::ASLEEP).is_some();
            (object::is_ready(&other) || can_wake) && withheld(&other).is_none() && !is_cordoned
        })
    };
    if !store.list(&super::NODES, None).any(takes_pods) {
        return plan;
    }
    let frozen_at = condition.last_transition_time.as_ref().unwrap_or(now);
    let mut vacancies = None;
    let why = condition.message.as_deref().unwrap_or_default();
    let unfinished = super::unfinished_pods(store, &node.key.name);
    for pod in unfinished.filter(|pod| pods::is_active(pod) && is_movable(pod)) {
        // A later pod names this node in its manifest, and its replacement would come straight back.
        let was_there = pod.metadata.creation_timestamp <= condition.last_transition_time;
        let work = work_at_stake(&pod, frozen_at);
        let mut has_room = || vacancies.get_or_insert_with(|| Vacancies::of(store)).reserve(&pod);
        match instant::remaining(now, frozen_at, work.unwrap_or_default().max(MOVE_AFTER)) {
            Some(wait) if !(was_there && (has_not_started(&pod) || moves_at_once(store, &pod))) => {
                plan.requeue(wait);
            }
            None if is_new(&pod, now) => plan.requeue(LEAST_STAY),
            None if work.is_some() && !has_room() => plan.requeue(ROOM_CHECK_EVERY),
            _ => {
                plan.transaction(disrupted(&pod, "NodeNotShared", why, now).into_iter().collect());
                let message = format!("Moving pod {} off node {}: {why}", pod.key.name, node.key.name);
                plan.events.push(Note::normal(&pod.key, NAME, "NodeNotShared", message));
            }
        }
    }
    plan
}

/// For a task that has started, how long it had run when it was frozen. `None` if it has a deadline, which a long
/// wait would use up.
fn work_at_stake(pod: &Pod, frozen_at: &Time) -> Option<Duration> {
    let started = pod.status.as_ref()?.start_time.as_ref()?;
    let can_wait = pod.spec.as_ref()?.active_deadline_seconds.is_none();
    (can_wait && pods::is_batch(pod) && !has_not_started(pod)).then(|| instant::elapsed(frozen_at, started))
}

/// Whether moving the pod loses no work. An init container may be at work in a pending pod.
fn has_not_started(pod: &Pod) -> bool {
    pods::phase(pod) == "Pending" && pod.spec.as_ref().is_none_or(|spec| spec.init_containers.is_none())
}

fn is_new(pod: &Pod, now: &Time) -> bool {
    let created = pod.metadata.creation_timestamp.as_ref();
    created.is_some_and(|created| instant::remaining(now, created, LEAST_STAY).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::harness::World;
    use crate::state::Key;
    use serde_json::json;

    fn node(world: &mut World, name: &str, sharing: &str) -> Key {
        let conditions = json!([
            {"type": "Ready", "status": "True"},
            {"type": SHARING, "status": sharing, "message": "in use", "lastTransitionTime": world.now},
        ]);
        world.create::<Node>(
            "",
            name,
            json!({"status": {"conditions": conditions, "allocatable": {"pods": "1"}}}),
        )
    }

    fn moved(world: &mut World, node: &Key) -> Vec<String> {
        let plan = move_pods(&world.store, &Loaded::get(&world.store, node).unwrap(), &world.now);
        plan.writes.into_iter().for_each(|txn| world.txn(txn));
        plan.events.into_iter().map(|note| note.about.name).collect()
    }

    #[test]
    fn served_and_unstarted_pods_move_at_once_and_frozen_ones_after_ten_minutes() {
        let mut world = World::new(1);
        world.create::<Service>("default", "web", json!({"spec": {"selector": {"app": "web"}}}));
        for (name, app, owner, phase) in [
            ("served", "web", "ReplicaSet", "Running"),
            ("worker", "other", "ReplicaSet", "Running"),
            ("task", "web", "Workflow", "Running"),
            ("unstarted", "other", "Workflow", "Pending"),
            ("done", "other", "Workflow", "Succeeded"),
            ("daemon", "web", "DaemonSet", "Running"),
            ("bare", "web", "Unknown", "Running"),
        ] {
            let owner =
                json!({"apiVersion": "v1", "kind": owner, "name": "o", "uid": "u", "controller": true});
            let pod = json!({"metadata": {"labels": {"app": app}, "ownerReferences": [owner]},
                "spec": {"nodeName": "ada", "containers": []}, "status": {"phase": phase}});
            world.create::<Pod>("default", name, pod);
        }
        let ada = node(&mut world, "ada", "False");
        node(&mut world, "bob", "False");
        assert_eq!(moved(&mut world, &ada), [""; 0], "no other node takes pods");
        node(&mut world, "cyd", "True");
        assert_eq!(moved(&mut world, &ada), ["served", "unstarted"]);
        world.advance(599);
        assert_eq!(moved(&mut world, &ada), [""; 0]);
        world.advance(1);
        assert_eq!(moved(&mut world, &ada), ["task", "worker"]);
        let task = world.store.get_as::<Pod>("default", "task").unwrap();
        assert!(pods::is_lost(&task) && pods::is_terminating(&task), "it uses up no retry");
    }

    #[test]
    fn a_frozen_task_waits_as_long_as_it_ran_and_then_for_room() {
        let world = &mut World::new(1);
        let task = |world: &mut World, name: &str, node: Option<&str>| {
            let owner =
                json!({"apiVersion": "v1", "kind": "Workflow", "name": "o", "uid": "u", "controller": true});
            let pod = json!({"metadata": {"ownerReferences": [owner]}, "spec": {"nodeName": node, "containers": []},
                "status": {"phase": "Running", "startTime": world.now}});
            world.create::<Pod>("default", name, pod)
        };
        task(world, "first", Some("ada"));
        task(world, "second", Some("ada"));
        let urgent = task(world, "urgent", Some("ada"));
        world.edit(&urgent, |pod| pod["spec"]["activeDeadlineSeconds"] = 86_400.into());
        world.advance(7 * 3600);
        let ada = node(world, "ada", "False");
        node(world, "bob", "True");
        world.advance(600);
        assert_eq!(moved(world, &ada), ["urgent"]);
        world.edit(&urgent, |pod| pod["status"]["phase"] = "Failed".into());
        world.advance(7 * 3600 - 601);
        assert_eq!(moved(world, &ada), [""; 0]);
        world.advance(1);
        for (name, node) in [("running", Some("bob")), ("queued", None)] {
            let other = task(world, name, node);
            assert_eq!(moved(world, &ada), [""; 0], "a {name} pod has the only place");
            world.edit(&other, |pod| pod["status"]["phase"] = "Succeeded".into());
        }
        assert_eq!(moved(world, &ada), ["first"]);
        assert_eq!(moved(world, &ada), [""; 0], "the place is kept for the replacement");
    }
}
