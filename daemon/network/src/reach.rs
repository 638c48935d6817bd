//! What a pod would reach, for the connections that the daemon makes on a workflow's behalf.
//!
//! The kernel cannot tell whose they are, so names and NetworkPolicies are applied here, with the code that makes the
//! zone and the rules. A connection to an isolated pod then comes from [`subnet::checked_source`], which the rules admit.

use crate::dns::zone::{self, Lookup, Zone};
use crate::node::recorded_addresses;
use crate::pods::{LocalPod, Pods, pod_address};
use crate::policy::{self, Direction};
use crate::rules::DOCKER_BRIDGES;
use crate::services::{self, Entry, Locality, Protocol};
use crate::subnet;
use gaggle_base::network::{API_SERVICE, CLUSTER_DOMAIN};
use gaggle_base::web::{Error, Name, Reach, Way};
use gaggle_sched::state::{Key, Store, View, resource_of};
use hickory_proto::rr::{RData, RecordType};
use ipnet::{IpNet, Ipv4Net};
use k8s_openapi::api::core::v1::{Node, Pod};
use nix::ifaddrs::InterfaceAddress;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

const MAX_ALIASES: usize = 8;

/// A pod on this node, which need not exist.
pub(crate) struct Caller {
    pub view: View,
    pub pods: Arc<Pods>,
    pub subnet: Ipv4Net,
    pub pod: Arc<Pod>,
}

impl Reach for Caller {
    fn lookup(&self, host: &str) -> Result<Name, Error> {
        self.view.read(|store| lookup(store, &self.pod, host))
    }

    fn admit(&self, to: Option<SocketAddr>) -> Result<Way, Error> {
        let interfaces = nix::ifaddrs::getifaddrs()
            .map_err(|error| Error::Unavailable(format!("cannot list this node's addresses: {error}")))?;
        let interfaces: Vec<_> = interfaces.collect();
        let addresses = interfaces
            .iter()
            .filter_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip()))
            .collect();
        let protected =
            self.pods.confinement.is_confined().then(|| interfaces.iter().filter_map(protected_by).collect());
        self.view.read(|store| {
            let local = self.pods.local(store, node_of(&self.pod), self.subnet);
            Surroundings { store, pod: &self.pod, subnet: self.subnet, local, addresses, protected }.admit(to)
        })
    }
}

/// An interface's address or, for a bridge of Docker, its whole network.
fn protected_by(interface: &InterfaceAddress) -> Option<IpNet> {
    let ip = |address: Option<nix::sys::socket::SockaddrStorage>| {
        let address = address?;
        address
            .as_sockaddr_in()
            .map(|v4| IpAddr::from(v4.ip()))
            .or(address.as_sockaddr_in6().map(|v6| v6.ip().into()))
    };
    let address = ip(interface.address)?;
    match DOCKER_BRIDGES.iter().any(|name| interface.interface_name.starts_with(name)) {
        true => IpNet::with_netmask(address, ip(interface.netmask)?).ok(),
        false => Some(address.into()),
    }
}

fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

fn namespace_of(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or_default()
}

fn lookup(store: &Store, pod: &Pod, host: &str) -> Result<Name, Error> {
    let mut aliases = pod.spec.iter().flat_map(|spec| spec.host_aliases.iter().flatten());
    let alias = aliases.find(|alias| alias.hostnames.iter().flatten().any(|name| name == host));
    if let Some(address) = alias.and_then(|alias| alias.ip.parse().ok()) {
        return Ok(Name::Cluster(vec![address]));
    }
    let zone = Zone::of(&services::list(store), &recorded_addresses(store), node_of(pod));
    let find =
        |name: &str| zone::absolute(name).map_or(Lookup::Outside, |name| zone.lookup(&name, RecordType::A));
    let domains = [format!("{}.svc.", namespace_of(pod)), "svc.".into(), String::new()];
    let searched = domains.iter().map(|domain| format!("{host}.{domain}{CLUSTER_DOMAIN}"));
    let mut searched = searched.filter(|_| !host.ends_with('.'));
    let found = searched.find(|name| matches!(find(name), Lookup::Found(records) if !records.is_empty()));
    let mut name = found.unwrap_or_else(|| host.into());
    for _ in 0..MAX_ALIASES {
        let records = match find(&name) {
            Lookup::Outside => return Ok(Name::Outside(name)),
            Lookup::Found(records) => records,
            Lookup::NoSuchName => break,
        };
        if let [RData::CNAME(alias)] = records.as_slice() {
            name = alias.0.to_ascii();
            continue;
        }
        let addresses: Vec<IpAddr> = records.iter().filter_map(RData::ip_addr).collect();
        if addresses.is_empty() {
            break;
        }
        return Ok(Name::Cluster(addresses));
    }
    Err(Error::Unavailable(format!("cannot resolve {host}: the Service does not exist, or has no ready pod")))
}

/// A pod and its node.
struct Surroundings<'a> {
    store: &'a Store,
    pod: &'a Arc<Pod>,
    subnet: Ipv4Net,
    local: Vec<LocalPod>,
    /// Those of the node's interfaces.
    addresses: Vec<Ipv4Addr>,
    /// What a confined node keeps workflows away from; `None` on other nodes.
    protected: Option<Vec<IpNet>>,
}

