//! ConfigMaps, Secrets, Nodes and Leases.

use super::{Problems, names};
use crate::value::{flag, is_set, items, pairs, text};
use base64::Engine;
use serde_json::Value;
use std::collections::BTreeSet;

/// What one ConfigMap or Secret may hold, in bytes.
const DATA_BYTES: usize = 1024 * 1024;

pub(crate) fn config_map(object: &Value, problems: &mut Problems) {
    data(object, "binaryData", problems);
    for (key, _) in pairs(object, "/binaryData") {
        if object.pointer("/data").and_then(|data| data.get(key)).is_some() {
            problems.invalid(&format!("data[{key}]"), &key.into(), "duplicate of key present in binaryData");
        }
    }
    data(object, "data", problems);
}

pub(crate) fn secret(object: &Value, problems: &mut Problems) {
    data(object, "data", problems);
    for (key, value) in pairs(object, "/data") {
        if base64::engine::general_purpose::STANDARD.decode(value).is_err() {
            // The value is a secret: it is not repeated.
            problems.invalid(&format!("data[{key}]"), &"<redacted>".into(), "illegal base64 data");
        }
    }
    of_type(object, problems);
}

/// What a Secret of a known type must hold: kubernetes.io/docs/concepts/configuration/secret/#secret-types.
fn of_type(object: &Value, problems: &mut Problems) {
    let value = |key: &str| object.get("data").and_then(|data| data.get(key)).and_then(Value::as_str);
    let mut required = |keys: &[&str]| {
        for key in keys.iter().filter(|key| value(key).is_none()) {
            problems.required(&format!("data[{key}]"), "");
        }
    };
    match text(object, "/type") {
        "kubernetes.io/basic-auth" if value("username").is_none() && value("password").is_none() => {
            required(&["username", "password"]);
        }
        "kubernetes.io/ssh-auth" if value("ssh-privatekey").is_none_or(str::is_empty) => {
            problems.required("data[ssh-privatekey]", "");
        }
        "kubernetes.io/tls" => required(&["tls.crt", "tls.key"]),
        "kubernetes.io/dockercfg" => registries(value(".dockercfg"), ".dockercfg", problems),
        "kubernetes.io/dockerconfigjson" => {
            registries(value(".dockerconfigjson"), ".dockerconfigjson", problems);
        }
        "kubernetes.io/service-account-token" => {
            let account = "kubernetes.io/service-account.name";
            let of = object.pointer("/metadata/annotations").and_then(|all| all.get(account));
            if of.and_then(Value::as_str).is_none_or(str::is_empty) {
                problems.required(&format!("metadata.annotations[{account}]"), "");
            }
        }
        _ => {}
    }
}

/// Registries and their keys: a JSON object.
fn registries(value: Option<&str>, key: &str, problems: &mut Problems) {
    let field = format!("data[{key}]");
    let Some(value) = value else {
        problems.required(&field, "");
        return;
    };
    // What is no base64 has been told of.
    let Ok(bytes) = base64::engine::general_purpose::STANDARD.decode(value) else { return };
    if let Err(error) = serde_json::from_slice::<serde_json::Map<String, Value>>(&bytes) {
        // Where it goes wrong, and nothing of what stands there.
        let why = format!("no JSON object: line {}, column {}", error.line(), error.column());
        problems.invalid(&field, &"<secret contents redacted>".into(), &why);
    }
}

fn data(object: &Value, list: &str, problems: &mut Problems) {
    let mut bytes = 0;
    for (key, value) in pairs(object, &format!("/{list}")) {
        problems.form(&format!("{list}[{key}]"), key, names::data_key);
        bytes += key.len() + value.len();
    }
    if bytes > DATA_BYTES * 4 / 3 {
        problems.too_long("data", DATA_BYTES);
    }
}

/// What was declared immutable stays so, and as it is.
pub(crate) fn immutable_data(new: &Value, old: &Value, problems: &mut Problems) {
    if flag(old, "/immutable") {
        if !flag(new, "/immutable") {
            problems.forbidden("immutable", "field is immutable when `immutable` is set");
        }
        for field in ["data", "binaryData"] {
            if new.get(field) != old.get(field) {
                problems.forbidden(field, "field is immutable when `immutable` is set");
            }
        }
    }
    problems.same("type", new.get("type"), old.get("type"));
}

pub(crate) fn namespace(object: &Value, problems: &mut Problems) {
    for (name, value) in crate::value::pairs(object, "/metadata/labels") {
        if let Err(why) = gaggle_sched::admission::security::check_label(name, value) {
            problems.invalid(&format!("metadata.labels[{name}]"), &value.into(), why);
        }
    }
}

pub(crate) fn node(object: &Value, problems: &mut Problems) {
    let mut seen = BTreeSet::new();
    for (i, taint) in items(object, "/spec/taints").iter().enumerate() {
        let field = format!("spec.taints[{i}]");
        let (key, effect) = (text(taint, "/key"), text(taint, "/effect"));
        problems.form(&format!("{field}.key"), key, names::qualified_name);
        problems.form(&format!("{field}.value"), text(taint, "/value"), names::label_value);
        let effects = ["NoExecute", "NoSchedule", "PreferNoSchedule"];
        problems.one_of(&format!("{field}.effect"), effect, &effects);
        if !seen.insert((key, effect)) {
            problems.duplicate(&field, &format!("{key}:{effect}"));
        }
    }
    if is_set(object, "/spec/podCIDR") && text(object, "/spec/podCIDR").is_empty() {
        problems.required("spec.podCIDR", "");
    }
}

pub(crate) fn lease(object: &Value, problems: &mut Problems) {
    problems.positive("spec.leaseDurationSeconds", &object["spec"]["leaseDurationSeconds"]);
    problems.not_negative("spec.leaseTransitions", object.pointer("/spec/leaseTransitions"));
}
