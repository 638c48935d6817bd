//! Webhooks and admission policies. Expressions are not looked into.

use super::pod::port_number;
use super::{Problems, metadata, names};
use crate::value::{int, is_set, items, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// What names every value, and then stands alone.
const EVERY: &str = "*";
/// Conditions of one webhook or policy.
const CONDITIONS: usize = 64;

pub(crate) fn webhooks(object: &Value, problems: &mut Problems) {
    let mut seen = BTreeSet::new();
    for (i, hook) in items(object, "/webhooks").iter().enumerate() {
        let at = format!("webhooks[{i}]");
        webhook(&at, hook, problems);
        problems.unique(&format!("{at}.name"), text(hook, "/name"), &mut seen);
    }
}

fn webhook(at: &str, hook: &Value, problems: &mut Problems) {
    problems.mandatory(at, hook, "name", names::qualified_domain);
    rules(&format!("{at}.rules"), items(hook, "/rules"), problems);
    problems.one_of(&format!("{at}.failurePolicy"), text(hook, "/failurePolicy"), &["Fail", "Ignore"]);
    match text(hook, "/sideEffects") {
        "" => problems.required(&format!("{at}.sideEffects"), "must specify one of None, NoneOnDryRun"),
        effects => problems.one_of(&format!("{at}.sideEffects"), effects, &["None", "NoneOnDryRun"]),
    }
    if let Some(seconds) = int(hook, "/timeoutSeconds").filter(|seconds| !(1..=30).contains(seconds)) {
        let why = "the timeout value must be between 1 and 30 seconds";
        problems.invalid(&format!("{at}.timeoutSeconds"), &seconds.into(), why);
    }
    selection(at, hook, problems);
    problems.optional_one_of(at, hook, "reinvocationPolicy", &["IfNeeded", "Never"]);
    client(&format!("{at}.clientConfig"), &hook["clientConfig"], problems);
    conditions(&format!("{at}.matchConditions"), items(hook, "/matchConditions"), problems);
    let versions = items(hook, "/admissionReviewVersions");
    let at = format!("{at}.admissionReviewVersions");
    if versions.is_empty() {
        problems.required(&at, "must specify one of v1, v1beta1");
    } else if !versions.iter().any(|version| version == "v1" || version == "v1beta1") {
        problems.invalid(&at, &versions.into(), "must include at least one of v1, v1beta1");
    }
}

/// Where a webhook would be called.
fn client(at: &str, client: &Value, problems: &mut Problems) {
    match (is_set(client, "/url"), is_set(client, "/service")) {
        (true, false) => url(&format!("{at}.url"), text(client, "/url"), problems),
        (false, true) => {
            for field in ["name", "namespace"] {
                problems.present(&format!("{at}.service"), &client["service"], field);
            }
            port_number(&format!("{at}.service.port"), int(client, "/service/port").unwrap_or(0), problems);
            let path = text(client, "/service/path");
            if !path.is_empty() && !path.starts_with('/') {
                problems.invalid(&format!("{at}.service.path"), &path.into(), "must start with a '/'");
            }
        }
        _ => problems.required(at, "exactly one of url or service is required"),
    }
}

fn url(at: &str, url: &str, problems: &mut Problems) {
    const FORM: &str = "desired format: https://host[/path]";
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    if scheme != "https" {
        let why = format!("'https' is the only allowed URL scheme; {FORM}");
        problems.invalid(at, &scheme.into(), &why);
    }
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if host.is_empty() {
        problems.invalid(at, &host.into(), &format!("host must be specified; {FORM}"));
    }
    for (mark, within, what) in [
        ('@', host, "user information is"),
        ('#', rest, "fragments are"),
        ('?', rest, "query parameters are"),
    ] {
        if within.contains(mark) {
            problems.invalid(at, &url.into(), &format!("{what} not permitted in the URL"));
        }
    }
}

pub(crate) fn policy(object: &Value, problems: &mut Problems) {
    let failure = text(object, "/spec/failurePolicy");
    problems.one_of("spec.failurePolicy", failure, &["Fail", "Ignore"]);
    if is_set(object, "/spec/paramKind") {
        for field in ["apiVersion", "kind"] {
            problems.present("spec.paramKind", &object["spec"]["paramKind"], field);
        }
    }
    match object.pointer("/spec/matchConstraints").filter(|given| !given.is_null()) {
        None => problems.required("spec.matchConstraints", ""),
        Some(given) => {
            resources("spec.matchConstraints", given, problems);
            if items(given, "/resourceRules").is_empty() {
                problems.required("spec.matchConstraints.resourceRules", "");
            }
        }
    }
    conditions("spec.matchConditions", items(object, "/spec/matchConditions"), problems);
    let (validations, annotations) =
        (items(object, "/spec/validations"), items(object, "/spec/auditAnnotations"));
    if validations.is_empty() && annotations.is_empty() {
        for field in ["spec.validations", "spec.auditAnnotations"] {
            problems.required(field, "validations or auditAnnotations must contain at least one item");
        }
    }
    for (i, validation) in validations.iter().enumerate() {
        let at = format!("spec.validations[{i}]");
        expression(&format!("{at}.expression"), text(validation, "/expression"), problems);
        let reasons = ["Forbidden", "Invalid", "RequestEntityTooLarge", "Unauthorized"];
        problems.optional_one_of(&at, validation, "reason", &reasons);
    }
    for (i, annotation) in annotations.iter().enumerate() {
        let at = format!("spec.auditAnnotations[{i}]");
        let key = format!("{}/{}", text(object, "/metadata/name"), text(annotation, "/key"));
        problems.form(&format!("{at}.key"), &key, names::qualified_name);
        expression(&format!("{at}.valueExpression"), text(annotation, "/valueExpression"), problems);
    }
}

fn expression(at: &str, expression: &str, problems: &mut Problems) {
    if expression.trim().is_empty() {
        let field = at.rsplit('.').next().unwrap_or(at);
        problems.required(at, &format!("{field} is not specified"));
    }
}

pub(crate) fn binding(object: &Value, problems: &mut Problems) {
    problems.mandatory("spec", &object["spec"], "policyName", names::subdomain);
    if let Some(parameters) = object.pointer("/spec/paramRef").filter(|given| !given.is_null()) {
        match (text(parameters, "/name"), is_set(parameters, "/selector")) {
            ("", false) => problems.required("spec.paramRef", "one of name or selector must be specified"),
            ("", true) | (_, false) => {}
            _ => problems.forbidden("spec.paramRef.name", "name and selector are mutually exclusive"),
        }
        match text(parameters, "/parameterNotFoundAction") {
            "" => problems.required("spec.paramRef.parameterNotFoundAction", ""),
            action => {
                problems.one_of("spec.paramRef.parameterNotFoundAction", action, &["Deny", "Allow"]);
            }
        }
    }
    if let Some(given) = object.pointer("/spec/matchResources").filter(|given| !given.is_null()) {
        resources("spec.matchResources", given, problems);
    }
    let (at, actions) = ("spec.validationActions", items(object, "/spec/validationActions"));
    if actions.is_empty() {
        problems.required(at, "at least one validation action is required");
    }
    let mut seen = BTreeSet::new();
    for (i, action) in actions.iter().filter_map(Value::as_str).enumerate() {
        problems.one_of(&format!("{at}[{i}]"), action, &["Audit", "Deny", "Warn"]);
        problems.unique(&format!("{at}[{i}]"), action, &mut seen);
    }
    if seen.contains("Deny") && seen.contains("Warn") {
        let why = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                   response and headers serves no purpose)";
        problems.invalid(at, &actions.into(), why);
    }
}