impl Surroundings<'_> {
    fn admit(&self, to: Option<SocketAddr>) -> Result<Way, Error> {
        // A connection to an IPv4-mapped address is one to that IPv4 address.
        let to = to.map(|to| SocketAddr::new(to.ip().to_canonical(), to.port()));
        to.map_or(Ok(()), |to| self.check_protected(to.ip()))?;
        let source = subnet::checked_source(self.subnet);
        let caller = || {
            let key =
                Key::of::<Pod>(namespace_of(self.pod), self.pod.metadata.name.clone().unwrap_or_default());
            LocalPod { key, address: source, pod: self.pod.clone() }
        };
        let Some(SocketAddr::V4(to)) = to else {
            // Policies name only IPv4 addresses.
            let is_isolated = policy::isolation(self.store, &[caller()]).isolates(Direction::Egress, source);
            let to = to.map_or("a host that this node cannot resolve".into(), |to| to.to_string());
            return if is_isolated { Err(forbidden(namespace_of(self.pod), &to)) } else { Ok(Way::Outside) };
        };
        let translated = self.translate(to)?;
        let mut ends = vec![caller()];
        let targets = translated.clone().unwrap_or_else(|| vec![to]);
        ends.extend(self.pods_at(&targets));
        let isolation = policy::isolation(self.store, &ends);
        // The kernel chooses among a Service's endpoints, so all must be allowed.
        for target in &targets {
            self.check_protected((*target.ip()).into())?;
            let allows = |direction| isolation.allows(direction, Protocol::Tcp, source, *target);
            let receiver = ends[1..].iter().find(|pod| pod.address == *target.ip());
            if !allows(Direction::Egress) {
                return Err(forbidden(namespace_of(self.pod), &target.to_string()));
            }
            if let Some(pod) = receiver.filter(|_| !allows(Direction::Ingress)) {
                return Err(forbidden(&pod.key.namespace, &target.to_string()));
            }
        }
        let needs_source = targets.iter().any(|target| isolation.isolates(Direction::Ingress, *target.ip()));
        let is_inside = translated.is_some() || ends.len() > 1 || to.ip() == &API_SERVICE.ip();
        Ok(if is_inside { Way::Cluster { source: needs_source.then_some(source) } } else { Way::Outside })
    }

    fn check_protected(&self, address: IpAddr) -> Result<(), Error> {
        if self.protected.iter().flatten().any(|network| network.contains(&address)) {
            return Err(Error::Forbidden(format!(
                "{address} is on the machine of the confined node {}: use a Service, or run the step on another node",
                node_of(self.pod)
            )));
        }
        Ok(())
    }

    /// The endpoints to which this node's rules send a connection, or `None` if they leave it alone.
    fn translate(&self, to: SocketAddrV4) -> Result<Option<Vec<SocketAddrV4>>, Error> {
        let mut services = services::list(self.store);
        if self.protected.is_some() {
            services::confine(&mut services);
        }
        let nodes =
            self.store.list(&resource_of::<Node>(), None).map(|(key, _)| key.name).collect::<Vec<_>>();
        let nodes = Locality { node: node_of(self.pod), alive: nodes.iter().map(String::as_str).collect() };
        let is_own = self.addresses.contains(to.ip())
            || [subnet::gateway(self.subnet), subnet::checked_source(self.subnet)].contains(to.ip());
        let host_ports = self.local.iter().flat_map(LocalPod::host_ports);
        let frontends = host_ports.chain(services.iter().flat_map(|service| service.frontends(&nodes)));
        let frontends = frontends.filter(|frontend| {
            let is_there = match frontend.entry {
                Entry::Node(address) if address.is_unspecified() => is_own,
                Entry::Cluster(address) | Entry::External(address) | Entry::Node(address) => {
                    address == *to.ip()
                }
            };
            is_there && frontend.protocol == Protocol::Tcp && frontend.port == to.port()
        });
        let endpoints: Vec<_> = frontends.flat_map(|frontend| frontend.endpoints).collect();
        match services.iter().find(|service| service.cluster_ip() == Some(*to.ip())) {
            _ if to.ip() == &API_SERVICE.ip() => Ok(None),
            Some(service) if endpoints.is_empty() => Err(Error::Unavailable(format!(
                "the Service {}/{} has no ready pod for port {}",
                service.key.namespace,
                service.key.name,
                to.port()
            ))),
            _ => Ok((!endpoints.is_empty()).then_some(endpoints)),
        }
    }

    fn pods_at(&self, targets: &[SocketAddrV4]) -> Vec<LocalPod> {
        let is_target = |address: Ipv4Addr| targets.iter().any(|target| *target.ip() == address);
        if !targets.iter().any(|target| subnet::is_pod_address(*target.ip())) {
            return Vec::new();
        }
        let all = self.store.list(&resource_of::<Pod>(), None);
        let running = all.filter(|(_, pod)| pod.node().is_some() && !pod.is_finished());
        let reported = running.filter_map(|(key, pod)| {
            let pod = pod.typed::<Pod>()?;
            Some(LocalPod { key, address: pod_address(&pod)?, pod })
        });
        let local =
            self.local.iter().map(|one| LocalPod { key: one.key.clone(), pod: one.pod.clone(), ..*one });
        local.chain(reported).filter(|pod| is_target(pod.address)).collect()
    }
}

fn forbidden(namespace: &str, to: &str) -> Error {
    Error::Forbidden(format!(
        "the NetworkPolicies of the namespace {namespace} do not let this step connect to {to}: add a rule that allows it"
    ))
}

#[cfg(test)]
mod tests;
