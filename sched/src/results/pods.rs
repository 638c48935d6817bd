//! Merge of finished pods. They keep their uids, by which their logs are stored.

use super::{includes, may_restore};
use crate::controller::loaded::{Loaded, set};
use crate::controller::pods;
use crate::state::{Expect, Store, Txn, Write, resource_of};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

/// How far a pod got. The greater outcome wins a merge.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// Unfinished, or failed only because its node did.
    Open,
    Failed,
    Succeeded,
}

fn outcome(pod: &Pod) -> Outcome {
    match pods::phase(pod) {
        "Succeeded" => Outcome::Succeeded,
        "Failed" if !pods::is_lost(pod) => Outcome::Failed,
        _ => Outcome::Open,
    }
}

/// Merges the pods that no Job counts.
pub(super) fn merge(old: &Store, current: &Store) -> Vec<Txn> {
    let all =
        old.list(&resource_of::<Pod>(), None).filter_map(|(key, pod)| Loaded::<Pod>::from_object(key, pod));
    all.filter(|pod| !pods::is_of_job(pod))
        .filter_map(|pod| carry(old, current, &pod))
        .map(Txn::from)
        .collect()
}

/// The write that gives `current` the outcome of a pod of `old`, if it lacks it.
pub(crate) fn carry(old: &Store, current: &Store, pod: &Loaded<Pod>) -> Option<Write> {
    if outcome(pod) == Outcome::Open
        || pods::is_terminating(pod)
        || includes(old, current, pod.object.revision())
    {
        return None;
    }
    if current.get(&pod.key).is_none() {
        return may_restore(current, &pod.key, &pod.object)
            .then(|| Write::put(pod.key.clone(), pod.object.value().clone(), Expect::Absent));
    }
    let same = Loaded::<Pod>::get(current, &pod.key).filter(|same| same.object.uid() == pod.object.uid())?;
    (outcome(&same) < outcome(pod) && !pods::is_terminating(&same)).then(|| {
        same.edit(|value| {
            set(value, &["status"], pod.object.value()["status"].clone());
            if let Some(node) = pods::node_of(pod) {
                set(value, &["spec", "nodeName"], json!(node));
            }
        })
    })
}
