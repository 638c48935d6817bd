//! Services: their ports, and the addresses that they may name. Whether those are free is the allocator's to say.

use super::address::{self, Cidr};
use super::{Problems, names};
use crate::value::{int, items, text};
use gaggle_sched::allocator::{HEADLESS, is_external, needs_cluster_ip, needs_node_ports, node_port};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

/// How long a client may be kept with one endpoint: a day.
const LONGEST_AFFINITY_S: i64 = 86_400;

pub(crate) fn service(object: &Value, problems: &mut Problems) {
    let kind = text(object, "/spec/type");
    problems.one_of("spec.type", kind, &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"]);
    let ports = items(object, "/spec/ports");
    let headless = text(object, "/spec/clusterIP") == HEADLESS;
    if ports.is_empty() && kind != "ExternalName" && !headless {
        problems.required("spec.ports", "");
    }
    if kind == "ExternalName" {
        problems.mandatory("spec", &object["spec"], "externalName", names::host);
    }
    super::metadata::labels("spec.selector", object, "/spec/selector", problems);
    families(object, problems);
    cluster_ips(object, problems);
    traffic(&object["spec"], problems);
    load_balancer(&object["spec"], problems);
    let (mut seen_names, mut seen, mut node_ports) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (i, port) in ports.iter().enumerate() {
        let field = format!("spec.ports[{i}]");
        let name = text(port, "/name");
        if name.is_empty() && ports.len() > 1 {
            problems.required(&format!("{field}.name"), "");
        } else if !name.is_empty() {
            problems.form(&format!("{field}.name"), name, names::label);
            problems.unique(&format!("{field}.name"), name, &mut seen_names);
        }
        let number = int(port, "/port").unwrap_or(0);
        super::pod::port_number(&format!("{field}.port"), number, problems);
        address::port(&format!("{field}.targetPort"), &port["targetPort"], problems);
        address::protocols(&field, port, problems);
        let protocol = text(port, "/protocol");
        if !seen.insert((protocol, number)) {
            problems.duplicate(&field, &format!("{protocol}/{number}"));
        }
        let Some(node_port) = node_port(port) else { continue };
        let field = format!("{field}.nodePort");
        if !needs_node_ports(&object["spec"]) {
            problems.forbidden(&field, &format!("may not be used when `type` is '{kind}'"));
        } else if !node_ports.insert((protocol, node_port)) {
            problems.duplicate(&field, &node_port.to_string());
        }
    }
}

/// Where traffic comes in, and to which endpoints it goes.
fn traffic(spec: &Value, problems: &mut Problems) {
    problems.optional_one_of("spec", spec, "sessionAffinity", &["ClientIP", "None"]);
    problems.optional_one_of("spec", spec, "externalTrafficPolicy", &["Cluster", "Local"]);
    problems.optional_one_of("spec", spec, "internalTrafficPolicy", &["Cluster", "Local"]);
    problems.optional_one_of("spec", spec, "trafficDistribution", &["PreferClose"]);
    if let Some(policy) = spec.get("externalTrafficPolicy").filter(|_| !is_external(spec)) {
        let why = "may only be set for externally-accessible services";
        problems.invalid("spec.externalTrafficPolicy", policy, why);
    }
    for (i, ip) in items(spec, "/externalIPs").iter().enumerate() {
        problems.form(&format!("spec.externalIPs[{i}]"), text(ip, ""), address::routable);
    }
    let timeout = int(spec, "/sessionAffinityConfig/clientIP/timeoutSeconds");
    if let Some(seconds) = timeout.filter(|seconds| !(1..=LONGEST_AFFINITY_S).contains(seconds)) {
        let why = format!("must be greater than 0 and less than {LONGEST_AFFINITY_S}");
        problems.invalid("spec.sessionAffinityConfig.clientIP.timeoutSeconds", &seconds.into(), &why);
    }
}

/// What only a Service of that type can say.
fn load_balancer(spec: &Value, problems: &mut Problems) {
    let is_one = spec["type"] == "LoadBalancer";
    for name in ["allocateLoadBalancerNodePorts", "loadBalancerClass", "loadBalancerSourceRanges"] {
        if !is_one && !spec[name].is_null() {
            problems.forbidden(&format!("spec.{name}"), "may only be used when `type` is 'LoadBalancer'");
        }
    }
    problems.optional("spec", spec, "loadBalancerClass", names::qualified_name);
    for (i, range) in items(spec, "/loadBalancerSourceRanges").iter().enumerate() {
        let field = format!("spec.loadBalancerSourceRanges[{i}]");
        problems.form(&field, text(range, "").trim(), |range| range.parse::<Cidr>().map(drop));
    }
    let (field, port) = ("spec.healthCheckNodePort", &spec["healthCheckNodePort"]);
    if is_health_checked(spec) {
        address::port(field, port, problems);
    } else if !port.is_null() {
        let why = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        problems.invalid(field, port, why);
    }
}

/// Whether a load balancer asks each node if it has endpoints of the Service.
pub fn is_health_checked(spec: &Value) -> bool {
    spec["type"] == "LoadBalancer" && spec["externalTrafficPolicy"] == "Local"
}

/// Addresses are of one family here: kubernetes.io/docs/concepts/services-networking/dual-stack says what a cluster
/// without the other one refuses.
fn families(object: &Value, problems: &mut Problems) {
    let policy = text(object, "/spec/ipFamilyPolicy");
    match policy {
        "" => {}
        "RequireDualStack" => {
            let why = "this cluster is not configured for dual-stack services";
            problems.invalid("spec.ipFamilyPolicy", &policy.into(), why);
        }
        policy => {
            let policies = ["PreferDualStack", "RequireDualStack", "SingleStack"];
            problems.one_of("spec.ipFamilyPolicy", policy, &policies);
        }
    }
    for (i, family) in items(object, "/spec/ipFamilies").iter().enumerate() {
        let field = format!("spec.ipFamilies[{i}]");
        match family.as_str().unwrap_or_default() {
            "IPv4" if i > 0 => problems.duplicate(&field, "IPv4"),
            "IPv4" => {}
            "IPv6" => problems.invalid(&field, family, "not configured on this cluster"),
            other => problems.unsupported(&field, other, &["IPv4", "IPv6"]),
        }
    }
}

fn cluster_ips(object: &Value, problems: &mut Problems) {
    const FIELD: &str = "spec.clusterIPs";
    let (kind, first) = (text(object, "/spec/type"), text(object, "/spec/clusterIP"));
    let Some(all) =
        object.pointer("/spec/clusterIPs").filter(|all| all.as_array().is_some_and(|all| !all.is_empty()))
    else {
        return;
    };
    if !needs_cluster_ip(&object["spec"]) {
        problems.forbidden(FIELD, &format!("may not be set for {kind} services"));
        return;
    }
    if first.is_empty() {
        problems.invalid(FIELD, all, "must be empty when `clusterIP` is not specified");
    } else if all[0] != first {
        problems.invalid(FIELD, all, "first value must match `clusterIP`");
    }
    if first == HEADLESS && needs_node_ports(&object["spec"]) {
        let why = format!("may not be set to 'None' for {kind} services");
        problems.invalid(&format!("{FIELD}[0]"), &first.into(), &why);
    }
    let ips = items(object, "/spec/clusterIPs");
    for (i, ip) in ips.iter().enumerate().filter(|(i, ip)| *i > 0 || *ip != HEADLESS) {
        let (field, ip) = (format!("{FIELD}[{i}]"), ip.as_str().unwrap_or_default());
        if ip.parse::<Ipv6Addr>().is_ok() {
            problems.invalid(&field, all, "IPv6 is not configured on this cluster");
        } else if ip.parse::<Ipv4Addr>().is_err() {
            problems.invalid(&field, &ip.into(), address::NO_IP);
        } else if i > 0 {
            problems.invalid(FIELD, all, "may specify no more than one IP for each IP family");
        }
    }
}

/// Whoever has an address keeps it, and so does who wants none: others have noted it.
pub(crate) fn service_update(new: &Value, old: &Value, problems: &mut Problems) {
    let had = text(old, "/spec/clusterIP");
    let needs = [new, old].into_iter().all(|service| needs_cluster_ip(&service["spec"]));
    if needs && !had.is_empty() && text(new, "/spec/clusterIP") != had {
        problems.invalid("spec.clusterIPs[0]", &new["spec"]["clusterIPs"], "may not change once set");
    }
    let class = &new["spec"]["loadBalancerClass"];
    let balanced = [new, old].into_iter().all(|service| service["spec"]["type"] == "LoadBalancer");
    if balanced && *class != old["spec"]["loadBalancerClass"] {
        problems.invalid("spec.loadBalancerClass", class, "may not change once set");
    }
}
