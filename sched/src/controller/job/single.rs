//! Jobs that show at most one pod.
//!
//! In Kubernetes, a Job of one task with `backoffLimit: 0` ends with its first pod, and clients such as Snakemake
//! rely on never listing two. Here a disrupted pod is replaced, so it is removed in the transaction that creates its
//! replacement, and the replacement waits until it has ended.

use super::super::deletion::{self, Grace};
use super::super::loaded::Loaded;
use super::super::{Note, pods};
use super::NAME;
use super::birth::TRACKING;
use super::failure::was_ended;
use super::tally::{Groups, was_stopped};
use crate::state::{Key, Write};
use k8s_openapi::api::batch::v1::JobSpec;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

pub(super) fn shows_one_pod(spec: &JobSpec) -> bool {
    spec.backoff_limit == Some(0)
        && spec.backoff_limit_per_index.is_none()
        && spec.pod_failure_policy.is_none()
        && spec.completions.unwrap_or(1) == 1
        && spec.parallelism.unwrap_or(1) <= 1
}

/// Removes the finished pods that did not count, in place of their `releases`. The Events keep the reasons.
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
        let removal = deletion::delete_without(&pod.key, &pod.object, TRACKING, Grace::AsSpecified, now);
        let Some(removal) = removal else { continue };
        releases.retain(|release| *release.key() != pod.key);
        releases.push(removal);
        notes.extend(disruption(pod).map(|why| {
            Note::normal(job, NAME, "DisruptedPodDeleted", format!("Deleted pod {}: {why}", pod.key.name))
        }));
    }
    notes
}

fn disruption(pod: &Loaded<Pod>) -> Option<&str> {
    let condition = pods::condition(pod, pods::DISRUPTION_TARGET)?;
    condition.message.as_deref().or(condition.reason.as_deref())
}
