//! Where a pod may go: taints that it tolerates, how it is spread, and what it waits for before anybody
//! looks.

use super::super::{Problems, metadata, names};
use crate::value::{int, is_set, items, text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(at: &str, spec: &Value, problems: &mut Problems) {
    for (i, toleration) in items(spec, "/tolerations").iter().enumerate() {
        tolerates(&format!("{at}.tolerations[{i}]"), toleration, problems);
    }
    let constraints = items(spec, "/topologySpreadConstraints");
    let kind = |constraint| (text(constraint, "/topologyKey"), text(constraint, "/whenUnsatisfiable"));
    // Blamed is each that another one of its kind follows.
    let last: BTreeMap<_, _> =
        constraints.iter().enumerate().map(|(i, constraint)| (kind(constraint), i)).collect();
    for (i, constraint) in constraints.iter().enumerate() {
        let field = format!("{at}.topologySpreadConstraints[{i}]");
        spread(&field, constraint, problems);
        let (key, action) = kind(constraint);
        if last.get(&(key, action)).is_some_and(|last| *last > i) {
            let field = format!("{field}.{{topologyKey, whenUnsatisfiable}}");
            problems.duplicate(&field, &format!("{{{key}, {action}}}"));
        }
    }
    let mut seen = BTreeSet::new();
    for (i, gate) in items(spec, "/schedulingGates").iter().enumerate() {
        let (field, name) = (format!("{at}.schedulingGates[{i}]"), text(gate, "/name"));
        problems.form(&field, name, names::qualified_name);
        if !seen.insert(name) {
            problems.duplicate(&field, name);
        }
    }
}

fn tolerates(field: &str, toleration: &Value, problems: &mut Problems) {
    let [key, operator, value, effect] =
        ["/key", "/operator", "/value", "/effect"].map(|part| text(toleration, part));
    if !key.is_empty() {
        problems.form(&format!("{field}.key"), key, names::qualified_name);
    } else if operator != "Exists" {
        let why =
            "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
        problems.invalid(&format!("{field}.operator"), &operator.into(), why);
    }
    if is_set(toleration, "/tolerationSeconds") && effect != "NoExecute" {
        let why = "effect must be 'NoExecute' when `tolerationSeconds` is set";
        problems.invalid(&format!("{field}.effect"), &effect.into(), why);
    }
    let at_operator = format!("{field}.operator");
    match operator {
        "" | "Equal" => problems.form(&at_operator, value, names::label_value),
        "Exists" if value.is_empty() => {}
        "Exists" => {
            problems.invalid(&at_operator, &value.into(), "value must be empty when `operator` is 'Exists'");
        }
        other => problems.unsupported(&at_operator, other, &["Equal", "Exists"]),
    }
    if !effect.is_empty() {
        let effects = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
        problems.one_of(&format!("{field}.effect"), effect, &effects);
    }
}

fn spread(field: &str, constraint: &Value, problems: &mut Problems) {
    const POSITIVE: &str = "must be greater than zero";
    let skew = int(constraint, "/maxSkew").unwrap_or(0);
    if skew <= 0 {
        problems.invalid(&format!("{field}.maxSkew"), &skew.into(), POSITIVE);
    }
    if text(constraint, "/topologyKey").is_empty() {
        problems.required(&format!("{field}.topologyKey"), "can not be empty");
    }
    let action = text(constraint, "/whenUnsatisfiable");
    problems.one_of(&format!("{field}.whenUnsatisfiable"), action, &["DoNotSchedule", "ScheduleAnyway"]);
    if let Some(domains) = int(constraint, "/minDomains") {
        let field = format!("{field}.minDomains");
        if domains <= 0 {
            problems.invalid(&field, &domains.into(), POSITIVE);
        }
        if action != "DoNotSchedule" {
            let why = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
            problems.invalid(&field, &domains.into(), &why);
        }
    }
    for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
        problems.optional_one_of(field, constraint, policy, &["Honor", "Ignore"]);
    }
    selected(field, constraint, "matchLabelKeys", problems);
    if let Some(selector) = constraint.get("labelSelector").filter(|selector| !selector.is_null()) {
        metadata::label_selector(&format!("{field}.labelSelector"), selector, problems);
    }
}

/// Keys by whose values a selector is narrowed: without one there is nothing to narrow, and it does not name
/// them itself.
pub(super) fn selected(field: &str, of: &Value, list: &str, problems: &mut Problems) {
    let (field, keys) = (format!("{field}.{list}"), items(of, &format!("/{list}")));
    if !keys.is_empty() && !is_set(of, "/labelSelector") {
        problems.forbidden(&field, "must not be specified when labelSelector is not set");
    }
    let labels = of.pointer("/labelSelector/matchLabels").and_then(Value::as_object);
    let labels = labels.into_iter().flatten().map(|(key, _)| key.as_str());
    let expressions = items(of, "/labelSelector/matchExpressions").iter();
    let named: BTreeSet<&str> =
        labels.chain(expressions.map(|expression| text(expression, "/key"))).collect();
    for (i, key) in keys.iter().enumerate() {
        let (field, name) = (format!("{field}[{i}]"), key.as_str().unwrap_or_default());
        problems.form(&field, name, names::qualified_name);
        if list == "matchLabelKeys" && named.contains(name) {
            problems.invalid(&field, key, "exists in both matchLabelKeys and labelSelector");
        }
    }
}
