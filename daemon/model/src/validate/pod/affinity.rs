//! Which nodes a pod wants, and beside which pods.

use super::super::{Problems, metadata, names};
use super::placement::selected;
use crate::value::{int, items, text};
use serde_json::Value;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub(super) fn check(field: &str, spec: &Value, problems: &mut Problems) {
    let Some(affinity) = spec.get("affinity") else { return };
    if let Some(nodes) = affinity.get("nodeAffinity").filter(|nodes| !nodes.is_null()) {
        of_nodes(&format!("{field}.nodeAffinity"), nodes, problems);
    }
    for kind in ["podAffinity", "podAntiAffinity"] {
        let field = format!("{field}.{kind}");
        for (i, wanted) in items(affinity, &format!("/{kind}/{REQUIRED}")).iter().enumerate() {
            term(&format!("{field}.{REQUIRED}[{i}]"), wanted, problems);
        }
        for (i, request) in items(affinity, &format!("/{kind}/{PREFERRED}")).iter().enumerate() {
            let field = format!("{field}.{PREFERRED}[{i}]");
            weight(&field, request, problems);
            term(&format!("{field}.podAffinityTerm"), &request["podAffinityTerm"], problems);
        }
    }
}

fn of_nodes(field: &str, affinity: &Value, problems: &mut Problems) {
    if let Some(required) = affinity.get(REQUIRED).filter(|required| !required.is_null()) {
        node_selector(&format!("{field}.{REQUIRED}"), required, problems);
    }
    for (i, request) in items(affinity, &format!("/{PREFERRED}")).iter().enumerate() {
        let field = format!("{field}.{PREFERRED}[{i}]");
        weight(&field, request, problems);
        node_term(&format!("{field}.preference"), &request["preference"], problems);
    }
}

/// Terms of which a node has to meet one.
pub(in crate::validate) fn node_selector(field: &str, selector: &Value, problems: &mut Problems) {
    let field = format!("{field}.nodeSelectorTerms");
    let terms = items(selector, "/nodeSelectorTerms");
    if terms.is_empty() {
        problems.required(&field, "must have at least one node selector term");
    }
    for (i, term) in terms.iter().enumerate() {
        node_term(&format!("{field}[{i}]"), term, problems);
    }
}

fn weight(field: &str, request: &Value, problems: &mut Problems) {
    let weight = int(request, "/weight").unwrap_or(0);
    if !(1..=100).contains(&weight) {
        problems.invalid(&format!("{field}.weight"), &weight.into(), "must be in the range 1-100");
    }
}

fn node_term(field: &str, term: &Value, problems: &mut Problems) {
    for (i, wanted) in items(term, "/matchExpressions").iter().enumerate() {
        let field = format!("{field}.matchExpressions[{i}]");
        let values = items(wanted, "/values");
        let at_values = format!("{field}.values");
        match text(wanted, "/operator") {
            "In" | "NotIn" if values.is_empty() => {
                problems.required(&at_values, "must be specified when `operator` is 'In' or 'NotIn'");
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                problems.forbidden(&at_values, why);
            }
            "Gt" | "Lt" if values.len() != 1 => {
                problems
                    .required(&at_values, "must be specified single value when `operator` is 'Lt' or 'Gt'");
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
            other => unknown_operator(&field, other, problems),
        }
        problems.form(&format!("{field}.key"), text(wanted, "/key"), names::qualified_name);
    }
    for (i, wanted) in items(term, "/matchFields").iter().enumerate() {
        let field = format!("{field}.matchFields[{i}]");
        match text(wanted, "/operator") {
            "In" | "NotIn" if items(wanted, "/values").len() != 1 => {
                let why = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
                problems.required(&format!("{field}.values"), why);
            }
            "In" | "NotIn" => {}
            other => unknown_operator(&field, other, problems),
        }
        let key = text(wanted, "/key");
        if key != "metadata.name" {
            problems.invalid(&format!("{field}.key"), &key.into(), "not a valid field selector key");
        }
    }
}

fn unknown_operator(field: &str, operator: &str, problems: &mut Problems) {
    problems.invalid(&format!("{field}.operator"), &operator.into(), "not a valid selector operator");
}

/// A term about other pods.
fn term(field: &str, term: &Value, problems: &mut Problems) {
    for selector in ["labelSelector", "namespaceSelector"] {
        if let Some(given) = term.get(selector).filter(|given| !given.is_null()) {
            metadata::label_selector(&format!("{field}.{selector}"), given, problems);
        }
    }
    for name in items(term, "/namespaces").iter().filter_map(Value::as_str) {
        problems.form(&format!("{field}.namespace"), name, names::label);
    }
    selected(field, term, "matchLabelKeys", problems);
    selected(field, term, "mismatchLabelKeys", problems);
    match text(term, "/topologyKey") {
        "" => problems.required(&format!("{field}.topologyKey"), "can not be empty"),
        key => problems.form(&format!("{field}.topologyKey"), key, names::qualified_name),
    }
}