fn resources(at: &str, given: &Value, problems: &mut Problems) {
    selection(at, given, problems);
    for list in ["resourceRules", "excludeResourceRules"] {
        rules(&format!("{at}.{list}"), items(given, &format!("/{list}")), problems);
    }
}

fn selection(at: &str, of: &Value, problems: &mut Problems) {
    problems.one_of(&format!("{at}.matchPolicy"), text(of, "/matchPolicy"), &["Equivalent", "Exact"]);
    for field in ["namespaceSelector", "objectSelector"] {
        metadata::label_selector(&format!("{at}.{field}"), &of[field], problems);
    }
}

/// Which requests are meant.
fn rules(at: &str, rules: &[Value], problems: &mut Problems) {
    const OPERATIONS: [&str; 5] = [EVERY, "CONNECT", "CREATE", "DELETE", "UPDATE"];
    for (i, rule) in rules.iter().enumerate() {
        let at = format!("{at}[{i}]");
        for (field, others) in
            [("operations", "operations"), ("apiGroups", "API groups"), ("apiVersions", "API versions")]
        {
            let (at, given) = (format!("{at}.{field}"), items(rule, &format!("/{field}")));
            if given.is_empty() {
                problems.required(&at, "");
            }
            if given.len() > 1 && given.iter().any(|one| one == EVERY) {
                let why = format!("if '*' is present, must not specify other {others}");
                problems.invalid(&at, &given.into(), &why);
            }
        }
        for (j, operation) in items(rule, "/operations").iter().filter_map(Value::as_str).enumerate() {
            problems.one_of(&format!("{at}.operations[{j}]"), operation, &OPERATIONS);
        }
        let (field, given) = (format!("{at}.resources"), items(rule, "/resources"));
        if given.is_empty() {
            problems.required(&field, "");
        }
        if given.len() > 1 && given.iter().any(|one| one == "*/*") {
            let why = "if '*/*' is present, must not specify other resources";
            problems.invalid(&field, &given.into(), why);
        }
        problems.one_of(&format!("{at}.scope"), text(rule, "/scope"), &[EVERY, "Cluster", "Namespaced"]);
    }
}

/// Under which conditions a webhook or a policy has a say.
fn conditions(at: &str, conditions: &[Value], problems: &mut Problems) {
    problems.at_most(at, conditions.len(), CONDITIONS);
    let mut seen = BTreeSet::new();
    for (i, condition) in conditions.iter().enumerate() {
        let at = format!("{at}[{i}]");
        if text(condition, "/expression").trim().is_empty() {
            problems.required(&format!("{at}.expression"), "");
        }
        problems.mandatory(&at, condition, "name", names::qualified_name);
        problems.unique(&format!("{at}.name"), text(condition, "/name"), &mut seen);
    }
}
