//! The nodes that a pod must or must not get.

use crate::spec::Spec;
use k8s_openapi::api::core::v1::{Affinity, NodeSelectorRequirement, NodeSelectorTerm};

/// For the labels that `--on` excludes.
pub(super) fn of(spec: &Spec) -> Option<Affinity> {
    let mut affinity = None;
    for (name, value) in &spec.resources.excluded {
        term(&mut affinity).match_expressions.get_or_insert_default().push(requirement(name, "NotIn", value));
    }
    affinity
}

/// `operator` is `In` or `NotIn`.
pub(super) fn require_name(affinity: &mut Option<Affinity>, operator: &str, node: &str) {
    term(affinity).match_fields.get_or_insert_default().push(requirement("metadata.name", operator, node));
}

/// There is only one, since terms are alternatives.
fn term(affinity: &mut Option<Affinity>) -> &mut NodeSelectorTerm {
    let nodes = affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    let terms = &mut nodes
        .required_during_scheduling_ignored_during_execution
        .get_or_insert_default()
        .node_selector_terms;
    terms.resize_with(1, Default::default);
    &mut terms[0]
}

fn requirement(key: &str, operator: &str, value: &str) -> NodeSelectorRequirement {
    NodeSelectorRequirement { key: key.into(), operator: operator.into(), values: Some(vec![value.into()]) }
}
