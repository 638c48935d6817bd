//! What the status of Jobs and pods says. Pure.

use crate::manifest::job::CONTAINER;
use crate::plan::Lifecycle;
use gaggle_sched::controller::DISRUPTION_TARGET;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use std::collections::HashSet;

/// How far a helper pod has come.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Start {
    Waiting,
    /// With its image's id.
    Running(String),
    MaybeRoot,
    /// The registry lacks the image, or denies it.
    NoImage(String),
    /// The kubelet tries again, and may succeed.
    PullFailed(String),
    Failed(String),
}

/// A webhook may have added others.
fn task_container(pod: &Pod) -> Option<&ContainerStatus> {
    pod.status.as_ref()?.container_statuses.iter().flatten().find(|container| container.name == CONTAINER)
}

pub(crate) fn start(pod: &Pod) -> Start {
    if let Some(why) = failure(pod) {
        return Start::Failed(why);
    }
    let Some(container) = task_container(pod).filter(|_| pod.metadata.deletion_timestamp.is_none()) else {
        return Start::Waiting;
    };
    let state = container.state.clone().unwrap_or_default();
    // A pod on a silent node keeps its container's state, but is not ready.
    if state.running.is_some() && has_condition(pod, "Ready") {
        return Start::Running(container.image_id.clone());
    }
    let waiting = state.waiting.unwrap_or_default();
    let message = waiting.message.unwrap_or_default();
    match waiting.reason.as_deref().unwrap_or_default() {
        "CreateContainerConfigError" if message.contains("runAsNonRoot") => Start::MaybeRoot,
        "InvalidImageName" => Start::NoImage(message),
        "ErrImagePull" | "ImagePullBackOff" if is_final(&message) => Start::NoImage(message),
        "ErrImagePull" | "ImagePullBackOff" => Start::PullFailed(message),
        _ => Start::Waiting,
    }
}

/// In the words of containerd and CRI-O.
fn is_final(pull_error: &str) -> bool {
    const SIGNS: [&str; 14] = [
        ": not found",
        ": no such host",
        "manifest unknown",
        "name unknown",
        "access denied",
        "is denied",
        "denied: ",
        "unauthorized",
        "authorization failed",
        "403 forbidden",
        "no match for platform",
        "no image found in",
        "x509: ",
        "response to https client",
    ];
    let error = pull_error.to_lowercase();
    SIGNS.iter().any(|sign| error.contains(sign))
}

pub(crate) fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

pub(crate) fn has_ended(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// The phase follows only after a moment, and not at all while a sidecar runs.
pub(crate) fn has_exited(pod: &Pod) -> bool {
    let state = task_container(pod).and_then(|container| container.state.as_ref());
    has_ended(pod) || state.is_some_and(|state| state.terminated.is_some())
}

/// The names of the containers that a webhook has added, and that do not end with the task.
pub(crate) fn sidecars(pod: &Pod) -> Vec<&str> {
    let names = pod.spec.iter().flat_map(|spec| &spec.containers).map(|container| container.name.as_str());
    names.filter(|name| *name != CONTAINER).collect()
}

/// The pod as it would be without its [sidecars]: it has ended once its task has, and in the same way.
pub(crate) fn without_sidecars(mut pod: Pod) -> Pod {
    let has_sidecars = !sidecars(&pod).is_empty();
    let Some(status) = pod.status.as_mut().filter(|_| has_sidecars) else { return pod };
    let containers = status.container_statuses.get_or_insert_default();
    containers.retain(|container| container.name == CONTAINER);
    if let Some(end) = containers.first().and_then(|task| task.state.as_ref()?.terminated.as_ref()) {
        status.phase = Some(if end.exit_code == 0 { "Succeeded" } else { "Failed" }.into());
        // The client ends the sidecars by a deadline.
        status.reason.take_if(|reason| reason == "DeadlineExceeded");
    }
    pod
}

/// Why a pod has failed. `None` if it has not, or was only lost: deleted, disrupted, or turned away by its node.
pub(crate) fn failure(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref().filter(|status| status.phase.as_deref() == Some("Failed"))?;
    if pod.metadata.deletion_timestamp.is_some() || has_condition(pod, DISRUPTION_TARGET) {
        return None;
    }
    // Without the condition, the pod has exceeded a limit of its own.
    if status.reason.as_deref() == Some("Evicted") {
        return status.message.clone();
    }
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let mut ends = containers.filter_map(|container| container.state.as_ref()?.terminated.as_ref());
    let end =
        ends.find(|end| end.exit_code != 0 && end.reason.as_deref() != Some("ContainerStatusUnknown"))?;
    let message = end.message.as_deref().map(str::trim).filter(|message| !message.is_empty());
    Some(format!("{} (exit code {})", message.or(end.reason.as_deref()).unwrap_or("Error"), end.exit_code))
}

/// The node that a pod is bound to.
pub(crate) fn node(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

fn has_condition(pod: &Pod, name: &str) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == name && condition.status == "True")
}

/// The reference by digest in a container's image id, and that digest.
pub(crate) fn pinned(image_id: &str) -> Option<(&str, &str)> {
    let reference = image_id.rsplit("://").next()?;
    Some((reference, reference.rsplit_once('@')?.1))
}

