//! What containers request and may use.

use super::super::{Problems, names, quantity};
use serde_json::Value;

/// Resources that every cluster knows, and containers can have.
const STANDARD: [&str; 3] = ["cpu", "ephemeral-storage", "memory"];
const HUGE_PAGES: &str = "hugepages-";

/// Checks the resources of a container, which stand at `field`.
pub(super) fn check(field: &str, container: &Value, problems: &mut Problems) {
    let amounts = |of: &str| container.pointer(&format!("/resources/{of}")).and_then(Value::as_object);
    let (at_limits, at_requests) = (format!("{field}.limits"), format!("{field}.requests"));
    for (resource, limit) in amounts("limits").into_iter().flatten() {
        amount(&format!("{at_limits}[{resource}]"), resource, limit, problems);
    }
    for (resource, request) in amounts("requests").into_iter().flatten() {
        let field = format!("{at_requests}[{resource}]");
        let Some(wanted) = amount(&field, resource, request, problems) else { continue };
        let limit = amounts("limits").and_then(|limits| limits.get(resource)?.as_str());
        let limit = limit.and_then(|text| Some((text, quantity::milli(text)?)));
        match limit {
            Some((limit, most)) if is_given_whole(resource) && wanted != most => {
                let why = format!("must be equal to {resource} limit of {limit}");
                problems.invalid(&at_requests, request, &why);
            }
            Some((limit, most)) if wanted > most => {
                let why = format!("must be less than or equal to {resource} limit of {limit}");
                problems.invalid(&at_requests, request, &why);
            }
            None if is_given_whole(resource) => {
                problems.required(&at_limits, "Limit must be set for non overcommitable resources");
            }
            _ => {}
        }
    }
}

/// Whether nobody can use more of it than was requested.
fn is_given_whole(resource: &str) -> bool {
    is_extended(resource) || resource.starts_with(HUGE_PAGES)
}

/// Whether it is a resource that somebody's nodes have beyond those of Kubernetes.
fn is_extended(resource: &str) -> bool {
    resource.contains('/') && !resource.contains("kubernetes.io/")
}

/// An amount of a resource that containers can have.
fn amount(field: &str, resource: &str, given: &Value, problems: &mut Problems) -> Option<i128> {
    resource_name(field, resource, problems);
    let amount = quantity::check(problems, field, given)?;
    if is_extended(resource) && amount % 1000 != 0 {
        problems.invalid(field, given, "must be an integer");
    }
    Some(amount)
}

/// Checks that containers can have a resource of this name.
pub(in crate::validate) fn resource_name(field: &str, resource: &str, problems: &mut Problems) {
    let shown = Value::from(resource);
    if let Err(why) = names::qualified_name(resource) {
        problems.invalid(field, &shown, &why);
    } else if !resource.contains('/') && !STANDARD.contains(&resource) && !resource.starts_with(HUGE_PAGES) {
        problems.invalid(field, &shown, "must be a standard resource type or fully qualified");
        problems.invalid(field, &shown, "must be a standard resource for containers");
    } else if is_extended(resource) && resource.starts_with("requests.") {
        problems.invalid(field, &shown, "doesn't follow extended resource name standard");
    }
}
