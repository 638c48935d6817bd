//! Ingresses and their classes.

use super::{Problems, address, names};
use crate::value::{is_set, items, text};
use serde_json::Value;
use std::net::IpAddr;

pub(crate) fn ingress(object: &Value, problems: &mut Problems) {
    let rules = items(object, "/spec/rules");
    let default = object.pointer("/spec/defaultBackend").filter(|backend| !backend.is_null());
    if rules.is_empty() && default.is_none() {
        let spec = &object["spec"];
        problems.invalid("spec", spec, "either `defaultBackend` or `rules` must be specified");
    }
    if let Some(default) = default {
        backend("spec.defaultBackend", default, problems);
    }
    for (i, rule) in rules.iter().enumerate() {
        let at = format!("spec.rules[{i}]");
        let host = text(rule, "/host");
        if host.parse::<IpAddr>().is_ok() {
            problems.invalid(&format!("{at}.host"), &host.into(), "must be a DNS name, not an IP address");
        }
        problems.optional(&at, rule, "host", hosts);
        if is_set(rule, "/http") && items(rule, "/http/paths").is_empty() {
            problems.required(&format!("{at}.http.paths"), "");
        }
        for (j, path) in items(rule, "/http/paths").iter().enumerate() {
            let at = format!("{at}.http.paths[{j}]");
            match text(path, "/pathType") {
                "" => problems.required(&format!("{at}.pathType"), "pathType must be specified"),
                kind => {
                    let kinds = ["Exact", "ImplementationSpecific", "Prefix"];
                    problems.one_of(&format!("{at}.pathType"), kind, &kinds);
                }
            }
            let given = text(path, "/path");
            let free = text(path, "/pathType") == "ImplementationSpecific" && given.is_empty();
            if !free && !given.starts_with('/') {
                problems.invalid(&format!("{at}.path"), &given.into(), "must be an absolute path");
            }
            backend(&format!("{at}.backend"), &path["backend"], problems);
        }
    }
    for (i, tls) in items(object, "/spec/tls").iter().enumerate() {
        let at = format!("spec.tls[{i}]");
        for (j, host) in items(tls, "/hosts").iter().enumerate() {
            problems.form(&format!("{at}.hosts[{j}]"), text(host, ""), hosts);
        }
        problems.optional(&at, tls, "secretName", names::subdomain);
    }
    problems.optional("spec", &object["spec"], "ingressClassName", names::subdomain);
}

fn backend(at: &str, backend: &Value, problems: &mut Problems) {
    match (is_set(backend, "/service"), is_set(backend, "/resource")) {
        (true, true) => {
            problems.invalid(at, &"".into(), "cannot set both resource and service backends");
        }
        (false, false) => problems.required(at, "resource or service backend is required"),
        (false, true) => reference(&format!("{at}.resource"), &backend["resource"], problems),
        (true, false) => {
            let service = &backend["service"];
            problems.mandatory(&format!("{at}.service"), service, "name", names::label_1035);
            let field = format!("{at}.service.port");
            match (&service["port"]["name"], &service["port"]["number"]) {
                (Value::Null, Value::Null) => problems.required(&field, "port name or number is required"),
                (name, Value::Null) => address::port(&format!("{field}.name"), name, problems),
                (Value::Null, number) => address::port(&format!("{field}.number"), number, problems),
                _ => problems.invalid(at, &"".into(), "cannot set both port name & port number"),
            }
        }
    }
}

/// An object of any kind that is named.
fn reference(at: &str, reference: &Value, problems: &mut Problems) {
    problems.optional(at, reference, "apiGroup", names::subdomain);
    problems.mandatory(at, reference, "kind", names::path_segment);
    problems.mandatory(at, reference, "name", names::path_segment);
}

/// A host, or all of one domain.
fn hosts(name: &str) -> Result<(), String> {
    names::subdomain(name.strip_prefix("*.").unwrap_or(name))
}

pub(crate) fn class(object: &Value, problems: &mut Problems) {
    problems.mandatory("spec", &object["spec"], "controller", names::domain_path);
    let (at, parameters) = ("spec.parameters", &object["spec"]["parameters"]);
    if parameters.is_null() {
        return;
    }
    reference(at, parameters, problems);
    match text(parameters, "/scope") {
        "Namespace" => problems.mandatory(at, parameters, "namespace", names::label),
        "Cluster" if is_set(parameters, "/namespace") => {
            problems.forbidden(&format!("{at}.namespace"), "`parameters.scope` is set to 'Cluster'");
        }
        scope => problems.one_of(&format!("{at}.scope"), scope, &["Cluster", "Namespace"]),
    }
}

pub(crate) fn class_update(new: &Value, old: &Value, problems: &mut Problems) {
    problems.same("spec.controller", new.pointer("/spec/controller"), old.pointer("/spec/controller"));
}
