//! Services joined with their EndpointSlices, and the endpoints that one node sends to.

use crate::Fault;
use crate::budget::{Budget, EXCEEDED_REASON, PUBLISHED_PORT, RULE, RULE_WITH_SETS};
use gaggle_sched::admission::security::{MIN_UNPRIVILEGED_PORT, Policy, check_service};
use gaggle_sched::allocator::SERVICE_CIDR;
use gaggle_sched::state::{Key, Store};
use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
const DEFAULT_AFFINITY_S: i32 = 10800;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
}

impl Protocol {
    /// `None` for SCTP.
    pub(crate) fn parse(name: Option<&str>) -> Option<Self> {
        match name {
            None | Some("TCP") => Some(Self::Tcp),
            Some("UDP") => Some(Self::Udp),
            Some(_) => None,
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Tcp { "tcp" } else { "udp" })
    }
}

pub(crate) fn port_number(number: i32) -> Option<u16> {
    u16::try_from(number).ok().filter(|port| *port > 0)
}

/// Who can use a frontend, and at which address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Entry {
    /// A cluster IP: for pods and the node itself.
    Cluster(Ipv4Addr),
    /// One of `externalIPs`: for everyone.
    External(Ipv4Addr),
    /// An address of the node, or all of them if unspecified: for everyone, once the port is held.
    Node(Ipv4Addr),
}

/// An address and port whose connections are spread over endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frontend {
    pub owner: Key,
    pub entry: Entry,
    pub protocol: Protocol,
    pub port: u16,
    pub(crate) endpoints: Vec<SocketAddrV4>,
    pub(crate) affinity_s: Option<i32>,
    /// `None`: any client.
    pub sources: Option<Vec<Ipv4Net>>,
}

impl Frontend {
    pub(crate) fn to(
        owner: Key,
        entry: Entry,
        protocol: Protocol,
        port: u16,
        endpoint: SocketAddrV4,
    ) -> Self {
        Self { owner, entry, protocol, port, endpoints: vec![endpoint], affinity_s: None, sources: None }
    }
}

/// The nodes as one of them sees them.
pub(crate) struct Locality<'a> {
    pub node: &'a str,
    pub alive: BTreeSet<&'a str>,
}

pub(crate) struct Backed {
    pub key: Key,
    pub service: Arc<Service>,
    pub(crate) slices: Vec<Arc<EndpointSlice>>,
    /// How it violates Pod Security. It may be older than the namespace's label.
    violation: Option<String>,
    /// Its namespace enforces Pod Security, or the node is confined.
    pub(crate) is_restricted: bool,
    /// Whether the node serves more than its cluster IP.
    is_published: bool,
}

/// All Services, oldest first: the oldest gets a port that several ask for.
pub(crate) fn list(store: &Store) -> Vec<Backed> {
    let mut slices: BTreeMap<Key, Vec<_>> = BTreeMap::new();
    for slice in store.list_as::<EndpointSlice>(None).into_iter().filter(|slice| slice.address_type == "IPv4")
    {
        if let Some(name) = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_NAME)) {
            let key = Key::of::<Service>(slice.metadata.namespace.clone().unwrap_or_default(), name);
            slices.entry(key).or_default().push(slice);
        }
    }
    let mut services = store.list_as::<Service>(None);
    services.sort_by_key(|service| service.metadata.creation_timestamp.clone());
    let backed = services.into_iter().map(|service| {
        let (namespace, name) = (service.metadata.namespace.clone(), service.metadata.name.clone());
        let key = Key::of::<Service>(namespace.unwrap_or_default(), name.unwrap_or_default());
        let violation = check_service(store, &service).err();
        let is_restricted = Policy::of(store, &service.metadata).is_some();
        Backed {
            slices: slices.remove(&key).unwrap_or_default(),
            key,
            service,
            violation,
            is_restricted,
            is_published: true,
        }
    });
    backed.collect()
}

/// Removes the Services that their namespace has no budget for. Returns all that is not served.
pub(crate) fn admit(services: &mut Vec<Backed>) -> Vec<Fault> {
    let mut budget = Budget::default();
    let mut faults = Vec::new();
    services.retain(|service| {
        let mut report = |reason, message| faults.push(Fault { about: service.key.clone(), reason, message });
        if let Some(violation) = &service.violation {
            report("NotPublished", format!("its external IPs and low ports are not published: it {violation}"));
        }
        let fits = budget.spend(&service.key.namespace, service.cost()).is_ok();
        if !fits {
            let message = "it is not served, since the namespace's Services are too large for a node; use fewer ports, \
                           external IPs or endpoints";
            report(EXCEEDED_REASON, message.into());
        }
        fits
    });
    faults
}

/// Limits the Services to what a confined node serves: cluster IPs in the Service range. Returns all that is not served.
pub(crate) fn confine(services: &mut Vec<Backed>) -> Vec<Fault> {
    let range = SERVICE_CIDR.parse::<Ipv4Net>().ok();
    let mut faults = Vec::new();
    services.retain_mut(|service| {
        let mut report = |message| faults.push(Fault { about: service.key.clone(), reason: "NotPublished", message });
        if service.cluster_ip().is_some_and(|address| !range.is_some_and(|range| range.contains(&address))) {
            report(format!("confined nodes do not serve it, since its cluster IP is not in {SERVICE_CIDR}; create it again"));
            return false;
        }
        let is_external = |spec: &ServiceSpec| is_balanced(spec) || spec.external_ips.iter().flatten().next().is_some();
        if service.service.spec.iter().any(is_external) || service.ports().any(|port| port.node_port.is_some()) {
            report("confined nodes serve only its cluster IP; for its other ports, use the address of another node".into());
        }
        service.is_restricted = true;
        service.is_published = false;
        true
    });
    faults
}

