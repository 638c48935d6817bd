//! Containers: what all have in common, and what only some may have.

use super::super::volume::Volumes;
use super::super::{Problems, names};
use super::{env, handler, mounts, ports, resources, security};
use crate::value::{flag, int, is_set, items, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// Checks the containers of a specification at `at`, with the pod's volumes.
pub(super) fn all(at: &str, spec: &Value, volumes: &Volumes<'_>, problems: &mut Problems) {
    let grace = int(spec, "/terminationGracePeriodSeconds");
    let (mut seen, mut taken) = (BTreeSet::new(), BTreeSet::new());
    if items(spec, "/containers").is_empty() {
        problems.required(&format!("{at}.containers"), "");
    }
    for (i, one) in items(spec, "/containers").iter().enumerate() {
        let field = format!("{at}.containers[{i}]");
        common(&field, one, volumes, &mut seen, problems);
        handler::check(&field, one, grace, problems);
        ports::of_host(&field, one, &mut taken, problems);
        if flag(spec, "/hostNetwork") {
            ports::of_host_network(&field, one, at == "spec", problems);
        }
        if is_set(one, "/restartPolicy") {
            problems.forbidden(&format!("{field}.restartPolicy"), "may not be set for non-init containers");
        }
    }
    for (i, one) in items(spec, "/initContainers").iter().enumerate() {
        let field = format!("{at}.initContainers[{i}]");
        common(&field, one, volumes, &mut seen, problems);
        // They run one after the other.
        ports::of_host(&field, one, &mut BTreeSet::new(), problems);
        problems.optional_one_of(&field, one, "restartPolicy", &["Always"]);
        // Sidecars go on beside the others.
        match text(one, "/restartPolicy") {
            "Always" => handler::check(&field, one, grace, problems),
            _ => handler::forbid(&field, one, problems),
        }
    }
    let lasting = seen.clone();
    for (i, one) in items(spec, "/ephemeralContainers").iter().enumerate() {
        let field = format!("{at}.ephemeralContainers[{i}]");
        common(&field, one, volumes, &mut seen, problems);
        ephemeral(&field, one, &lasting, problems);
    }
}

/// What every container has; `seen` are the names of those before it.
fn common<'a>(
    field: &str,
    one: &'a Value,
    volumes: &Volumes<'_>,
    seen: &mut BTreeSet<&'a str>,
    problems: &mut Problems,
) {
    problems.mandatory(field, one, "name", names::label);
    problems.unique(&format!("{field}.name"), text(one, "/name"), seen);
    match text(one, "/image") {
        "" => problems.required(&format!("{field}.image"), ""),
        image if image.trim() != image => problems.invalid(
            &format!("{field}.image"),
            &image.into(),
            "must not have leading or trailing whitespace",
        ),
        _ => {}
    }
    let policy = text(one, "/imagePullPolicy");
    problems.one_of(&format!("{field}.imagePullPolicy"), policy, &["Always", "IfNotPresent", "Never"]);
    let message = text(one, "/terminationMessagePolicy");
    let policies = ["File", "FallbackToLogsOnError"];
    problems.one_of(&format!("{field}.terminationMessagePolicy"), message, &policies);
    ports::check(field, one, problems);
    env::check(field, one, problems);
    resources::check(&format!("{field}.resources"), one, problems);
    mounts::check(field, one, volumes, problems);
    security::of_container(field, one, problems);
}

/// What a container that is added to a running pod cannot have: the pod's place and its network were chosen
/// without it, and it is never started again.
const NOT_EPHEMERAL: &[&str] = &[
    "lifecycle",
    "livenessProbe",
    "ports",
    "readinessProbe",
    "resizePolicy",
    "resources",
    "restartPolicy",
    "startupProbe",
];

/// `lasting` are the names of the containers that the pod was made with.
fn ephemeral(field: &str, one: &Value, lasting: &BTreeSet<&str>, problems: &mut Problems) {
    const WHY: &str = "cannot be set for an Ephemeral Container";
    let target = text(one, "/targetContainerName");
    if !target.is_empty() && !lasting.contains(target) {
        problems.unknown(&format!("{field}.targetContainerName"), target);
    }
    for forbidden in NOT_EPHEMERAL {
        if one.get(*forbidden).is_some_and(|value| !is_empty(value)) {
            problems.forbidden(&format!("{field}.{forbidden}"), WHY);
        }
    }
    for (i, mount) in items(one, "/volumeMounts").iter().enumerate() {
        for part in ["subPath", "subPathExpr"] {
            if !text(mount, &format!("/{part}")).is_empty() {
                problems.forbidden(&format!("{field}.volumeMounts[{i}].{part}"), WHY);
            }
        }
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}
