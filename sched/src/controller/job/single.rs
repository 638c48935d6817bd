//! Jobs that show at most one pod.
//!
//! In Kubernetes, a Job of one task with `backoffLimit: 0` ends with its first pod, and clients such as Snakemake
//! rely on never listing two. Here a disrupted pod is replaced, so it leaves the Job in the transaction that creates
//! its replacement, and the replacement waits until it has ended. The pod itself stays, for its log.

use super::super::deletion::{self, Grace};
use super::super::loaded::{Loaded, set, set_list};
use super::super::{Note, owners, pods};
use super::NAME;
use super::creation::{JOB_NAME, TRACKING};
use super::failure::was_ended;
use super::tally::{Groups, was_stopped};
use crate::state::{Key, Object, Store, Write};
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::sync::Arc;

/// The label of a disrupted pod that has left its Job. Its value is the Job's name.
const DISRUPTED_JOB: &str = "gaggle.dev/disrupted-job";

pub(super) fn shows_one_pod(spec: &JobSpec) -> bool {
    spec.backoff_limit == Some(0)
        && spec.backoff_limit_per_index.is_none()
        && spec.pod_failure_policy.is_none()
        && spec.completions.unwrap_or(1) == 1
        && spec.parallelism.unwrap_or(1) <= 1
}

/// Whether a disruption has ended the pod, or one of its containers. The phase follows once the pod's files are saved.
fn shows_disrupted_exit(pod: &Pod) -> bool {
    let containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let mut exits = containers.filter_map(|container| container.state.as_ref()?.terminated.as_ref());
    match pods::phase(pod) {
        "Failed" => was_ended(pod),
        "Succeeded" => was_stopped(pod, false),
        _ => was_ended(pod) && exits.any(|exit| exit.exit_code != 0 || pods::is_lost(pod)),
    }
}

/// Removes the labels with the Job's name from a pod that will leave its Job, if `status` shows its exit.
///
/// The pod's agent commits this together with the status. The Job's controller acts later, and a client that listed the Job's
/// pods in between would take the exit code for the task's own.
pub fn unlist_disrupted(store: &Store, key: &Key, pod: &Arc<Object>, status: &PodStatus) -> Option<Write> {
    let pod = Loaded::<Pod>::from_object(key.clone(), pod)?;
    let reported = Pod { metadata: pod.metadata.clone(), spec: None, status: Some(status.clone()) };
    let is_uncounted = deletion::finalizers(&pod.object).any(|name| name == TRACKING);
    if !is_uncounted || !shows_disrupted_exit(&reported) {
        return None;
    }
    let job = Loaded::<Job>::get(store, &owners::controller_key::<Job>(key, &pod.object)?)?;
    // A selector of the user's own may depend on those labels.
    job.spec.as_ref().filter(|spec| shows_one_pod(spec) && spec.manual_selector != Some(true))?;
    let mut labels = pod.metadata.labels.clone()?;
    let removed = JOB_NAME.iter().filter_map(|name| labels.remove(*name)).count();
    (removed > 0).then(|| pod.edit(|value| set(value, &["metadata", "labels"], json!(labels))))
}

/// Takes the finished pods that did not count out of the Job, in place of their `releases`. The Events keep the reasons.
pub(super) fn remove_disrupted(
    job: &Key,
    groups: &Groups,
    releases: &mut Vec<Write>,
    now: &Time,
) -> Vec<Note> {
    let failed = groups.failed.iter().filter(|pod| was_ended(pod));
    let stopped = groups.succeeded.iter().filter(|pod| was_stopped(pod, false));
    let mut notes = Vec::new();
    for pod in failed.chain(stopped) {
        let name = &pod.key.name;
        let (removal, what) = if pods::is_terminating(pod) {
            let removal = deletion::delete_without(&pod.key, &pod.object, TRACKING, Grace::AsSpecified, now);
            (removal, format!("Deleted pod {name}"))
        } else {
            (Some(detach(job, pod)), format!("Removed pod {name} from the Job, and kept it for its log"))
        };
        let Some(removal) = removal else { continue };
        releases.retain(|release| *release.key() != pod.key);
        releases.push(removal);
        notes.extend(
            disruption(pod)
                .map(|why| Note::normal(job, NAME, "DisruptedPodDeleted", format!("{what}: {why}"))),
        );
    }
    notes
}

/// Replaces the labels, by which clients list the Job's pods. The Job stays an owner, though not the controller: so
/// the pod is deleted with it, and no Job counts or adopts the pod.
fn detach(job: &Key, pod: &Loaded<Pod>) -> Write {
    let finalizers: Vec<&str> = deletion::finalizers(&pod.object).filter(|name| *name != TRACKING).collect();
    let mut owners = pod.metadata.owner_references.clone().unwrap_or_default();
    owners.iter_mut().for_each(|owner| owner.controller = None);
    pod.edit(|value| {
        set(value, &["metadata", "labels"], json!({DISRUPTED_JOB: job.name}));
        set_list(value, &["metadata", "finalizers"], &finalizers);
        set_list(value, &["metadata", "ownerReferences"], &owners);
    })
}

fn disruption(pod: &Loaded<Pod>) -> Option<&str> {
    let condition = pods::condition(pod, pods::DISRUPTION_TARGET)?;
    condition.message.as_deref().or(condition.reason.as_deref())
}
