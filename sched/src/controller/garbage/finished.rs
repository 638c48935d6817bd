//! Finished pods are kept for their logs and exit codes, but not without bound.

use super::super::deletion::{self, Grace};
use super::super::{Controller, Note, Plan, instant::remaining, job};
use crate::state::{Change, Index, Key, Object, Resource, Store, Tracked};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const PODS: Resource = Resource::fixed("pods");
/// Finished pods kept in the whole cluster; those beyond it that ended first go. (Kubernetes keeps 12,500, on larger
/// machines.) Beside them stay those that a finalizer holds, because their Job has not counted them yet, and those by which a Job
/// knows how often an index has failed, until that is done or given up.
pub(crate) const FINISHED_POD_LIMIT: usize = 1000;
/// What ended a moment ago stays beside them, for those who ask now and then how it ended and what it said, ...
pub(crate) const KEPT_FOR: Duration = Duration::from_secs(600);
/// ... unless there are as many as Kubernetes keeps.
const MOST: usize = 12_500;

#[derive(Default)]
pub(crate) struct FinishedPodCollector {
    finished: Mutex<Tracked<Finished>>,
}

/// Finished pods that nothing holds, by when they ended.
#[derive(Default)]
struct Finished {
    by_end: BTreeSet<(Option<Time>, Key)>,
    ends: BTreeMap<Key, Option<Time>>,
}

impl Index for Finished {
    const RESOURCE: Resource = PODS;

    fn update(&mut self, _: &Store, key: &Key, object: Option<&Arc<Object>>) {
        if let Some(end) = self.ends.remove(key) {
            self.by_end.remove(&(end, key.clone()));
        }
        if let Some(pod) = object.filter(|pod| is_collectable(pod)).and_then(|pod| pod.typed::<Pod>()) {
            let end = job::finished_at(&pod);
            self.ends.insert(key.clone(), end.clone());
            self.by_end.insert((end, key.clone()));
        }
    }
}

fn is_collectable(pod: &Object) -> bool {
    pod.is_finished() && !pod.is_terminating() && deletion::finalizers(pod).next().is_none()
}

/// All finished pods together are one thing to reconcile.
fn sentinel() -> Key {
    Key::new(PODS, "", "")
}

impl Controller for FinishedPodCollector {
    fn name(&self) -> &'static str {
        "finished-pod-collector"
    }

    fn concerned(&self, _: &Store, change: &Change) -> Vec<Key> {
        let now = change.key.resource == PODS && change.object.as_deref().is_some_and(is_collectable);
        let before = now && change.previous.as_deref().is_some_and(is_collectable);
        if now && !before { vec![sentinel()] } else { Vec::new() }
    }

    fn all(&self, _: &Store) -> Vec<Key> {
        vec![sentinel()]
    }

    fn reconcile(&self, store: &Store, _: &Key, now: &Time) -> Plan {
        let mut plan = Plan::default();
        let mut finished = self.finished.lock().unwrap_or_else(PoisonError::into_inner);
        plan.events.extend(
            finished.panicked(store).iter().map(|(pod, panic)| Note::panicked(pod, self.name(), panic)),
        );
        let finished = finished.current(store);
        if finished.ends.len() <= FINISHED_POD_LIMIT {
            return plan;
        }
        // Those that are needed push out no others.
        let needed = job::remembered(store);
        let count = finished.ends.len() - needed.iter().filter(|key| finished.ends.contains_key(key)).count();
        let (surplus, excess) = (count.saturating_sub(FINISHED_POD_LIMIT), count.saturating_sub(MOST));
        let oldest = finished.by_end.iter().filter(|(_, key)| !needed.contains(key));
        for (number, (end, key)) in oldest.take(surplus).enumerate() {
            let stays = end.as_ref().and_then(|end| remaining(now, end, KEPT_FOR));
            if let Some(stays) = stays.filter(|_| number >= excess) {
                plan.requeue(stays);
                break;
            }
            let write = store.get(key).and_then(|pod| deletion::delete(key, pod, Grace::AsSpecified, now));
            write.into_iter().for_each(|write| plan.write_apart(write, None));
        }
        plan
    }
}