pub(crate) fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) != Some(false)
}

pub(crate) fn address(endpoint: &Endpoint) -> Option<Ipv4Addr> {
    endpoint.addresses.first()?.parse().ok()
}

/// Whether the nodes act as this Service's load balancer.
pub(crate) fn is_balanced(spec: &ServiceSpec) -> bool {
    spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
}

impl Backed {
    pub(crate) fn cluster_ip(&self) -> Option<Ipv4Addr> {
        self.service.spec.as_ref()?.cluster_ip.as_ref()?.parse().ok()
    }

    pub(crate) fn ports(&self) -> impl Iterator<Item = &ServicePort> {
        self.service.spec.iter().flat_map(|spec| spec.ports.iter().flatten())
    }

    /// At least the cost of its [`frontends`](Self::frontends), without making them.
    fn cost(&self) -> usize {
        let Some(spec) = &self.service.spec else { return 0 };
        let endpoints: usize = self.slices.iter().map(|slice| slice.endpoints.len()).sum();
        let has_affinity = spec.session_affinity.as_deref() == Some("ClientIP");
        let frontend = RULE + endpoints * if has_affinity { RULE_WITH_SETS } else { RULE };
        let shared = spec.external_ips.as_ref().map_or(0, Vec::len) + usize::from(is_balanced(spec));
        let published = self.ports().map(|port| shared + usize::from(port.node_port.is_some()));
        published.map(|count| frontend + count * (frontend + PUBLISHED_PORT)).fold(0, usize::saturating_add)
    }

    /// Every endpoint of a port, ready or not.
    pub(crate) fn endpoints(&self, port: &ServicePort) -> Vec<(&Endpoint, SocketAddrV4)> {
        let name = port.name.as_deref().unwrap_or_default();
        let mut found = Vec::new();
        for slice in &self.slices {
            let same =
                slice.ports.iter().flatten().find(|one| one.name.as_deref().unwrap_or_default() == name);
            let Some(number) = same.and_then(|same| port_number(same.port?)) else { continue };
            let endpoints = slice.endpoints.iter();
            found.extend(endpoints.filter_map(|one| Some((one, SocketAddrV4::new(address(one)?, number)))));
        }
        found
    }

    /// The first of these that is not empty: ready endpoints on live nodes, draining ones on live nodes, any ready.
    pub(crate) fn usable(
        &self,
        port: &ServicePort,
        policy: Option<&str>,
        nodes: &Locality,
    ) -> Vec<SocketAddrV4> {
        let mut all = self.endpoints(port);
        if policy == Some("Local") {
            all.retain(|(endpoint, _)| endpoint.node_name.as_deref() == Some(nodes.node));
        }
        let rank = |endpoint: &Endpoint| {
            let alive = endpoint.node_name.as_deref().is_none_or(|node| nodes.alive.contains(node));
            let drains = endpoint.conditions.as_ref().is_some_and(|conditions| {
                conditions.serving == Some(true) && conditions.terminating == Some(true)
            });
            match (is_ready(endpoint), alive) {
                (true, true) => Some(0),
                (false, true) if drains => Some(1),
                (true, false) => Some(2),
                (false, _) => None,
            }
        };
        let best = all.iter().filter_map(|(endpoint, _)| rank(endpoint)).min();
        let chosen = all.iter().filter(|(endpoint, _)| best.is_some() && rank(endpoint) == best);
        chosen.map(|(_, address)| *address).collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(crate) fn frontends(&self, nodes: &Locality) -> Vec<Frontend> {
        let (Some(spec), Some(cluster_ip)) = (&self.service.spec, self.cluster_ip()) else {
            return Vec::new();
        };
        let timeout =
            spec.session_affinity_config.as_ref().and_then(|it| it.client_ip.as_ref()?.timeout_seconds);
        let affinity_s = (spec.session_affinity.as_deref() == Some("ClientIP"))
            .then(|| timeout.unwrap_or(DEFAULT_AFFINITY_S).max(1));
        let ranges = spec.load_balancer_source_ranges.as_ref().filter(|ranges| !ranges.is_empty());
        let ranges: Option<Vec<Ipv4Net>> =
            ranges.map(|ranges| ranges.iter().filter_map(|range| range.trim().parse().ok()).collect());
        let mut frontends = Vec::new();
        for port in self.ports() {
            let Some(protocol) = Protocol::parse(port.protocol.as_deref()) else { continue };
            let mut add = |entry, number, policy: &Option<String>, sources| {
                frontends.extend(port_number(number).map(|number| Frontend {
                    owner: self.key.clone(),
                    entry,
                    protocol,
                    port: number,
                    endpoints: self.usable(port, policy.as_deref(), nodes),
                    affinity_s,
                    sources,
                }));
            };
            let (everywhere, external) = (Entry::Node(Ipv4Addr::UNSPECIFIED), &spec.external_traffic_policy);
            add(Entry::Cluster(cluster_ip), port.port, &spec.internal_traffic_policy, None);
            if !self.is_published {
                continue;
            }
            let external_ips = spec.external_ips.iter().flatten().filter(|_| self.violation.is_none());
            for address in external_ips.filter_map(|text| text.parse().ok()) {
                add(Entry::External(address), port.port, external, None);
            }
            if let Some(number) = port.node_port.filter(|number| !is_balanced(spec) || *number != port.port) {
                add(everywhere, number, external, ranges.clone());
            }
            if is_balanced(spec) && (self.violation.is_none() || port.port >= MIN_UNPRIVILEGED_PORT.into()) {
                add(everywhere, port.port, external, ranges.clone());
            }
        }
        frontends
    }
}
