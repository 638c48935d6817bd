//! Jobs: pods that run to completion, each completion counted exactly once.
//!
//! How nothing is counted twice or forgotten: a Job's pod carries a finalizer, so a finished pod stays until it
//! is counted. Counting it, taking its finalizer off and making its successor is *one* transaction that expects
//! the Job's revision. Kubernetes needs `status.uncountedTerminatedPods` between those steps because its writes
//! are single; here they happen together or not at all, so that field stays empty. An index that is in
//! `status.completedIndexes` never runs again, whatever becomes of its pods.

mod creation;
mod failure;
mod finish;
mod indexes;
mod ledger;
mod memory;
mod merge;
mod single;
mod sync;
mod tally;

use super::deletion::{self, Grace};
use super::instant::{remaining, seconds};
use super::loaded::Loaded;
use super::owners::{self, controller_of};
use super::{Controller, Note, Plan, pods};
use crate::state::{Change, Key, Object, Resource, Store, Tracked, resource_of};
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobSpec, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, Time};
use std::borrow::Cow;
use std::sync::{Mutex, PoisonError};

pub(super) use failure::finished_at;
pub(super) use memory::remembered;
pub(crate) use merge::merge;
pub use single::unlist_disrupted;

const NAME: &str = "job-controller";
const PODS: Resource = Resource::fixed("pods");
/// What `spec.managedBy` says of Jobs that are this controller's.
const MANAGED_BY: &str = "kubernetes.io/job-controller";

#[derive(Default)]
pub(crate) struct JobController {
    ledgers: Mutex<Tracked<ledger::Ledgers>>,
}

impl Controller for JobController {
    fn name(&self) -> &'static str {
        NAME
    }

    fn concerned(&self, store: &Store, change: &Change) -> Vec<Key> {
        if change.key.resource == PODS {
            let mut keys = owners::concerned::<Job>(store, change, selector_of);
            let stray = change.object.as_ref().filter(|pod| is_stray(store, &change.key, pod));
            keys.extend(stray.map(|_| change.key.clone()));
            return keys;
        }
        if change.key.resource != resource_of::<Job>() {
            return Vec::new();
        }
        let gone = change.previous.as_ref().filter(|_| change.object.is_none());
        let left = gone.into_iter().flat_map(|job| store.owned_by(&change.key, job.uid()));
        left.filter(|key| key.resource == PODS).chain([&change.key]).cloned().collect()
    }

    fn all(&self, store: &Store) -> Vec<Key> {
        let jobs = store.list(&resource_of::<Job>(), None);
        let strays = store.list(&PODS, None).filter(|(key, pod)| is_stray(store, key, pod));
        jobs.chain(strays).map(|(key, _)| key).collect()
    }

    fn reconcile(&self, store: &Store, key: &Key, now: &Time) -> Plan {
        if key.resource == PODS {
            return release_stray(store, key);
        }
        let mut plan = Plan::default();
        let Some(job) = Loaded::<Job>::get(store, key) else { return plan };
        let Some(spec) = job.spec.clone() else { return plan };
        if spec.managed_by.as_deref().is_some_and(|manager| manager != MANAGED_BY) {
            return plan;
        }
        let mut ledgers = self.ledgers.lock().unwrap_or_else(PoisonError::into_inner);
        // A pod that the ledger lacks would be replaced over and over, so its Job waits until it changes or is deleted.
        let is_own =
            |pod: &Key| store.get(pod).is_some_and(|pod| pod.owner_uids().any(|uid| uid == job.object.uid()));
        if let Some((_, panic)) = ledgers.panicked(store).iter().find(|(pod, _)| is_own(pod)) {
            plan.events.push(Note::panicked(key, NAME, panic));
            return plan;
        }
        let ledgers = ledgers.current(store);
        let (ledger, claimed) = (ledgers.of(&job), ledgers.claim(store, &job));
        let unsettled =
            || claimed.dependents.iter().cloned().chain(ledger.load_queued(store)).collect::<Vec<_>>();
        plan.write_each(claimed.writes);
        plan.merge(if pods::is_going(&job) {
            release(&unsettled())
        } else if is_finished(job.status.as_ref()) {
            after_the_end(&job, &spec, &unsettled(), now)
        } else {
            sync::Sync::new(store, job, spec, claimed.dependents, ledger, now).run()
        });
        plan
    }
}

fn selector_of(job: &Job) -> Option<Cow<'_, LabelSelector>> {
    job.spec.as_ref()?.selector.as_ref().map(Cow::Borrowed)
}

fn condition<'a>(status: Option<&'a JobStatus>, type_: &str) -> Option<&'a JobCondition> {
    let conditions = status?.conditions.iter().flatten();
    conditions.into_iter().find(|condition| condition.type_ == type_ && condition.status == "True")
}

fn is_finished(status: Option<&JobStatus>) -> bool {
    condition(status, "Complete").or_else(|| condition(status, "Failed")).is_some()
}

/// Whether a pod is held for counting though nobody will count it: its Job let go of it, or is gone, or there
/// is another one of the same name.
fn is_stray(store: &Store, key: &Key, pod: &Object) -> bool {
    if !deletion::has_finalizer(pod, creation::TRACKING) {
        return false;
    }
    let Some(typed) = pod.typed::<Pod>() else { return false };
    let Some(owner) = controller_of(&typed.metadata) else { return true };
    let job = owners::controller_key::<Job>(key, pod);
    job.is_some_and(|job| store.get(&job).is_none_or(|job| job.uid() != owner.uid))
}

fn release_stray(store: &Store, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let pod = store.get(key).filter(|pod| is_stray(store, key, pod));
    let write = pod.and_then(|pod| deletion::without_finalizer(key, pod, creation::TRACKING));
    plan.write_each(write);
    plan
}

fn release(pods: &[Loaded<Pod>]) -> Plan {
    let mut plan = Plan::default();
    for pod in pods {
        let write = deletion::without_finalizer(&pod.key, &pod.object, creation::TRACKING);
        write.into_iter().for_each(|write| plan.write_apart(write, None));
    }
    plan
}

/// A finished Job holds nothing any more, and goes after its time to live.
fn after_the_end(job: &Loaded<Job>, spec: &JobSpec, dependents: &[Loaded<Pod>], now: &Time) -> Plan {
    let mut plan = Plan::default();
    for pod in dependents {
        let tracked = deletion::has_finalizer(&pod.object, creation::TRACKING);
        let write = if pods::is_finished(pod) || (tracked && pods::is_terminating(pod)) {
            deletion::without_finalizer(&pod.key, &pod.object, creation::TRACKING)
        } else {
            deletion::delete(&pod.key, &pod.object, Grace::AsSpecified, now)
        };
        write.into_iter().for_each(|write| plan.write_apart(write, None));
    }
    if let Some(ttl) = spec.ttl_seconds_after_finished {
        let status = job.status.as_ref();
        let end = condition(status, "Complete").or_else(|| condition(status, "Failed"));
        let since = end.and_then(|end| end.last_transition_time.clone());
        match since.and_then(|since| remaining(now, &since, seconds(ttl.into()))) {
            Some(wait) => plan.requeue(wait),
            None => {
                plan.write_each(deletion::delete(&job.key, &job.object, Grace::AsSpecified, now));
            }
        }
    }
    plan
}

#[cfg(test)]
mod tests;
