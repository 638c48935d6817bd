//! Roles and their bindings.

use super::{Problems, metadata};
use crate::value::{is_set, items, text};
use serde_json::Value;

pub(crate) fn role(object: &Value, problems: &mut Problems) {
    rules(object, problems);
    for (i, rule) in items(object, "/rules").iter().enumerate() {
        if !items(rule, "/nonResourceURLs").is_empty() {
            let why = "namespaced rules cannot apply to non-resource URLs";
            problems.invalid(&format!("rules[{i}].nonResourceURLs"), &rule["nonResourceURLs"], why);
        }
    }
}

pub(crate) fn cluster_role(object: &Value, problems: &mut Problems) {
    rules(object, problems);
    let selectors = items(object, "/aggregationRule/clusterRoleSelectors");
    if is_set(object, "/aggregationRule") && selectors.is_empty() {
        let why = "at least one clusterRoleSelector required if aggregationRule is non-nil";
        problems.required("aggregationRule.clusterRoleSelectors", why);
    }
    for (i, selector) in selectors.iter().enumerate() {
        metadata::label_selector(&format!("aggregationRule.clusterRoleSelectors[{i}]"), selector, problems);
    }
}

fn rules(object: &Value, problems: &mut Problems) {
    for (i, rule) in items(object, "/rules").iter().enumerate() {
        let at = format!("rules[{i}]");
        let is_empty = |field: &str| items(rule, &format!("/{field}")).is_empty();
        if is_empty("verbs") {
            problems.required(&format!("{at}.verbs"), "verbs must contain at least one value");
        }
        if !is_empty("nonResourceURLs") {
            let of_resources = ["apiGroups", "resources", "resourceNames"];
            if of_resources.iter().any(|field| !is_empty(field)) {
                let why = "rules cannot apply to both regular resources and non-resource URLs";
                problems.invalid(&format!("{at}.nonResourceURLs"), &rule["nonResourceURLs"], why);
            }
            continue;
        }
        if is_empty("apiGroups") {
            problems
                .required(&format!("{at}.apiGroups"), "resource rules must supply at least one api group");
        }
        if is_empty("resources") {
            problems.required(&format!("{at}.resources"), "resource rules must supply at least one resource");
        }
    }
}

pub(crate) fn binding(object: &Value, problems: &mut Problems) {
    bound(object, &["Role", "ClusterRole"], problems);
}

pub(crate) fn cluster_binding(object: &Value, problems: &mut Problems) {
    bound(object, &["ClusterRole"], problems);
    // In a RoleBinding an account that names no namespace is of the binding's own.
    for (i, subject) in items(object, "/subjects").iter().enumerate() {
        if subject["kind"] == "ServiceAccount" && text(subject, "/namespace").is_empty() {
            problems.required(&format!("subjects[{i}].namespace"), "");
        }
    }
}

fn bound(object: &Value, kinds: &[&str], problems: &mut Problems) {
    problems.one_of("roleRef.apiGroup", text(object, "/roleRef/apiGroup"), &["rbac.authorization.k8s.io"]);
    problems.one_of("roleRef.kind", text(object, "/roleRef/kind"), kinds);
    problems.mandatory("roleRef", &object["roleRef"], "name", super::path_segment);
    for (i, subject) in items(object, "/subjects").iter().enumerate() {
        let at = format!("subjects[{i}]");
        let kind = text(subject, "/kind");
        problems.one_of(&format!("{at}.kind"), kind, &["ServiceAccount", "User", "Group"]);
        problems.present(&at, subject, "name");
        let group = match kind {
            "ServiceAccount" => Some(""),
            "User" | "Group" => Some("rbac.authorization.k8s.io"),
            _ => None,
        };
        if let Some(group) = group {
            problems.one_of(&format!("{at}.apiGroup"), text(subject, "/apiGroup"), &[group]);
        }
    }
}

/// Whoever may bind a role could otherwise be given another one.
pub(crate) fn binding_update(new: &Value, old: &Value, problems: &mut Problems) {
    if new.get("roleRef") != old.get("roleRef") {
        problems.invalid("roleRef", &new["roleRef"], "cannot change roleRef");
    }
}
