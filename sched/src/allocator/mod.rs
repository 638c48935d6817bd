//! Addresses and node ports of Services: what there is to give, who has what, and what a Service is given.
//!
//! Pure. The API gives them when it writes a Service, on any desktop, by what its view shows to be free. Where two sides
//! gave the same without knowing of each other, the leader gives the younger Service another one
//! ([`controller::allocation`](crate::controller)). The rules are Kubernetes' own (`pkg/registry/core/service`).

mod pool;

use crate::state::{Key, Resource, Store};
use crate::strings::text;
pub use pool::{API_ADDRESS, SERVICE_CIDR};
use pool::{CLUSTER_IPS, NODE_PORTS};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

/// The resource of Services.
pub const SERVICES: Resource = Resource::fixed("services");
/// The address of a Service that wants none.
pub const HEADLESS: &str = "None";

/// Why a Service cannot have a number.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum Refusal {
    /// It is one that the Service asks for.
    #[error("{field}: Invalid value: {value}: {why}")]
    Asked { field: String, value: Value, why: String },
    /// None is left of these.
    #[error("failed to allocate a {0}: range is full")]
    Full(&'static str),
}

/// What Services have of what only one can have.
#[derive(Clone, Debug)]
pub struct Held {
    cluster_ips: BTreeSet<u32>,
    node_ports: BTreeSet<u32>,
}

impl Default for Held {
    fn default() -> Self {
        Self { cluster_ips: BTreeSet::from([API_ADDRESS]), node_ports: BTreeSet::new() }
    }
}

impl Held {
    /// What all Services but this one have.
    pub fn by_others(store: &Store, key: &Key) -> Self {
        let mut held = Self::default();
        let others = store.list(&SERVICES, None).filter(|(other, _)| other != key);
        others.filter_map(|(_, other)| other.value().get("spec")).for_each(|other| held.add(other));
        held
    }

    /// Adds what a Service of this `spec` has.
    pub(crate) fn add(&mut self, spec: &Value) {
        self.cluster_ips.extend(cluster_ip(spec).filter(|_| needs_cluster_ip(spec)));
        self.node_ports.extend(ports(spec).iter().filter_map(node_port).filter(|_| needs_node_ports(spec)));
    }
}

/// Whether a Service has an address, or says that it wants none.
pub fn needs_cluster_ip(spec: &Value) -> bool {
    text(&spec["type"]) != "ExternalName"
}

/// Whether a Service is reached on ports of the desktops.
pub fn needs_node_ports(spec: &Value) -> bool {
    matches!(text(&spec["type"]), "NodePort" | "LoadBalancer")
}

/// Whether a Service of this spec is reached from outside the cluster: at node ports, or at addresses that it names.
pub fn is_external(spec: &Value) -> bool {
    needs_node_ports(spec) || (needs_cluster_ip(spec) && !spec["externalIPs"][0].is_null())
}

/// The port of the desktops at which an element of `spec.ports` is reached, if it has one.
pub fn node_port(port: &Value) -> Option<u32> {
    let number = port.get("nodePort")?.as_i64().filter(|number| *number != 0)?;
    // What is no port's number is in no range either.
    Some(u32::try_from(number).unwrap_or(u32::MAX))
}

/// Gives a Service what it needs and does not name. `before`: its `spec` as it is stored, whose numbers it keeps, whoever has
/// them as well; `Null` for a new one.
///
/// # Errors
/// It names a number that is another's or not to be had, or none is left.
pub fn allocate(store: &Store, key: &Key, before: &Value, spec: &mut Value) -> Result<(), Refusal> {
    let mut held = Held::by_others(store, key);
    check(spec, before, &held)?;
    give(key, spec, &mut held)
}

/// Leaves the ports of a Service at the node ports that those of their names had `before`, where they name none, or one that
/// `others` have.
pub fn keep_node_ports(before: &Value, spec: &mut Value, others: &Held) {
    let own = |port: &Value| node_port(port).filter(|number| !others.node_ports.contains(number));
    let named: BTreeSet<u32> = ports(spec).iter().filter_map(own).collect();
    let had = ports(before).iter().filter_map(|port| Some((text(&port["name"]), node_port(port)?)));
    let had: BTreeMap<&str, u32> = had.filter(|(_, number)| !named.contains(number)).collect();
    let after = spec.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten();
    for port in after.filter(|port| own(port).is_none()) {
        let number = had.get(text(&port["name"])).copied();
        if let (Some(number), Some(port)) = (number, port.as_object_mut()) {
            port.insert("nodePort".into(), number.into());
        }
    }
}

