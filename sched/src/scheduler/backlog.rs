//! The pods that the scheduler cares about, kept up to date change by change.
//!
//! Pending pods that ask the same of a node form a class. When no node passes the filters for one of them, none does
//! for the others, so a look at a queue costs one attempt per class however long the queue is.

use super::demand::Demand;
use super::shares::{Lanes, Recent, Share, Turns};
use super::{ATTEMPT, AVOID_NODES, NAME, PODS, SCHEDULED};
use crate::claims;
use crate::controller::{identity, pods};
use crate::state::{Index, Key, Object, Resource, Store};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// Orders pods by priority and then by age. [`Turns`] adds fair shares to that.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(crate) priority: Reverse<i32>,
    created: Option<Time>,
    pub(crate) key: Key,
    pub(crate) share: Share,
}

pub(super) type ClassId = Arc<str>;

#[derive(Clone, Debug, Default)]
pub(super) struct Backlog {
    /// Unfinished pods that have a node.
    pub bound: BTreeMap<Key, Arc<Demand>>,
    /// Those of them that their manifest or another scheduler bound, and no leader has marked yet.
    pub unmarked: BTreeSet<Key>,
    pub classes: BTreeMap<ClassId, Class>,
    pending: BTreeMap<Key, (ClassId, Arc<Position>)>,
    /// Of the pods in `bound`.
    shares: BTreeMap<Key, Share>,
    recent: Recent,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Class {
    queue: BTreeSet<Arc<Position>>,
    pub lanes: Lanes,
    /// Why the class was last refused.
    message: String,
    /// Pods whose condition may not say that yet.
    outdated: BTreeSet<Arc<Position>>,
}

impl Class {
    /// The first pod, or the one after `position`.
    pub(super) fn next(&self, position: Option<&Position>) -> Option<Arc<Position>> {
        let from = position.map_or(Bound::Unbounded, Bound::Excluded);
        self.queue.range::<Position, _>((from, Bound::Unbounded)).next().cloned()
    }

    /// Calls `report` for the pods that may not show `message`, until it returns `None`. It returns
    /// whether the pod needed a write. Such a pod is called for again until its change arrives.
    pub(super) fn report(&mut self, message: &str, mut report: impl FnMut(&Key) -> Option<bool>) {
        if self.message != message {
            self.message = message.to_owned();
            self.outdated = self.queue.clone();
        }
        let reported =
            self.outdated.iter().map_while(|position| Some((position.clone(), report(&position.key)?)));
        for (position, _) in reported.filter(|(_, written)| !written).collect::<Vec<_>>() {
            self.outdated.remove(&position);
        }
    }
}

impl Index for Backlog {
    const RESOURCE: Resource = PODS;

    fn update(&mut self, store: &Store, key: &Key, object: Option<&Arc<Object>>) {
        self.bound.remove(key);
        self.unmarked.remove(key);
        self.shares.remove(key);
        if let Some((id, position)) = self.pending.remove(key)
            && let Some(class) = self.classes.get_mut(&id)
        {
            class.queue.remove(&position);
            class.lanes.remove(&position);
            class.outdated.remove(&position);
            if class.queue.is_empty() {
                self.classes.remove(&id);
            }
            if object.is_some_and(|object| object.node().is_some()) {
                self.recent.started(&position.share);
            }
        }
        let unfinished = object.filter(|object| !object.is_finished());
        let Some(object) = unfinished else { return };
        let Some(pod) = object.typed::<Pod>() else { return };
        let share = Share::of(store, key, object, &pod);
        let demand = Demand::new(key.clone(), pod.clone());
        if pods::node_of(&pod).is_some() {
            self.bound.insert(key.clone(), Arc::new(demand));
            self.shares.insert(key.clone(), share);
            let is_marked = pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ATTEMPT));
            if pods::is_active(&pod) && !is_marked {
                self.unmarked.insert(key.clone());
            }
        } else if pods::is_active(&pod) && is_ours(&pod) {
            self.enqueue(&demand, share);
        }
    }
}

impl Backlog {
    /// The pending pods in turn, except those of `refused` classes.
    pub(super) fn turns(&self, refused: &BTreeSet<ClassId>) -> Turns {
        let classes = self.classes.iter().filter(|(id, _)| !refused.contains(*id));
        let running = self.shares.values().zip(self.bound.values().map(|demand| demand.assumed_cpu));
        Turns::new(classes, running, &self.recent)
    }

    fn enqueue(&mut self, demand: &Demand, share: Share) {
        let position = Arc::new(Position {
            priority: Reverse(demand.priority()),
            created: demand.pod.metadata.creation_timestamp.clone(),
            key: demand.key.clone(),
            share,
        });
        let entry = self.classes.entry(class_of(demand));
        self.pending.insert(demand.key.clone(), (entry.key().clone(), position.clone()));
        let class = entry.or_default();
        let shown = pods::condition(&demand.pod, SCHEDULED).and_then(|shown| shown.message.as_ref());
        if shown != Some(&class.message) {
            class.outdated.insert(position.clone());
        }
        class.lanes.insert(&position);
        class.queue.insert(position);
    }
}

/// Whether no other scheduler was asked for.
fn is_ours(pod: &Pod) -> bool {
    let scheduler = pod.spec.as_ref().and_then(|spec| spec.scheduler_name.as_deref());
    scheduler.is_none_or(|scheduler| scheduler.is_empty() || scheduler == NAME)
}

/// Everything that the filters read of a pod, except what relates it to other pods.
fn class_of(demand: &Demand) -> ClassId {
    let pod = &*demand.pod;
    let placement = demand.spec().map(|spec| {
        let affinity = spec.affinity.as_ref().map(|affinity| &affinity.node_affinity);
        (&spec.node_selector, affinity, &spec.tolerations, &spec.scheduling_gates, &spec.preemption_policy)
    });
    let claim = |volume| Some((claims::claim_key(pod, volume)?, claims::is_read_only(pod, volume)));
    let claims: Vec<(Key, bool)> = claims::pod_volumes(pod).filter_map(claim).collect();
    let owns_claims = claims::pod_volumes(pod).any(|volume| volume.ephemeral.is_some());
    let storage = (claims, pod.metadata.uid.as_ref().filter(|_| owns_claims));
    let pins = pod.metadata.annotations.as_ref().and_then(|all| all.get(crate::images::PINS));
    let avoided = pod.metadata.annotations.as_ref().and_then(|all| all.get(AVOID_NODES));
    let placement = (placement, avoided.map(|own| (own, &demand.controller_uid)));
    let images = (&demand.key.namespace, &demand.images, pins);
    let needs = (&demand.requests, &demand.ports, images, &demand.required_paths, demand.violation());
    format!("{:?}", (needs, placement, storage, identity::is_single(pod), pods::is_batch(pod))).into()
}
