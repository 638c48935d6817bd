//! Pods that do not tolerate what people tainted their node with (`NoExecute`) end, and whoever made them
//! makes them anew elsewhere
//! (<https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/>).
//!
//! What the cluster itself taints nodes with is not looked at here: [`super::eviction`] knows what becomes of
//! the pods of a desktop that cannot run them. A pod is only asked to end, so an identity's object goes by
//! the word of whoever stops it.

use super::super::instant::{remaining, seconds};
use super::super::loaded::Loaded;
use super::super::{Controller, Note, Plan, pods};
use super::eviction::stopped;
use super::object::{NOT_READY, UNREACHABLE};
use super::{NODES, PODS};
use crate::scheduler::tolerates;
use crate::state::{Change, Key, Store};
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::cmp::Ordering;
use std::time::Duration;

const NAME: &str = "taint-eviction-controller";
/// How long a pod stays at least that came to its node after the taint. The scheduler sends none there that does not
/// tolerate it, so this one was bound by its manifest, or tolerates the taint for next to no time; whoever made it makes the
/// next one just so, and without this both would go on as fast as they can.
const LEAST_STAY: Duration = Duration::from_secs(60);
/// What timestamps cannot tell apart.
const MOMENT: Duration = Duration::from_secs(1);

pub(crate) struct TaintEvictionController;

impl Controller for TaintEvictionController {
    fn name(&self) -> &'static str {
        NAME
    }

    fn concerned(&self, store: &Store, change: &Change) -> Vec<Key> {
        if change.key.resource == NODES {
            return vec![change.key.clone()];
        }
        let pod = change.object.as_ref().filter(|_| change.key.resource == PODS);
        let node = pod.and_then(|pod| pod.value().pointer("/spec/nodeName")?.as_str());
        let node = node.map(|node| Key::new(NODES, "", node));
        let is_tainted = |key: &Key| {
            let node = store.get(key).and_then(|node| node.typed::<Node>());
            node.is_some_and(|node| by_people(&node).next().is_some())
        };
        node.filter(is_tainted).into_iter().collect()
    }

    fn all(&self, store: &Store) -> Vec<Key> {
        store.list(&NODES, None).map(|(key, _)| key).collect()
    }

    fn reconcile(&self, store: &Store, key: &Key, now: &Time) -> Plan {
        let mut plan = Plan::default();
        let Some(node) = Loaded::<Node>::get(store, key) else { return plan };
        if by_people(&node).next().is_none() {
            return plan;
        }
        let there = super::unfinished_pods(store, &key.name);
        // What has ended disturbs nobody, and its logs may still be read.
        for pod in there.filter(|pod| pods::is_active(pod)) {
            match patience(&pod, &node, now) {
                None => {}
                Some(wait) if !wait.is_zero() => plan.requeue(wait),
                Some(_) => {
                    let why = "Taint manager: deleting due to NoExecute taint";
                    plan.write_each(stopped(&pod, why, now));
                    let message = format!("Marking for deletion Pod {}/{}", pod.key.namespace, pod.key.name);
                    plan.events.push(Note::normal(&pod.key, NAME, "TaintManagerEviction", message));
                }
            }
        }
        plan
    }
}

/// The taints that end pods and are not the cluster's own.
fn by_people(node: &Node) -> impl Iterator<Item = &Taint> {
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.filter(|taint| {
        taint.effect == "NoExecute" && ![NOT_READY, UNREACHABLE].contains(&taint.key.as_str())
    })
}

/// How long the pod may still stay; `None` for ever.
fn patience(pod: &Pod, node: &Node, now: &Time) -> Option<Duration> {
    let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    let left = by_people(node).filter_map(|taint| {
        // Of several that fit, the first one counts.
        let span = match tolerations.iter().find(|toleration| tolerates(toleration, taint)) {
            Some(toleration) => seconds(toleration.toleration_seconds?),
            None => Duration::ZERO,
        };
        // A taint of this moment has no time yet, and gets it soon: see `super::object`.
        let Some(added) = &taint.time_added else { return Some(span.max(MOMENT)) };
        let placed = placed_at(pod).unwrap_or(added);
        let (since, least) = match placed.cmp(added) {
            Ordering::Less => (added, Duration::ZERO),
            // Which of the two came first shows when the moment is over: a pod that is made then is younger.
            Ordering::Equal => (added, MOMENT),
            Ordering::Greater => (placed, LEAST_STAY),
        };
        Some(remaining(now, since, span.max(least)).unwrap_or_default())
    });
    left.min()
}

/// When the pod came to its node.
fn placed_at(pod: &Pod) -> Option<&Time> {
    let placed = pods::condition(pod, "PodScheduled").filter(|placed| placed.status == "True");
    let at = placed.and_then(|placed| placed.last_transition_time.as_ref());
    at.or(pod.metadata.creation_timestamp.as_ref())
}
