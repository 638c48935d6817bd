//! The records of the cluster domain, as the Kubernetes DNS specification 1.1.0 defines them, and the nodes' names.

use crate::services::{self, Backed, port_number};
use gaggle_base::network::CLUSTER_DOMAIN;
use hickory_proto::rr::rdata::{A, CNAME, PTR, SRV, TXT};
use hickory_proto::rr::{Name, RData, RecordType};
use k8s_openapi::api::discovery::v1::Endpoint;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::Ipv4Addr;

const SCHEMA_VERSION: &str = "1.1.0";

/// Names are in lower case and without the final dot.
#[derive(Default)]
pub(crate) struct Zone {
    records: HashMap<String, HashSet<RData>>,
    nodes: HashMap<String, Ipv4Addr>,
    pub(crate) own_address: Option<Ipv4Addr>,
}

pub(crate) enum Lookup {
    /// Empty if the name exists without records.
    Found(Vec<RData>),
    NoSuchName,
    Outside,
}

pub(crate) fn absolute(name: &str) -> Option<Name> {
    Name::from_ascii(format!("{}.", name.trim_end_matches('.'))).ok()
}

fn is_inside(name: &str) -> bool {
    name.strip_suffix(CLUSTER_DOMAIN).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn dashed(address: Ipv4Addr) -> String {
    address.to_string().replace('.', "-")
}

impl Zone {
    /// `nodes` has each node's addresses, the best first.
    pub(crate) fn of(services: &[Backed], nodes: &BTreeMap<String, Vec<Ipv4Addr>>, own_node: &str) -> Self {
        // A node may have kept the default host name.
        let named = nodes.iter().filter(|(name, _)| name.split('.').next() != Some("localhost"));
        let mut zone = Self {
            records: HashMap::new(),
            nodes: named.filter_map(|(name, addresses)| Some((name.clone(), *addresses.first()?))).collect(),
            own_address: nodes.get(own_node).and_then(|addresses| addresses.first().copied()),
        };
        zone.add(&format!("dns-version.{CLUSTER_DOMAIN}"), RData::TXT(TXT::new(vec![SCHEMA_VERSION.into()])));
        services.iter().for_each(|service| zone.add_service(service));
        zone
    }

    pub(crate) fn lookup(&self, name: &Name, wanted: RecordType) -> Lookup {
        let name = name.to_ascii().to_ascii_lowercase();
        let name = name.trim_end_matches('.');
        if let Some(records) = self.records.get(name) {
            return Lookup::Found(records.iter().cloned().collect());
        }
        if let Some(address) = self.nodes.get(name).filter(|_| wanted.is_ip_addr()) {
            return Lookup::Found(vec![RData::A(A(*address))]);
        }
        // A pod tries a Service's full name with the desktop's search domains first, which must not need an upstream.
        if ["svc", "pod"].iter().any(|kind| name.contains(&format!(".{kind}.{CLUSTER_DOMAIN}."))) {
            return Lookup::NoSuchName;
        }
        if !is_inside(name) {
            return Lookup::Outside;
        }
        // `10-112-0-5.NAMESPACE.pod`
        let pod = name.strip_suffix(&format!(".pod.{CLUSTER_DOMAIN}")).and_then(|rest| rest.split_once('.'));
        let pod = pod.filter(|(_, namespace)| !namespace.contains('.'));
        match pod.and_then(|(address, _)| address.replace('-', ".").parse().ok()) {
            Some(address) => Lookup::Found(vec![RData::A(A(address))]),
            None => Lookup::NoSuchName,
        }
    }

    fn add(&mut self, name: &str, record: RData) {
        self.records.entry(name.to_owned()).or_default().insert(record);
        let mut name = name;
        while let Some((_, parent)) = name.split_once('.')
            && is_inside(parent)
            && !self.records.contains_key(parent)
        {
            self.records.insert(parent.to_owned(), HashSet::new());
            name = parent;
        }
    }

    fn add_host(&mut self, name: &str, address: Ipv4Addr) {
        self.add(name, RData::A(A(address)));
        if let Some(target) = absolute(name) {
            let [a, b, c, d] = address.octets();
            self.add(&format!("{d}.{c}.{b}.{a}.in-addr.arpa"), RData::PTR(PTR(target)));
        }
    }

    fn add_service(&mut self, backed: &Backed) {
        let Some(spec) = &backed.service.spec else { return };
        let name = format!("{}.{}.svc.{CLUSTER_DOMAIN}", backed.key.name, backed.key.namespace);
        if spec.type_.as_deref() == Some("ExternalName") {
            if let Some(target) = spec.external_name.as_deref().and_then(absolute) {
                self.add(&name, RData::CNAME(CNAME(target)));
            }
            return;
        }
        let host = |endpoint: &Endpoint, address| {
            format!("{}.{name}", endpoint.hostname.clone().unwrap_or_else(|| dashed(address)))
        };
        let cluster_ip = backed.cluster_ip();
        if let Some(address) = cluster_ip {
            self.add_host(&name, address);
        }
        for endpoint in backed.slices.iter().flat_map(|slice| &slice.endpoints) {
            let Some(address) = services::address(endpoint).filter(|_| services::is_ready(endpoint)) else {
                continue;
            };
            if cluster_ip.is_none() {
                self.add(&name, RData::A(A(address)));
            }
            if cluster_ip.is_none() || endpoint.hostname.is_some() {
                self.add_host(&host(endpoint, address), address);
            }
        }
        for port in backed.ports() {
            let Some(port_name) = port.name.as_deref().filter(|name| !name.is_empty()) else { continue };
            let protocol = port.protocol.as_deref().unwrap_or("TCP").to_ascii_lowercase();
            let targets: Vec<(String, u16)> = match cluster_ip {
                Some(_) => port_number(port.port).map(|number| (name.clone(), number)).into_iter().collect(),
                None => {
                    let ready = backed.endpoints(port).into_iter().filter(|(one, _)| services::is_ready(one));
                    ready.map(|(endpoint, at)| (host(endpoint, *at.ip()), at.port())).collect()
                }
            };
            for (target, number) in targets {
                if let Some(target) = absolute(&target) {
                    let record = RData::SRV(SRV::new(0, 100, number, target));
                    self.add(&format!("_{port_name}._{protocol}.{name}"), record);
                }
            }
        }
    }
}
