//! The warnings of a write about pods: fields that are not honoured, and Pod Security.

use crate::access::privilege::template_of;
use crate::http::target::Target;
use crate::state::ApiState;
use gaggle_model::kinds::{Kind, Subresource};
use gaggle_model::value::text;
use gaggle_sched::admission::fields;
use gaggle_sched::admission::security::{self, LABEL, Policy};
use gaggle_sched::state::{Resource, Store};
use serde_json::Value;

/// Bounds the time that labelling a namespace takes.
const MAX_PODS_CHECKED: usize = 3000;

/// The warnings for an object that was written.
pub(crate) fn warnings(state: &ApiState, target: &Target, object: &Value) -> Vec<String> {
    match target.subresource {
        None if target.kind.is("", "Namespace") => state.view.read(|store| of_namespace(store, object)),
        None | Some(Subresource::EphemeralContainers) => {
            of_template(state, &target.kind, &target.namespace, object).unwrap_or_default()
        }
        Some(_) => Vec::new(),
    }
}

fn of_template(state: &ApiState, kind: &Kind, namespace: &str, object: &Value) -> Option<Vec<String>> {
    let pointer = template_of(kind)?;
    let pod = object.pointer(pointer)?;
    let prefix: String = pointer.split('/').skip(1).map(|step| format!("{step}.")).collect();
    let findings = fields::findings(pod).into_iter().map(|finding| {
        format!("{prefix}{finding}{}", if finding.blocks { ". The pod will not start" } else { "" })
    });
    Some(findings.chain(state.view.read(|store| security::warning(store, namespace, pod))).collect())
}

fn of_namespace(store: &Store, namespace: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    if namespace["metadata"]["labels"].get(format!("{LABEL}audit")).is_some() {
        warnings.push(format!("{LABEL}audit has no effect, because there is no audit log; use {LABEL}warn"));
    }
    let Some(policy) = Policy::enforced_by(namespace) else { return warnings };
    let (name, pods) = (text(namespace, "/metadata/name"), Resource::fixed("pods"));
    let unfinished = store.list(&pods, Some(name)).filter(|(_, pod)| !pod.is_finished());
    let mut violating = unfinished
        .take(MAX_PODS_CHECKED)
        .filter_map(|(key, pod)| Some((key, policy.violations(pod.value())?)));
    if let Some((first, violations)) = violating.next() {
        warnings.push(format!(
            "existing pods in namespace {name:?} violate the PodSecurity enforce level \"{policy}\" and keep running"
        ));
        warnings.push(match violating.count() {
            0 => format!("{}: {violations}", first.name),
            others => format!("{} (and {others} more): {violations}", first.name),
        });
    }
    warnings
}
