//! Pods, and the pod templates of workloads.

mod affinity;
mod container;
mod dns;
mod env;
mod handler;
mod mounts;
mod placement;
mod ports;
mod resources;
mod security;
mod update;

pub(super) use affinity::node_selector;
pub(super) use ports::port_number;
pub(super) use resources::resource_name;
pub use update::ephemeral_update;
pub(crate) use update::update;

use super::{Problems, metadata, names, volume};
use crate::value::{flag, int, is_set, items, text};
use serde_json::Value;

/// Validates a Pod's spec.
pub fn pod(object: &Value, problems: &mut Problems) {
    spec("spec", &object["spec"], problems);
    let policy = text(object, "/spec/restartPolicy");
    problems.one_of("spec.restartPolicy", policy, &["Always", "OnFailure", "Never"]);
}

/// What a new pod cannot have yet.
pub fn create(object: &Value, problems: &mut Problems) {
    if !items(object, "/spec/ephemeralContainers").is_empty() {
        problems.forbidden("spec.ephemeralContainers", "cannot be set on create");
    }
    if !text(object, "/spec/nodeName").is_empty() && !items(object, "/spec/schedulingGates").is_empty() {
        problems.forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared");
    }
}

/// A specification at `at`; the restart policy is the workload's concern.
pub(super) fn spec(at: &str, spec: &Value, problems: &mut Problems) {
    let volumes = volume::check(&format!("{at}.volumes"), spec, problems);
    container::all(at, spec, &volumes, problems);
    if at != "spec" && !items(spec, "/ephemeralContainers").is_empty() {
        let why = "ephemeral containers not allowed in pod template";
        problems.forbidden(&format!("{at}.ephemeralContainers"), why);
    }
    placement::check(at, spec, problems);
    affinity::check(&format!("{at}.affinity"), spec, problems);
    security::of_pod(at, spec, problems);
    dns::check(at, spec, problems);
    let grace = spec.get("terminationGracePeriodSeconds");
    problems.not_negative(&format!("{at}.terminationGracePeriodSeconds"), grace);
    let bounds = 1..=i64::from(i32::MAX);
    if let Some(deadline) = int(spec, "/activeDeadlineSeconds").filter(|seconds| !bounds.contains(seconds)) {
        let why = "must be between 1 and 2147483647, inclusive";
        problems.invalid(&format!("{at}.activeDeadlineSeconds"), &deadline.into(), why);
    }
    metadata::labels(&format!("{at}.nodeSelector"), spec, "/nodeSelector", problems);
    for reference in ["nodeName", "serviceAccountName", "priorityClassName", "runtimeClassName"] {
        let name = text(spec, &format!("/{reference}"));
        metadata::reference(&format!("{at}.{reference}"), name, problems);
    }
    for host in ["hostname", "subdomain"] {
        let name = text(spec, &format!("/{host}"));
        if !name.is_empty() {
            problems.form(&format!("{at}.{host}"), name, names::label);
        }
    }
    problems.optional_one_of(at, spec, "preemptionPolicy", &["PreemptLowerPriority", "Never"]);
    if is_set(spec, "/os") {
        problems.one_of(&format!("{at}.os"), text(spec, "/os/name"), &["linux", "windows"]);
    }
    for (i, gate) in items(spec, "/readinessGates").iter().enumerate() {
        let field = format!("{at}.readinessGates[{i}].conditionType");
        problems.form(&field, text(gate, "/conditionType"), names::qualified_name);
    }
    if spec.get("hostUsers") == Some(&Value::Bool(false)) {
        for shared in
            ["hostNetwork", "hostPID", "hostIPC"].into_iter().filter(|name| flag(spec, &format!("/{name}")))
        {
            problems.forbidden(&format!("{at}.{shared}"), "when `pod.Spec.HostUsers` is false");
        }
    }
}

#[cfg(test)]
mod tests;
