//! What a VerticalPodAutoscaler's schema cannot say, and what a resize may change of a pod.

use super::{Problems, quantity};
use crate::value::{items, text};
use gaggle_sched::controller::qos_class;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use serde_json::Value;
use std::collections::BTreeSet;

const RESIZABLE: [&str; 2] = ["cpu", "memory"];

pub(crate) fn autoscaler(object: &Value, problems: &mut Problems) {
    for field in ["kind", "name"] {
        if text(object, &format!("/spec/targetRef/{field}")).is_empty() {
            problems.required(&format!("spec.targetRef.{field}"), "name the workload whose pods are sized");
        }
    }
    let mut names = BTreeSet::new();
    for (index, policy) in items(object, "/spec/resourcePolicy/containerPolicies").iter().enumerate() {
        let at = format!("spec.resourcePolicy.containerPolicies[{index}]");
        match text(policy, "/containerName") {
            "" => problems.required(&format!("{at}.containerName"), "name a container, or \"*\" for all"),
            name if !names.insert(name) => problems.duplicate(&format!("{at}.containerName"), name),
            _ => {}
        }
        for resource in RESIZABLE {
            let [least, most] = ["minAllowed", "maxAllowed"].map(|bound| {
                let given = policy[bound].get(resource)?;
                let given = if given.is_number() { given.to_string().into() } else { given.clone() };
                quantity::check(problems, &format!("{at}.{bound}[{resource}]"), &given)
            });
            if most.is_some_and(|most| most == 0 || least > Some(most)) {
                let why = "must be above 0, and not less than minAllowed";
                problems.invalid(
                    &format!("{at}.maxAllowed[{resource}]"),
                    &policy["maxAllowed"][resource],
                    why,
                );
            }
        }
    }
}

/// Validates an in-place change of a pod's resources from `old` to `new`.
pub fn resize(new: &PodSpec, old: &PodSpec, problems: &mut Problems) {
    if qos_class(new) != qos_class(old) {
        problems.invalid(
            "spec",
            &qos_class(old).into(),
            "Pod QOS Class may not change as a result of resizing",
        );
    }
    let init = new.init_containers.iter().flatten().zip(old.init_containers.iter().flatten());
    let lists = [
        ("containers", new.containers.iter().zip(&old.containers).collect::<Vec<_>>()),
        ("initContainers", init.collect()),
    ];
    for (list, pairs) in lists {
        for (index, (container, before)) in pairs.into_iter().enumerate().filter(|(_, (new, old))| new != old)
        {
            let at = format!("spec.{list}[{index}]");
            if list == "initContainers" && container.restart_policy.as_deref() != Some("Always") {
                problems.forbidden(&at, "resources for non-sidecar init containers are immutable");
            }
            let restarts =
                container.resize_policy.iter().flatten().any(|it| it.restart_policy == "RestartContainer");
            if restarts && new.restart_policy.as_deref() == Some("Never") {
                problems.forbidden(
                    &format!("{at}.resizePolicy"),
                    "must be 'NotRequired' when `restartPolicy` is 'Never'",
                );
            }
            resized_container(&format!("{at}.resources"), container, before, problems);
        }
    }
}

fn resized_container(at: &str, new: &Container, old: &Container, problems: &mut Problems) {
    let [new, old] = [new, old].map(|container| container.resources.clone().unwrap_or_default());
    for (field, new, old) in [("requests", new.requests, old.requests), ("limits", new.limits, old.limits)] {
        let (mut new, mut old) = (new.unwrap_or_default(), old.unwrap_or_default());
        for resource in RESIZABLE {
            if let (None, Some(_)) = (new.remove(resource), old.remove(resource)) {
                problems.forbidden(&format!("{at}.{field}"), &format!("resource {field} cannot be removed"));
            }
        }
        if new != old {
            problems.forbidden(&format!("{at}.{field}"), "only cpu and memory resources are mutable");
        }
    }
}
