//! Ingresses, network policies and endpoints.

use super::Cell::{Of, Selector, Text, TextOr};
use super::{AGE, Column, NAME, balancers, column, or_none};
use crate::value::{int, items, text};
use serde_json::Value;

/// Addresses that are shown of many.
const SHOWN: usize = 3;

pub(crate) const INGRESS: &[Column] = &[
    NAME,
    column("Class", TextOr("/spec/ingressClassName", "<none>")),
    column("Hosts", Of(hosts)),
    column("Address", Of(|ingress| balancers(ingress).join(",").into())),
    column("Ports", Of(ingress_ports)),
    AGE,
];

fn hosts(ingress: &Value) -> Value {
    let hosts = items(ingress, "/spec/rules").iter().map(|rule| text(rule, "/host"));
    let hosts: Vec<&str> = hosts.filter(|host| !host.is_empty()).collect();
    few_or(&hosts, "*")
}

fn ingress_ports(ingress: &Value) -> Value {
    Value::from(if items(ingress, "/spec/tls").is_empty() { "80" } else { "80, 443" })
}

pub(crate) const INGRESS_CLASS: &[Column] =
    &[NAME, column("Controller", Text("/spec/controller")), column("Parameters", Of(parameters)), AGE];

fn parameters(class: &Value) -> Value {
    let of = |field: &str| text(class, &format!("/spec/parameters/{field}"));
    match (of("apiGroup"), of("kind"), of("name")) {
        (_, "", _) => "<none>".into(),
        ("", kind, name) => format!("{kind}/{name}").into(),
        (group, kind, name) => format!("{kind}.{group}/{name}").into(),
    }
}

pub(crate) const POLICY: &[Column] = &[NAME, column("Pod-Selector", Selector("/spec/podSelector")), AGE];

pub(crate) const ENDPOINTS: &[Column] = &[NAME, column("Endpoints", Of(endpoints)), AGE];

fn endpoints(object: &Value) -> Value {
    let mut all = Vec::new();
    for subset in items(object, "/subsets") {
        for address in items(subset, "/addresses") {
            let ip = text(address, "/ip");
            let ports = items(subset, "/ports");
            if ports.is_empty() {
                all.push(ip.to_owned());
            }
            all.extend(ports.iter().map(|port| format!("{ip}:{}", int(port, "/port").unwrap_or(0))));
        }
    }
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    or_none(&few(&all))
}

pub(crate) const SLICE: &[Column] = &[
    NAME,
    column("AddressType", Text("/addressType")),
    column("Ports", Of(slice_ports)),
    column("Endpoints", Of(slice_addresses)),
    AGE,
];

fn slice_ports(object: &Value) -> Value {
    let ports: Vec<String> = items(object, "/ports")
        .iter()
        .map(|port| int(port, "/port").map_or_else(|| "*".to_owned(), |port| port.to_string()))
        .collect();
    let ports: Vec<&str> = ports.iter().map(String::as_str).collect();
    few_or(&ports, "<unset>")
}

fn slice_addresses(slice: &Value) -> Value {
    let addresses = items(slice, "/endpoints").iter().flat_map(|one| items(one, "/addresses"));
    let all: Vec<&str> = addresses.filter_map(Value::as_str).collect();
    few_or(&all, "<unset>")
}

fn few_or(all: &[&str], placeholder: &str) -> Value {
    if all.is_empty() { placeholder.into() } else { few(all).into() }
}

/// The first of many, and how many more there are.
fn few(all: &[&str]) -> String {
    match all.len().checked_sub(SHOWN) {
        None | Some(0) => all.join(","),
        Some(more) => format!("{} + {more} more...", all[..SHOWN].join(",")),
    }
}