pub(crate) fn lifecycle(job: &Job) -> Lifecycle {
    let mut conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    if conditions.any(|it| matches!(it.type_.as_str(), "Complete" | "Failed") && it.status == "True") {
        Lifecycle::Finished
    } else if is_stopped(job) {
        Lifecycle::Stopping
    } else {
        Lifecycle::Running
    }
}

/// Only stopping gives a Job of tasks a deadline.
pub(crate) fn is_stopped(job: &Job) -> bool {
    job.spec.as_ref().is_some_and(|spec| spec.active_deadline_seconds.is_some())
}

pub(crate) fn completed_indexes(job: &Job) -> HashSet<usize> {
    let list = job.status.as_ref().and_then(|status| status.completed_indexes.as_deref()).unwrap_or_default();
    let ranges = list.split(',').filter_map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse().ok()?..=last.parse().ok()?)
    });
    ranges.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_lost_pod_has_not_failed() {
        let failed = |change: Value| {
            let mut pod = json!({"metadata": {}, "status": {"phase": "Failed", "containerStatuses": [
                {"state": {"terminated": {"exitCode": 143, "reason": "Error"}}},
            ]}});
            json_patch::merge(&mut pod, &change);
            failure(&serde_json::from_value(pod).unwrap())
        };
        assert_eq!(failed(json!({})).as_deref(), Some("Error (exit code 143)"));
        assert_eq!(
            failed(json!({"status": {"reason": "Evicted", "message": "disk"}})).as_deref(),
            Some("disk")
        );
        for loss in [
            json!({"metadata": {"deletionTimestamp": "2025-01-01T00:00:00Z"}}),
            json!({"status": {"reason": "Evicted", "message": "disk", "conditions": [{"type": DISRUPTION_TARGET, "status": "True"}]}}),
            json!({"status": {"reason": "OutOfcpu", "containerStatuses": null}}),
        ] {
            assert_eq!(failed(loss.clone()), None, "{loss}");
        }
    }

    #[test]
    fn the_image_of_a_sidecar_is_not_taken_for_the_tasks() {
        let running = |name: &str| json!({"name": name, "imageID": name, "state": {"running": {}}});
        let pod = json!({"metadata": {}, "status": {
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [running("istio-proxy"), running(CONTAINER)],
        }});
        assert_eq!(start(&serde_json::from_value(pod).unwrap()), Start::Running(CONTAINER.into()));
    }

    #[test]
    fn a_pod_with_a_sidecar_ends_with_its_task() {
        let pod = |task: Value, reason: Option<&str>| {
            let statuses = json!([{"name": "a-proxy", "state": {"terminated": {"exitCode": 143}}}, {"name": CONTAINER, "state": task}]);
            let status = json!({"phase": if reason.is_some() { "Failed" } else { "Running" }, "reason": reason, "containerStatuses": statuses});
            let spec = json!({"containers": [{"name": CONTAINER}, {"name": "a-proxy"}]});
            without_sidecars(serde_json::from_value(json!({"spec": spec, "status": status})).unwrap())
        };
        assert_eq!(phase(&pod(json!({"running": {}}), None)), "Running");
        for reason in [None, Some("DeadlineExceeded")] {
            assert_eq!(phase(&pod(json!({"terminated": {"exitCode": 0}}), reason)), "Succeeded");
            let failed = pod(json!({"terminated": {"exitCode": 3}}), reason);
            assert_eq!(failure(&failed).as_deref(), Some("Error (exit code 3)"));
        }
    }

    #[test]
    fn only_an_absent_or_denied_image_ends_the_wait() {
        for (error, expected) in [
            (
                r#"failed to resolve reference "docker.io/library/a:1": docker.io/library/a:1: not found"#,
                true,
            ),
            ("pull access denied, repository does not exist or may require authorization", true),
            ("failed to fetch anonymous token: unexpected status: 401 Unauthorized", true),
            ("reading manifest 1 in quay.io/a/b: manifest unknown", true),
            ("failed to do request: dial tcp: lookup regsitry.invalid: no such host", true),
            ("pull QPS exceeded", false),
            ("failed to do request: dial tcp 10.0.0.1:5000: connect: connection refused", false),
            ("429 Too Many Requests - Server message: toomanyrequests", false),
            (r#"Back-off pulling image "a:1""#, false),
        ] {
            assert_eq!(is_final(error), expected, "{error}");
        }
    }

    #[test]
    fn completed_indexes_are_ranges() {
        let indexes = |list: &str| {
            completed_indexes(&serde_json::from_value(json!({"status": {"completedIndexes": list}})).unwrap())
        };
        assert_eq!(indexes("0,2-4,10"), HashSet::from([0, 2, 3, 4, 10]));
        assert!(indexes("").is_empty());
    }

    #[test]
    fn only_a_registry_digest_pins_an_image() {
        assert_eq!(pinned("docker-pullable://a/b@sha256:1"), Some(("a/b@sha256:1", "sha256:1")));
        assert_eq!(pinned("sha256:1"), None);
    }
}
