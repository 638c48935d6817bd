//! FlowSchemas and PriorityLevelConfigurations.

use super::{Problems, names};
use crate::value::{flag, int, is_set, items, text};
use serde_json::Value;

/// The one schema and the one level that hold nobody up have this name.
const EXEMPT: &str = "exempt";
const LOWEST_PRECEDENCE: i64 = 10_000;
const MAX_QUEUES: i64 = 10_000_000;

pub(crate) fn schema(object: &Value, problems: &mut Problems) {
    let at = "spec.matchingPrecedence";
    let precedence = int(object, "/spec/matchingPrecedence").unwrap_or(0);
    let why = match precedence {
        ..=0 => "must be a positive value",
        1 if text(object, "/metadata/name") != EXEMPT => {
            "only the schema named 'exempt' may have matchingPrecedence 1"
        }
        1..=LOWEST_PRECEDENCE => "",
        _ => "must not be greater than 10000",
    };
    if !why.is_empty() {
        problems.invalid(at, &precedence.into(), why);
    }
    if is_set(object, "/spec/distinguisherMethod") {
        let method = text(object, "/spec/distinguisherMethod/type");
        problems.one_of("spec.distinguisherMethod.type", method, &["ByNamespace", "ByUser"]);
    }
    match text(object, "/spec/priorityLevelConfiguration/name") {
        "" => {
            problems.required("spec.priorityLevelConfiguration.name", "must reference a priority level");
        }
        name => problems.form("spec.priorityLevelConfiguration.name", name, names::subdomain),
    }
    for (i, rule) in items(object, "/spec/rules").iter().enumerate() {
        let at = format!("spec.rules[{i}]");
        if items(rule, "/subjects").is_empty() {
            problems.required(&format!("{at}.subjects"), "subjects must contain at least one value");
        }
        for (j, subject) in items(rule, "/subjects").iter().enumerate() {
            self::subject(&format!("{at}.subjects[{j}]"), subject, problems);
        }
        let (objects, paths) = (items(rule, "/resourceRules"), items(rule, "/nonResourceRules"));
        if objects.is_empty() && paths.is_empty() {
            let why = "at least one of resourceRules and nonResourceRules has to be non-empty";
            problems.required(&at, why);
        }
        for (j, rule) in objects.iter().enumerate() {
            let at = format!("{at}.resourceRules[{j}]");
            some(&at, rule, &["verbs", "apiGroups", "resources"], problems);
            if !flag(rule, "/clusterScope") && items(rule, "/namespaces").is_empty() {
                let why = "resource rules that are not cluster scoped must supply at least one namespace";
                problems.required(&format!("{at}.namespaces"), why);
            }
        }
        for (j, rule) in paths.iter().enumerate() {
            some(&format!("{at}.nonResourceRules[{j}]"), rule, &["verbs", "nonResourceURLs"], problems);
        }
    }
}

/// Lists that name something.
fn some(at: &str, rule: &Value, fields: &[&str], problems: &mut Problems) {
    for field in fields.iter().filter(|field| items(rule, &format!("/{field}")).is_empty()) {
        problems.required(&format!("{at}.{field}"), &format!("{field} must contain at least one value"));
    }
}

fn subject(at: &str, subject: &Value, problems: &mut Problems) {
    let kind = text(subject, "/kind");
    let field = match kind {
        "Group" => "group",
        "ServiceAccount" => "serviceAccount",
        "User" => "user",
        other => {
            let kinds = ["Group", "ServiceAccount", "User"];
            return problems.unsupported(&format!("{at}.kind"), other, &kinds);
        }
    };
    if !is_set(subject, &format!("/{field}")) {
        let why = format!("{field} is required when subject kind is '{kind}'");
        return problems.required(&format!("{at}.{field}"), &why);
    }
    problems.present(&format!("{at}.{field}"), &subject[field], "name");
    if kind == "ServiceAccount" && text(subject, "/serviceAccount/namespace").is_empty() {
        let why = "must specify namespace for service account";
        problems.required(&format!("{at}.serviceAccount.namespace"), why);
    }
}

pub(crate) fn level(object: &Value, problems: &mut Problems) {
    let kind = text(object, "/spec/type");
    if (text(object, "/metadata/name") == EXEMPT) != (kind == "Exempt") {
        let why = "type must be 'Exempt' if and only if name is 'exempt'";
        problems.invalid("spec.type", &kind.into(), why);
    }
    problems.one_of("spec.type", kind, &["Exempt", "Limited"]);
    match (kind, is_set(object, "/spec/limited")) {
        ("Limited", false) => {
            problems.required("spec.limited", "must not be empty when type is Limited");
        }
        ("Limited", true) => limited(object, problems),
        ("Exempt", true) => problems.forbidden("spec.limited", "must be nil if the type is not Limited"),
        _ => {}
    }
}

fn limited(object: &Value, problems: &mut Problems) {
    let shares = object.pointer("/spec/limited/nominalConcurrencyShares");
    problems.not_negative("spec.limited.nominalConcurrencyShares", shares);
    let (at, pointer) = ("spec.limited.limitResponse", "/spec/limited/limitResponse");
    let response = text(object, &format!("{pointer}/type"));
    problems.one_of(&format!("{at}.type"), response, &["Queue", "Reject"]);
    match (response, is_set(object, &format!("{pointer}/queuing"))) {
        ("Reject", true) => {
            let why = "must be nil if limited.limitResponse.type is not Limited";
            return problems.forbidden(&format!("{at}.queuing"), why);
        }
        ("Queue", false) => {
            let why = "must not be empty if limited.limitResponse.type is Limited";
            return problems.required(&format!("{at}.queuing"), why);
        }
        ("Queue", true) => {}
        _ => return,
    }
    let number = |field: &str| int(object, &format!("{pointer}/queuing/{field}")).unwrap_or(0);
    let (queues, hand) = (number("queues"), number("handSize"));
    for field in ["queueLengthLimit", "queues", "handSize"] {
        if number(field) <= 0 {
            problems.invalid(&format!("{at}.queuing.{field}"), &number(field).into(), "must be positive");
        }
    }
    if queues > MAX_QUEUES {
        let why = format!("must not be greater than {MAX_QUEUES}");
        problems.invalid(&format!("{at}.queuing.queues"), &queues.into(), &why);
    }
    if hand > queues {
        let why = format!("should not be greater than queues ({queues})");
        problems.invalid(&format!("{at}.queuing.handSize"), &hand.into(), &why);
    }
}
