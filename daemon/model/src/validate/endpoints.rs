//! Endpoints and EndpointSlices: where the traffic of a Service is sent.

use super::{Problems, address, names, pod};
use crate::value::{int, items, text};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

/// Of one slice, and of one endpoint in it.
const ENDPOINTS: usize = 1000;
const ADDRESSES: usize = 100;

pub(crate) fn endpoints(object: &Value, problems: &mut Problems) {
    for (i, subset) in items(object, "/subsets").iter().enumerate() {
        let at = format!("subsets[{i}]");
        let lists = ["addresses", "notReadyAddresses"].map(|name| (name, items(&subset[name], "")));
        if lists.iter().all(|(_, list)| list.is_empty()) {
            problems.required(&at, "must specify `addresses` or `notReadyAddresses`");
        }
        for (name, list) in lists {
            for (j, endpoint) in list.iter().enumerate() {
                let at = format!("{at}.{name}[{j}]");
                problems.form(&format!("{at}.ip"), text(endpoint, "/ip"), address::routable);
                host(&at, endpoint, problems);
            }
        }
        let ports = items(subset, "/ports");
        for (j, port) in ports.iter().enumerate() {
            let at = format!("{at}.ports[{j}]");
            match ports.len() {
                1 => problems.optional(&at, port, "name", names::label),
                _ => problems.mandatory(&at, port, "name", names::label),
            }
            pod::port_number(&format!("{at}.port"), int(port, "/port").unwrap_or(0), problems);
            address::protocols(&at, port, problems);
        }
    }
}

pub(crate) fn slice(object: &Value, problems: &mut Problems) {
    let kind = text(object, "/addressType");
    match kind {
        "" => problems.required("addressType", ""),
        kind => problems.one_of("addressType", kind, &["FQDN", "IPv4", "IPv6"]),
    }
    let of_kind = |given: &str| match kind {
        "IPv4" if given.parse::<Ipv4Addr>().is_ok() => address::routable(given),
        "IPv6" if given.parse::<Ipv6Addr>().is_ok() => address::routable(given),
        "IPv4" | "IPv6" => Err(format!("must be a valid {kind} address")),
        "FQDN" => names::host(given),
        _ => Ok(()),
    };
    let endpoints = items(object, "/endpoints");
    problems.at_most("endpoints", endpoints.len(), ENDPOINTS);
    for (i, endpoint) in endpoints.iter().enumerate() {
        let (field, addresses) = (format!("endpoints[{i}].addresses"), items(endpoint, "/addresses"));
        if addresses.is_empty() {
            problems.required(&field, "must contain at least 1 address");
        }
        problems.at_most(&field, addresses.len(), ADDRESSES);
        for (j, given) in addresses.iter().enumerate() {
            problems.form(&format!("{field}[{j}]"), text(given, ""), of_kind);
        }
        host(&format!("endpoints[{i}]"), endpoint, problems);
    }
    let mut seen = BTreeSet::new();
    for (i, port) in items(object, "/ports").iter().enumerate() {
        let (at, name) = (format!("ports[{i}]"), text(port, "/name"));
        if !seen.insert(name) {
            problems.duplicate(&format!("{at}.name"), name);
        } else if !name.is_empty() {
            problems.form(&format!("{at}.name"), name, names::label);
        }
        address::protocols(&at, port, problems);
    }
}

pub(crate) fn slice_update(new: &Value, old: &Value, problems: &mut Problems) {
    problems.same("addressType", new.get("addressType"), old.get("addressType"));
}

fn host(at: &str, endpoint: &Value, problems: &mut Problems) {
    problems.optional(at, endpoint, "hostname", names::label);
    problems.optional(at, endpoint, "nodeName", names::subdomain);
}
