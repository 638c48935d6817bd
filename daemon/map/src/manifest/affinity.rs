//! The nodes that a pod must or must not get.

use super::builds;
use crate::plan::Provider;
use crate::spec::Spec;
use gaggle_worker::NODE_LABEL;
use k8s_openapi::api::core::v1::{Affinity, NodeSelectorRequirement, NodeSelectorTerm};
use std::collections::BTreeMap;

/// The labels of `--on`, and that of the nodes that can provide the worker's program.
pub(super) fn selector(spec: &Spec, provider: Option<Provider>) -> BTreeMap<String, String> {
    let provides = (provider == Some(Provider::Node)).then(|| (NODE_LABEL.into(), "true".into()));
    spec.resources.labels.clone().into_iter().chain(provides).collect()
}

/// For the labels that `--on` excludes, and the architectures for which the client has the worker's program.
pub(super) fn of(spec: &Spec, provider: Option<Provider>) -> Option<Affinity> {
    let excluded =
        spec.resources.excluded.iter().map(|(name, value)| requirement(name, "NotIn", [value.as_str()]));
    let architectures = builds::available().map(|build| build.architecture);
    let built =
        (provider == Some(Provider::Client)).then(|| requirement("kubernetes.io/arch", "In", architectures));
    let mut affinity = None;
    for requirement in excluded.chain(built) {
        term(&mut affinity).match_expressions.get_or_insert_default().push(requirement);
    }
    affinity
}

/// `operator` is `In` or `NotIn`.
pub(super) fn require_name(affinity: &mut Option<Affinity>, operator: &str, node: &str) {
    term(affinity).match_fields.get_or_insert_default().push(requirement("metadata.name", operator, [node]));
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

fn requirement<'a>(
    key: &str,
    operator: &str,
    values: impl IntoIterator<Item = &'a str>,
) -> NodeSelectorRequirement {
    let values = Some(values.into_iter().map(Into::into).collect());
    NodeSelectorRequirement { key: key.into(), operator: operator.into(), values }
}
