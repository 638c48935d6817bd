//! What a Job knows by its pods alone: how often an index has failed is told by the last of its pods that did.

use super::creation::index_of;
use super::failure::failures_after;
use super::indexes::Indexes;
use super::{Loaded, PODS, is_finished};
use crate::state::{Key, Store, resource_of};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use std::collections::{BTreeMap, BTreeSet};

/// The pods by which unfinished Jobs with a `backoffLimitPerIndex` know that. They have to stay, or an index that always fails
/// is tried for ever.
pub(in crate::controller) fn remembered(store: &Store) -> BTreeSet<Key> {
    let jobs = store.list(&resource_of::<Job>(), None);
    let jobs = jobs.filter_map(|(key, object)| Loaded::<Job>::from_object(key, object));
    jobs.flat_map(|job| last_failures(store, &job)).collect()
}

/// Of each index that is neither done nor given up.
fn last_failures(store: &Store, job: &Loaded<Job>) -> Vec<Key> {
    let limited = job.spec.as_ref().filter(|spec| spec.backoff_limit_per_index.is_some());
    let Some(spec) = limited.filter(|_| !is_finished(job.status.as_ref())) else { return Vec::new() };
    let status = job.status.as_ref();
    let over = [
        status.and_then(|status| status.completed_indexes.as_deref()),
        status.and_then(|status| status.failed_indexes.as_deref()),
    ]
    .map(|text| Indexes::parse(text.unwrap_or_default(), spec.completions.unwrap_or(0)));
    let mut last: BTreeMap<i32, (u32, Key)> = BTreeMap::new();
    for key in store.owned_by(&job.key, job.object.uid()).filter(|key| key.resource == PODS) {
        let failed = store.get(key).filter(|pod| pod.phase() == "Failed");
        let Some(pod) = failed.and_then(|pod| Loaded::<Pod>::from_object(key.clone(), pod)) else { continue };
        let Some(index) = index_of(&pod).filter(|index| over.iter().all(|over| !over.contains(*index)))
        else {
            continue;
        };
        let failures = failures_after(spec, &pod);
        if last.get(&index).is_none_or(|(most, _)| failures > *most) {
            last.insert(index, (failures, pod.key.clone()));
        }
    }
    last.into_values().map(|(_, key)| key).collect()
}
