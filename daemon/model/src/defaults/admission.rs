//! Webhooks and admission policies.

use crate::value::{child, default_to, items_mut};
use serde_json::Value;

pub(crate) fn webhooks(object: &mut Value) {
    for hook in items_mut(object, "webhooks") {
        default_to(hook, "failurePolicy", "Fail");
        default_to(hook, "timeoutSeconds", 10);
        selection(hook, &["rules"]);
        if let Some(service) = hook.pointer_mut("/clientConfig/service").filter(|service| service.is_object())
        {
            default_to(service, "port", 443);
        }
    }
}

pub(crate) fn mutating_webhooks(object: &mut Value) {
    webhooks(object);
    items_mut(object, "webhooks").iter_mut().for_each(|hook| default_to(hook, "reinvocationPolicy", "Never"));
}

pub(crate) fn policy(object: &mut Value) {
    let spec = child(object, "spec");
    default_to(spec, "failurePolicy", "Fail");
    resources(spec.get_mut("matchConstraints"));
}

pub(crate) fn binding(object: &mut Value) {
    resources(child(object, "spec").get_mut("matchResources"));
}

fn resources(given: Option<&mut Value>) {
    if let Some(given) = given.filter(|given| given.is_object()) {
        selection(given, &["resourceRules", "excludeResourceRules"]);
    }
}

/// What is left open selects everything.
fn selection(of: &mut Value, rules: &[&str]) {
    default_to(of, "matchPolicy", "Equivalent");
    child(of, "namespaceSelector");
    child(of, "objectSelector");
    for list in rules {
        items_mut(of, list).iter_mut().for_each(|rule| default_to(rule, "scope", "*"));
    }
}
