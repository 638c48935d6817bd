//! The kinds of the core group but pods, and leases.

use super::Cell::{At, Labels, Len, Of, Text, TextOr};
use super::{AGE, Column, NAME, Shown, balancers, column, condition, number, or_none, since, text_or, wide};
use crate::value::{flag, int, is_set, items, pairs, text};
use serde_json::Value;

pub(crate) const CONFIG_MAP: &[Column] = &[NAME, number("Data", Of(config_map_entries)), AGE];

fn config_map_entries(object: &Value) -> Value {
    (pairs(object, "/data").count() + pairs(object, "/binaryData").count()).into()
}

pub(crate) const SECRET: &[Column] = &[
    NAME,
    column("Type", Text("/type")),
    number("Data", Of(|secret| pairs(secret, "/data").count().into())),
    AGE,
];

pub(crate) const SERVICE_ACCOUNT: &[Column] = &[NAME, number("Secrets", Len("/secrets")), AGE];

pub(crate) const NAMESPACE: &[Column] = &[NAME, column("Status", Text("/status/phase")), AGE];

pub(crate) const LEASE: &[Column] = &[NAME, column("Holder", Text("/spec/holderIdentity")), AGE];

pub(crate) const NODE: &[Column] = &[
    NAME,
    column("Status", Of(node_status)),
    column("Roles", Of(roles)),
    AGE,
    column("Version", Text("/status/nodeInfo/kubeletVersion")),
    wide("Internal-IP", Of(|node| address(node, "InternalIP"))),
    wide("External-IP", Of(|node| address(node, "ExternalIP"))),
    wide("OS-Image", TextOr("/status/nodeInfo/osImage", "<unknown>")),
    wide("Kernel-Version", TextOr("/status/nodeInfo/kernelVersion", "<unknown>")),
    wide("Container-Runtime", TextOr("/status/nodeInfo/containerRuntimeVersion", "<unknown>")),
];

fn node_status(node: &Value) -> Value {
    let ready = match condition(node, "Ready").map(|ready| text(ready, "/status")) {
        Some("True") => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    };
    let cordoned = if flag(node, "/spec/unschedulable") { ",SchedulingDisabled" } else { "" };
    format!("{ready}{cordoned}").into()
}

fn roles(object: &Value) -> Value {
    let roles: Vec<&str> = pairs(object, "/metadata/labels")
        .filter_map(|(key, value)| match key.strip_prefix("node-role.kubernetes.io/") {
            Some(role) => (!role.is_empty()).then_some(role),
            None => (key == "kubernetes.io/role" && !value.is_empty()).then_some(value),
        })
        .collect();
    or_none(&roles.join(","))
}

fn address(node: &Value, kind: &str) -> Value {
    let found = items(node, "/status/addresses").iter().find(|a| text(a, "/type") == kind);
    or_none(found.map(|address| text(address, "/address")).unwrap_or_default())
}

pub(crate) const EVENT: &[Column] = &[
    column("Last Seen", At(|event, now| since(event, last_seen(event), now).into())),
    column("Type", Text("/type")),
    column("Reason", Text("/reason")),
    column("Object", Of(involved_object)),
    wide("Subobject", Text("/involvedObject/fieldPath")),
    wide("Source", Of(source)),
    column("Message", Of(|event| text(event, "/message").trim().into())),
    wide("First Seen", At(|event, now| since(event, first_seen(event), now).into())),
    wide("Count", Of(count)),
    Column { shown: Shown::Wide, ..NAME },
];

/// The pointer to the time of an Event's first occurrence.
fn first_seen(event: &Value) -> &'static str {
    if is_set(event, "/firstTimestamp") { "/firstTimestamp" } else { "/eventTime" }
}

/// The pointer to the time of its last occurrence.
fn last_seen(event: &Value) -> &'static str {
    let pointers = ["/series/lastObservedTime", "/lastTimestamp"];
    pointers.into_iter().find(|pointer| is_set(event, pointer)).unwrap_or_else(|| first_seen(event))
}

fn involved_object(event: &Value) -> Value {
    let kind = text(event, "/involvedObject/kind").to_lowercase();
    format!("{kind}/{}", text(event, "/involvedObject/name")).into()
}

fn source(event: &Value) -> Value {
    let source = text_or(event, "/source/component", text(event, "/reportingComponent"));
    let host = text_or(event, "/source/host", text(event, "/reportingInstance"));
    if host.is_empty() { source.into() } else { format!("{source}, {host}").into() }
}

fn count(event: &Value) -> Value {
    int(event, "/series/count").or(int(event, "/count")).unwrap_or(1).max(1).to_string().into()
}

pub(crate) const SERVICE: &[Column] = &[
    NAME,
    column("Type", Text("/spec/type")),
    column("Cluster-IP", TextOr("/spec/clusterIP", "<none>")),
    column("External-IP", Of(external_ips)),
    column("Port(s)", Of(ports)),
    AGE,
    wide("Selector", Labels("/spec/selector")),
];

fn external_ips(object: &Value) -> Value {
    let given = items(object, "/spec/externalIPs").iter().filter_map(Value::as_str);
    let external: Vec<&str> = given.chain(balancers(object)).collect();
    match (text(object, "/spec/type"), external.is_empty()) {
        ("ExternalName", _) => text(object, "/spec/externalName").into(),
        ("LoadBalancer", true) => "<pending>".into(),
        _ => or_none(&external.join(",")),
    }
}

fn ports(object: &Value) -> Value {
    let ports: Vec<String> = items(object, "/spec/ports")
        .iter()
        .map(|port| {
            let (number, protocol) = (int(port, "/port").unwrap_or(0), text(port, "/protocol"));
            match int(port, "/nodePort").filter(|node_port| *node_port > 0) {
                Some(node_port) => format!("{number}:{node_port}/{protocol}"),
                None => format!("{number}/{protocol}"),
            }
        })
        .collect();
    or_none(&ports.join(","))
}
