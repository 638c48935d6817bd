//! Whether a pod that could end at any time should do so, for the [fair share](super::shares) of one that waits.

use super::demand::Demand;
use super::shares::Share;
use super::{PODS, SCHEDULED};
use crate::state::{Key, Object, Store};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::collections::HashMap;
use std::sync::Arc;

/// When the newest pod was created that waits for room and has a better claim to it than `running`: its user, or with the same
/// user its run, has nothing, or still has less without that pod. It looks at all pods.
pub fn outranked_since(store: &Store, running: &Key) -> Option<Time> {
    let describe = |key: &Key, object: &Arc<Object>| {
        let pod = object.typed::<Pod>()?;
        Some((Share::of(store, key, object, &pod), Demand::new(key.clone(), pod)))
    };
    let (own, demand) = describe(running, store.get(running)?)?;
    let unfinished = store.list(&PODS, None).filter(|(_, pod)| !pod.is_finished() && !pod.is_terminating());
    let (bound, unbound): (Vec<_>, Vec<_>) = unfinished.partition(|(_, pod)| pod.node().is_some());
    let mut loads = HashMap::<_, i64>::new();
    for (share, other) in bound.iter().filter_map(|(key, pod)| describe(key, pod)) {
        for id in [share.user, share.run] {
            let load = loads.entry(id).or_default();
            *load = load.saturating_add(other.assumed_cpu);
        }
    }
    let load = |id| loads.get(id).copied().unwrap_or(0);
    let waiting: Vec<_> = unbound.iter().filter_map(|(key, pod)| describe(key, pod)).collect();
    let rivals = waiting.iter().filter(|(share, other)| {
        let (theirs, ours) =
            if share.user == own.user { (&share.run, &own.run) } else { (&share.user, &own.user) };
        let has_less = load(theirs) == 0 || load(theirs) < load(ours) - demand.assumed_cpu;
        has_less && other.priority() >= demand.priority() && lacks_room(&other.pod)
    });
    rivals.filter_map(|(_, other)| other.pod.metadata.creation_timestamp.clone()).max()
}

fn lacks_room(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut messages = conditions.filter(|it| it.type_ == SCHEDULED).filter_map(|it| it.message.as_deref());
    messages.any(|why| why.contains("Insufficient") || why.contains("Too many pods"))
}