fn check(spec: &Value, before: &Value, others: &Held) -> Result<(), Refusal> {
    let asked = text(&spec["clusterIP"]);
    let is_asked = needs_cluster_ip(spec) && !matches!(asked, "" | HEADLESS);
    if is_asked && asked != text(&before["clusterIP"]) {
        let why = match cluster_ip(spec).filter(|ip| CLUSTER_IPS.has(*ip)) {
            Some(ip) if !others.cluster_ips.contains(&ip) => None,
            Some(_) => Some("provided IP is already allocated".to_owned()),
            None => Some(format!(
                "the provided IP ({asked}) is not in the valid range. The range of valid IPs is {}",
                pool::SERVICE_CIDR
            )),
        };
        if let Some(why) = why {
            let why = format!("failed to allocate IP {asked}: {why}");
            return Err(Refusal::Asked { field: "spec.clusterIPs".into(), value: json!([asked]), why });
        }
    }
    let had: BTreeSet<u32> = ports(before).iter().filter_map(node_port).collect();
    for (i, port) in ports(spec).iter().enumerate().filter(|_| needs_node_ports(spec)) {
        let Some(number) = node_port(port).filter(|number| !had.contains(number)) else { continue };
        let why = match () {
            () if !NODE_PORTS.has(number) => {
                format!("provided port is not in the valid range. The range of valid ports is {NODE_PORTS}")
            }
            () if others.node_ports.contains(&number) => "provided port is already allocated".to_owned(),
            () => continue,
        };
        let field = format!("spec.ports[{i}].nodePort");
        return Err(Refusal::Asked { field, value: port["nodePort"].clone(), why });
    }
    Ok(())
}

/// Gives a Service what it needs and does not have, of what is free.
///
/// Where the search begins follows from its name: so a Service that is made anew has the numbers that it had, as a rule,
/// and one that is made on both sides of a cut network is given the same on both.
///
/// # Errors
/// None is left. What could be given is given.
pub(crate) fn give(key: &Key, spec: &mut Value, held: &mut Held) -> Result<(), Refusal> {
    held.add(spec);
    let digest = Sha256::digest(key.to_string());
    let start = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
    let (needs_ip, needs_ports) = (needs_cluster_ip(spec), needs_node_ports(spec));
    let wants_ports = spec.get("allocateLoadBalancerNodePorts") != Some(&Value::Bool(false));
    let Value::Object(fields) = spec else { return Ok(()) };
    if needs_ip && fields.get("clusterIP").is_none_or(|ip| matches!(ip.as_str(), None | Some(""))) {
        let free = CLUSTER_IPS.starting_at(start).find(|ip| !held.cluster_ips.contains(ip));
        let ip = free.ok_or(Refusal::Full("serviceIP"))?;
        held.cluster_ips.insert(ip);
        set_cluster_ip(fields, &Ipv4Addr::from_bits(ip).to_string());
    }
    let Some(Value::Array(ports)) = fields.get_mut("ports").filter(|_| needs_ports && wants_ports) else {
        return Ok(());
    };
    // What serves one port by several protocols, as DNS does, has one node port for them.
    let (mut of_port, mut own) = (BTreeMap::new(), BTreeSet::new());
    let about = |port: &Value| (port.get("port").and_then(Value::as_i64), text(&port["protocol"]).to_owned());
    for (port, number) in ports.iter().filter_map(|port| Some((port, node_port(port)?))) {
        let (served, protocol) = about(port);
        of_port.entry(served).or_insert(number);
        own.insert((number, protocol));
    }
    // One after the other: what was taken before one port is taken before the next.
    let mut numbers = NODE_PORTS.starting_at(start);
    for port in ports.iter_mut().filter(|port| node_port(port).is_none()) {
        let (served, protocol) = about(port);
        let shared =
            of_port.get(&served).copied().filter(|number| !own.contains(&(*number, protocol.clone())));
        let number = match shared {
            Some(number) => number,
            None => {
                let free = numbers.find(|number| !held.node_ports.contains(number));
                free.ok_or(Refusal::Full("nodePort"))?
            }
        };
        of_port.entry(served).or_insert(number);
        own.insert((number, protocol));
        held.node_ports.insert(number);
        if let Value::Object(port) = port {
            port.insert("nodePort".into(), number.into());
        }
    }
    Ok(())
}

/// Takes from a Service what `older` ones have, what nobody can have, and what is of no use to its type.
pub(crate) fn take_back(spec: &mut Value, older: &Held) {
    let (needs_ip, needs_ports) = (needs_cluster_ip(spec), needs_node_ports(spec));
    let ip = text(&spec["clusterIP"]).to_owned();
    let is_free = |ip: u32| CLUSTER_IPS.has(ip) && !older.cluster_ips.contains(&ip);
    let keeps_ip = needs_ip && (ip == HEADLESS || cluster_ip(spec).is_some_and(is_free));
    let Value::Object(fields) = spec else { return };
    match keeps_ip {
        // Edits of two sides merge field by field, and these two fields say the same.
        true => set_cluster_ip(fields, &ip),
        false => ["clusterIP", "clusterIPs"].into_iter().for_each(|field| drop(fields.remove(field))),
    }
    let mut own = BTreeSet::new();
    for port in fields.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten() {
        let Some(number) = node_port(port) else { continue };
        let is_free = NODE_PORTS.has(number) && !older.node_ports.contains(&number);
        let keeps = needs_ports && is_free && own.insert((text(&port["protocol"]).to_owned(), number));
        if let Some(port) = port.as_object_mut().filter(|_| !keeps) {
            port.remove("nodePort");
        }
    }
}

fn set_cluster_ip(fields: &mut Map<String, Value>, ip: &str) {
    fields.insert("clusterIP".into(), ip.into());
    fields.insert("clusterIPs".into(), json!([ip]));
}

fn cluster_ip(spec: &Value) -> Option<u32> {
    text(&spec["clusterIP"]).parse().ok().map(Ipv4Addr::to_bits)
}

/// The elements of `spec.ports`.
pub fn ports(spec: &Value) -> &[Value] {
    spec.get("ports").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests;
