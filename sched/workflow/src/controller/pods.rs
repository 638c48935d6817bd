//! Pods that the engine no longer waits for: stopping them, releasing their finalizer, and `podGC`.

use crate::names::{COMPLETED, FINALIZER, NODE_NAME, PODS, owning_workflow};
use crate::record::{NODES, Node, Phase, RUNS, Records, Run, replace};
use crate::spec::PodGcStrategy;
use crate::time::{self, Millis};
use gaggle_sched::controller::deletion::{self, Grace};
use gaggle_sched::controller::{Controller, Plan, selector};
use gaggle_sched::state::{Change, Key, Object, Store, Write};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Deserialize;

/// Argo's default for `deleteDelayDuration`.
const DELETE_DELAY: Millis = 5_000;

pub(crate) struct PodCleaner;

impl Controller for PodCleaner {
    fn name(&self) -> &'static str {
        "workflow-pod-cleaner"
    }

    fn concerned(&self, store: &Store, change: &Change) -> Vec<Key> {
        let Change { key, object, previous, .. } = change;
        if key.resource == PODS && object.as_deref().is_some_and(is_of_workflow) {
            return vec![key.clone()];
        }
        if key.resource == NODES {
            let pod = previous.as_ref().and_then(|node| node.value()["pod"].as_str());
            return Vec::from_iter(pod.map(|name| Key::new(PODS, &key.namespace, name)));
        }
        if key.resource == RUNS
            && object.as_ref().and_then(|run| run.typed::<Run>()).is_none_or(|run| run.phase.is_finished())
        {
            // A run is named by its workflow's uid.
            return store.owned_by(key, &key.name).filter(|owned| owned.resource == PODS).cloned().collect();
        }
        Vec::new()
    }

    fn all(&self, store: &Store) -> Vec<Key> {
        store.list(&PODS, None).filter(|(_, pod)| is_of_workflow(pod)).map(|(key, _)| key).collect()
    }

    fn reconcile(&self, store: &Store, key: &Key, now: &Time) -> Plan {
        let mut plan = Plan::default();
        let Some(pod) = store.get(key).filter(|pod| is_of_workflow(pod)) else { return plan };
        let owner = owning_workflow(key, pod);
        let records = owner.as_ref().and_then(|(owner, uid)| {
            Records::of(store, owner)
                .filter(|records| records.workflow.uid() == *uid && !records.workflow.is_terminating())
        });
        let Some((records, run)) = records.and_then(|records| Some((records, records.run()?))) else {
            plan.transaction(Vec::from_iter(deletion::without_finalizer(key, pod, FINALIZER)));
            return plan;
        };
        let path = pod.annotation(NODE_NAME).and_then(|name| name.strip_prefix(&records.key.name));
        let node =
            path.and_then(|path| records.node(path)).filter(|node| node.pod.as_ref() == Some(&key.name));
        let has_ended = pod.is_finished();
        let delete = || deletion::delete(key, pod, Grace::AsSpecified, now);
        let write = match node {
            Some(node) if !node.phase.is_finished() && !run.phase.is_finished() => None,
            _ if deletion::has_finalizer(pod, FINALIZER) => release(key, pod),
            // Replaced by another pod, or by a retry of the workflow.
            None => delete(),
            Some(_) if !has_ended => stop(store, key, pod).unwrap_or_else(delete),
            Some(node) => expiry(records, &run, &node, pod).and_then(|at| {
                match time::until(now.0.as_millisecond(), at) {
                    Some(wait) => {
                        plan.requeue(wait);
                        None
                    }
                    None => delete(),
                }
            }),
        };
        plan.transaction(Vec::from_iter(write));
        plan
    }
}

fn is_of_workflow(pod: &Object) -> bool {
    pod.annotation(NODE_NAME).is_some() || deletion::has_finalizer(pod, FINALIZER)
}

fn release(key: &Key, pod: &Object) -> Option<Write> {
    let mut write = deletion::without_finalizer(key, pod, FINALIZER)?;
    if let Write::Put { value, .. } = &mut write {
        value["metadata"]["labels"][COMPLETED] = "true".into();
    }
    Some(write)
}

/// A deadline in the past ends a pod and keeps its log. `None` for a pod that no agent would end.
fn stop(store: &Store, key: &Key, pod: &Object) -> Option<Option<Write>> {
    pod.value()["spec"].get("nodeName")?;
    let mut stopped = pod.value().clone();
    stopped["spec"]["activeDeadlineSeconds"] = 1.into();
    Some((stopped != *pod.value()).then(|| replace(store, key.clone(), stopped)))
}

/// When `podGC` deletes the pod.
fn expiry(records: Records, run: &Run, node: &Node, pod: &Object) -> Option<Millis> {
    let gc = &records.program()?.spec.pod_gc;
    let since = match gc.strategy? {
        PodGcStrategy::OnPodCompletion => node.finished,
        PodGcStrategy::OnPodSuccess => node.finished.filter(|_| node.phase == Phase::Succeeded),
        PodGcStrategy::OnWorkflowCompletion => run.finished,
        PodGcStrategy::OnWorkflowSuccess => run.finished.filter(|_| run.phase == Phase::Succeeded),
    }?;
    let labels = selector::Labels::deserialize(&pod.value()["metadata"]["labels"]).unwrap_or_default();
    let delay = gc.delete_delay_duration.as_deref().and_then(|delay| time::parse_duration(delay).ok());
    selector::matches(&gc.label_selector, &labels).then_some(since + delay.unwrap_or(DELETE_DELAY))
}
