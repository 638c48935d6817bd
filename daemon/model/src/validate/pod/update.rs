//! What may change of a pod that is there.

use super::super::Problems;
use crate::value::{int, items, items_mut, pairs, remove, set, text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const NODE_TERMS: &str =
    "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";

/// A pod runs what it was made with: only images, deadlines and added tolerations may change, and where it
/// may go as long as nobody may place it.
pub(crate) fn update(new: &Value, old: &Value, problems: &mut Problems) {
    for list in ["containers", "initContainers"] {
        let count = |pod: &Value| items(pod, &format!("/spec/{list}")).len();
        if count(new) != count(old) {
            let why = "pod updates may not add or remove containers";
            return problems.forbidden(&format!("spec.{list}"), why);
        }
    }
    deadline(new, old, problems);
    tolerations(new, old, problems);
    let gates: BTreeSet<&str> =
        items(old, "/spec/schedulingGates").iter().map(|gate| text(gate, "/name")).collect();
    for (i, gate) in items(new, "/spec/schedulingGates").iter().enumerate() {
        let name = text(gate, "/name");
        if !gates.contains(name) {
            let why = format!("only deletion is allowed, but found new scheduling gate '{name}'");
            problems.forbidden(&format!("spec.schedulingGates[{i}].name"), &why);
        }
    }
    let is_gated = !gates.is_empty();
    if is_gated {
        narrowed(new, old, problems);
    }
    if fixed(new, old, is_gated) != fixed(old, old, is_gated) {
        problems.forbidden(
            "spec",
            "pod updates may not change fields other than `spec.containers[*].image`,\
             `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to \
             existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was \
             previously negative)",
        );
    }
}

/// A specification without what may change.
fn fixed(pod: &Value, old: &Value, is_gated: bool) -> Value {
    let mut spec = pod.get("spec").cloned().unwrap_or_default();
    drop_off(&mut spec, &["hostIPC", "hostNetwork", "hostPID"]);
    for list in ["containers", "initContainers"] {
        for container in items_mut(&mut spec, list) {
            remove(container, "image");
            // Follows the image's tag where it was not given.
            remove(container, "imagePullPolicy");
            drop_off(container, &["stdin", "stdinOnce", "tty"]);
            items_mut(container, "volumeMounts").iter_mut().for_each(|mount| drop_off(mount, &["readOnly"]));
        }
    }
    for field in ["activeDeadlineSeconds", "tolerations", "schedulingGates"] {
        remove(&mut spec, field);
    }
    let grace = |pod: &Value| int(pod, "/spec/terminationGracePeriodSeconds");
    if grace(old).is_some_and(|grace| grace < 0) && grace(pod) == Some(1) {
        set(&mut spec, "terminationGracePeriodSeconds", grace(old));
    }
    if is_gated {
        remove(&mut spec, "nodeSelector");
        let affinity = spec.get_mut("affinity").and_then(Value::as_object_mut);
        let is_empty = affinity.is_some_and(|affinity| {
            affinity.remove("nodeAffinity");
            affinity.values().all(Value::is_null)
        });
        if is_empty {
            remove(&mut spec, "affinity");
        }
    }
    spec
}

/// Removes switches that are off: Go's clients leave them out, however the pod was written first.
fn drop_off(parent: &mut Value, switches: &[&str]) {
    for name in switches {
        if parent.get(*name) == Some(&Value::Bool(false)) {
            remove(parent, name);
        }
    }
}

/// A deadline comes nearer, and does not go.
fn deadline(new: &Value, old: &Value, problems: &mut Problems) {
    let field = "spec.activeDeadlineSeconds";
    match (int(new, "/spec/activeDeadlineSeconds"), int(old, "/spec/activeDeadlineSeconds")) {
        (None, Some(_)) => {
            problems.invalid(field, &Value::Null, "must not update from a positive integer to nil value");
        }
        (Some(new), Some(old)) if new > old => {
            problems.invalid(field, &new.into(), "must be less than or equal to previous value");
        }
        _ => {}
    }
}

/// Tolerations are added; of those that are there only the time may change.
fn tolerations(new: &Value, old: &Value, problems: &mut Problems) {
    fn timeless(pod: &Value) -> BTreeSet<[&str; 4]> {
        let parts = ["/key", "/operator", "/value", "/effect"];
        items(pod, "/spec/tolerations")
            .iter()
            .map(|toleration| parts.map(|part| text(toleration, part)))
            .collect()
    }
    if !timeless(old).is_subset(&timeless(new)) {
        let why = "existing toleration can not be modified except its tolerationSeconds";
        problems.forbidden("spec.tolerations", why);
    }
}

/// Whether a gated pod may still go only where it might have gone before.
fn narrowed(new: &Value, old: &Value, problems: &mut Problems) {
    let selector = new.pointer("/spec/nodeSelector").unwrap_or(&Value::Null);
    if pairs(old, "/spec/nodeSelector")
        .any(|(name, value)| selector.get(name).and_then(Value::as_str) != Some(value))
    {
        let why = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        problems.invalid("spec.nodeSelector", selector, why);
    }
    let (terms, before) = (items(new, NODE_TERMS), items(old, NODE_TERMS));
    let field = NODE_TERMS[1..].replace('/', ".");
    if !before.is_empty() && terms.len() != before.len() {
        let why = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        return problems.invalid(&field, &terms.into(), why);
    }
    for (i, (term, before)) in terms.iter().zip(before).enumerate() {
        // An empty term fits no node, and anything more would fit some.
        let [was_empty, is_empty] = [before, term].map(|term| {
            ["/matchExpressions", "/matchFields"].iter().all(|list| items(term, list).is_empty())
        });
        let grown = |list: &str| items(term, list).starts_with(items(before, list));
        if (was_empty && !is_empty) || !grown("/matchExpressions") || !grown("/matchFields") {
            let why = "only additions are allowed (no mutations or deletions)";
            problems.invalid(&format!("{field}[{i}]"), term, why);
        }
    }
}

/// An ephemeral container stays as it was made, for as long as its pod.
pub fn ephemeral_update(new: &Value, old: &Value, problems: &mut Problems) {
    const FIELD: &str = "spec.ephemeralContainers";
    let containers = items(new, "/spec/ephemeralContainers").iter();
    let now: BTreeMap<&str, &Value> = containers.map(|one| (text(one, "/name"), one)).collect();
    for before in items(old, "/spec/ephemeralContainers") {
        let name = text(before, "/name");
        let what = match now.get(name) {
            None => "removed",
            Some(now) if *now != before => "changed",
            Some(_) => continue,
        };
        problems.forbidden(FIELD, &format!("existing ephemeral containers {name:?} may not be {what}\n"));
    }
}
