//! The loop that keeps routes, rules, ports and names in line with the local replica and gossip.

use super::Config;
use super::recorded::{claim, recorded_addresses, recorded_subnets};
use crate::dns::{self, zone::Zone};
use crate::host::links::{Links, Routes};
use crate::host::routing::Table;
use crate::host::{conntrack, firewall};
use crate::pods::{LocalPod, Pods, Reload};
use crate::rules::{self, Ruleset};
use crate::services::{self, Entry, Frontend, Locality, Protocol};
use crate::subnet::{self, Claim};
use crate::{Fault, ingress, policy, ports, tunnel};
use gaggle_base::network::{API_SERVICE, DNS_ADDRESS};
use gaggle_sched::allocator::API_ADDRESS;
use gaggle_sched::controller::Note;
use gaggle_sched::state::{Change, Key, Seen, resource_of};
use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

/// How often the desktop's networks and firewall are checked, and taken ports tried again.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// Changes within this time are applied together.
const MIN_PAUSE: Duration = Duration::from_millis(20);

pub struct Node {
    config: Config,
    links: Links,
    pods: Arc<Pods>,
    owners: watch::Sender<tunnel::Owners>,
    claim: Claim,
    routes: Routes,
    zone: watch::Sender<Arc<Zone>>,
    dns: dns::Server,
    ports: ports::Ports,
    proxy: ingress::Proxy,
    /// What the kernel has.
    loaded: Option<Ruleset>,
    flows: conntrack::Flows,
    with_host_ports: BTreeSet<Key>,
    reported: BTreeSet<Fault>,
    check_failure: Option<String>,
    /// How the desktop's own routing gets in the way.
    routing_problem: Option<String>,
}

fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|last| std::mem::replace(last, value) != *last);
}

impl Node {
    pub async fn new(
        config: Config,
        links: Links,
        pods: Arc<Pods>,
        owners: watch::Sender<tunnel::Owners>,
    ) -> io::Result<Self> {
        let mut routes = links.routes().await?;
        // A lost file costs nothing but the claim's age: the choice starts from the node's key.
        let saved =
            std::fs::read(&config.file).ok().and_then(|text| serde_json::from_slice::<Claim>(&text).ok());
        let saved =
            saved.filter(|saved| subnet::parse(&saved.subnet.addr().to_string()) == Some(saved.subnet));
        let claim = claim(&config, saved, &routes).await?;
        let (gateway, zone) = (subnet::gateway(claim.subnet), watch::Sender::default());
        links.set_gateway(&mut routes, gateway).await?;
        let node = Self {
            dns: dns::Server::start(gateway, zone.subscribe()).await?,
            config,
            links,
            pods,
            owners,
            claim,
            routes,
            zone,
            ports: Default::default(),
            proxy: Default::default(),
            loaded: None,
            flows: Default::default(),
            with_host_ports: BTreeSet::new(),
            reported: BTreeSet::new(),
            check_failure: None,
            routing_problem: None,
        };
        node.announce();
        Ok(node)
    }

    fn announce(&self) {
        let is_enabled = self.pods.disabled.get().is_none();
        publish(&self.pods.subnet, is_enabled.then(|| self.claim.subnet.network()));
        publish(&self.config.labels, subnet::labels(self.claim, &self.routes.foreign));
    }

    pub async fn run(mut self, mut reloads: mpsc::Receiver<Reload>) {
        let (mut revisions, mut peers) = (self.config.view.subscribe(), self.config.peers.clone());
        let (mut seen, mut checks) = (self.config.view.seen(), tokio::time::interval(CHECK_EVERY));
        checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let mut waiting = Vec::new();
            let is_due = tokio::select! {
                _ = checks.tick() => {
                    self.check_failure = self.check().await.err().map(|error| error.to_string());
                    true
                }
                1.. = reloads.recv_many(&mut waiting, super::RELOADS_WAITING) => true,
                Ok(()) = peers.changed() => true,
                Ok(()) = revisions.changed() => false,
            };
            let began = Instant::now();
            if self.take_changes(&mut seen) || is_due {
                let result = self.reconcile().await.map_err(|error| error.to_string());
                self.pods.loaded.store(self.loaded.is_some(), Ordering::Relaxed);
                self.report(result.as_ref().err());
                waiting.into_iter().for_each(|done| drop(done.send(result.clone())));
            }
            // At most half of a core, however fast the cluster changes.
            tokio::time::sleep(began.elapsed().clamp(MIN_PAUSE, Duration::from_secs(1))).await;
        }
    }

    /// Whether anything that matters here has changed.
    fn take_changes(&self, seen: &mut Seen) -> bool {
        self.config.view.read(|store| {
            let has_policies = store.count(&resource_of::<NetworkPolicy>()) > 0;
            let has_ingresses = store.count(&resource_of::<Ingress>()) > 0;
            let matters = |change: &Arc<Change>| match change.key.resource.as_str() {
                "services" | "nodes" | "namespaces" | "endpointslices.discovery.k8s.io" => true,
                "pods" => has_policies || self.with_host_ports.contains(&change.key),
                "secrets" => has_ingresses,
                other => other.ends_with(".networking.k8s.io"),
            };
            let changes = store.changes_since(std::mem::replace(seen, store.seen()));
            changes.ok().is_none_or(|changes| changes.iter().any(matters))
        })
    }

    /// Notices what others have changed on the desktop.
    async fn check(&mut self) -> io::Result<()> {
        if self.loaded.is_some() && !firewall::is_loaded().await {
            self.loaded = None;
        }
        self.routes = self.links.routes().await?;
        firewall::add_exceptions().await
    }

    async fn reconcile(&mut self) -> io::Result<()> {
        self.claim = claim(&self.config, Some(self.claim), &self.routes).await?;
        let (subnet, gateway) = (self.claim.subnet, subnet::gateway(self.claim.subnet));
        self.links.set_gateway(&mut self.routes, gateway).await?;
        if *self.dns.udp.ip() != gateway {
            self.dns = dns::Server::start(gateway, self.zone.subscribe()).await?;
        }
        self.announce();

        let (peers, name) = (self.config.peers.borrow().clone(), self.config.node.clone());
        // The oldest claim comes last and wins.
        let mut claims: Vec<_> = peers.iter().filter_map(|peer| Some((peer.claim()?, peer))).collect();
        claims.sort_by_key(|(claim, peer)| (peer.alive, std::cmp::Reverse((claim.since_s, peer.id.clone()))));
        let mut owners: BTreeMap<_, _> =
            claims.iter().map(|(it, peer)| (it.subnet, peer.id.clone())).collect();
        owners.remove(&subnet);
        let of_peers: Vec<Ipv4Net> = owners.keys().copied().collect();
        let mut tunnelled: BTreeSet<Ipv4Net> = of_peers.iter().copied().chain([subnet]).collect();
        publish(&self.owners, owners);

        let alive = peers.iter().filter(|peer| peer.alive).map(|peer| peer.name.as_str());
        let nodes = Locality { node: &name, alive: alive.chain([name.as_str()]).collect() };
        let state = self.config.view.read(|store| {
            // Until the replica is loaded, the rules of the previous run are the better ones.
            store.lineage()?;
            tunnelled.extend(recorded_subnets(store));
            let mut services = services::list(store);
            let faults = services::admit(&mut services);
            let local = self.pods.local(store, &name, subnet);
            let routes = Arc::new(ingress::routes::Routes::of(store, &services, &nodes));
            Some((policy::isolation(store, &local), services, faults, local, routes))
        });
        let Some((isolation, services, mut faults, local, routes)) = state else { return Ok(()) };
        let addresses = self.config.view.read(recorded_addresses);
        let announced = peers.iter().flat_map(subnet::Peer::ipv4_addresses);
        let of_nodes = addresses.values().flatten().copied().chain(announced).collect();

        let mut frontends = self.own_frontends();
        frontends.extend(local.iter().flat_map(LocalPod::host_ports));
        let with_host_ports = local.iter().filter(|pod| pod.host_ports().next().is_some());
        self.with_host_ports = with_host_ports.map(|pod| pod.key.clone()).collect();
        let others = services.iter().filter(|one| one.cluster_ip() != Some(Ipv4Addr::from_bits(API_ADDRESS)));
        frontends.extend(others.flat_map(|service| service.frontends(&nodes)));
        let mut taken = self.ports.hold(&mut frontends, &of_nodes).await;
        taken.extend(self.proxy.serve(routes.clone()).await);
        faults.extend(taken.into_iter().map(|(about, why)| Fault {
            about,
            reason: "PortInUse",
            message: format!("node {name} cannot publish {why}; free the port or choose another"),
        }));
        let invalid = routes.faults.iter().cloned();
        faults.extend(invalid.map(|(about, message)| Fault { about, reason: "InvalidIngress", message }));
        self.emit(faults.into_iter().chain(isolation.faults.iter().cloned()).collect());

        let cluster_ips = services.iter().filter_map(services::Backed::cluster_ip).chain([DNS_ADDRESS]);
        let is_free = |network: Ipv4Net| !subnet::overlaps(&self.routes.foreign, network);
        let cluster_ips: BTreeSet<_> = cluster_ips.filter(|address| is_free((*address).into())).collect();
        tunnelled.extend(cluster_ips.iter().map(|address| Ipv4Net::from(*address)));
        let table = |network| if is_free(network) { Table::Main } else { Table::Pods };
        let tunnelled = tunnelled.into_iter().map(|network| (table(network), network)).collect();
        let loaded = self.load(rules::render(subnet, &frontends, &cluster_ips, &isolation)).await;
        self.zone.send_replace(Arc::new(Zone::of(&services, &addresses, &name)));
        self.links.set_tunnelled(&mut self.routes, gateway, &tunnelled).await.and(loaded)?;
        self.links.set_rules(Some(subnet)).await?;
        self.routing_problem = self.find_routing_problem(&of_peers).await?;
        self.delete_stale_flows(&frontends).await
    }

    async fn find_routing_problem(&self, of_peers: &[Ipv4Net]) -> io::Result<Option<String>> {
        if !self.links.is_routed(self.claim.subnet).await? {
            let problem = "this node's pods are cut off by a routing rule ahead of gaggle's, probably a VPN's; see \
                           `ip rule`, and exempt 10.96.0.0/11 and 198.18.0.0/15 from the VPN";
            return Ok(Some(problem.into()));
        }
        let overlapping = self.routes.foreign.iter().find(|network| subnet::overlaps(of_peers, **network));
        Ok(overlapping.map(|network| {
            format!(
                "this desktop's route to {network} overlaps other nodes' pod subnets, so only its pods reach their pods, \
                 and its Ingress and published ports do not; use another node for those"
            )
        }))
    }

    /// DNS and the API, which every node serves to its own pods.
    fn own_frontends(&self) -> Vec<Frontend> {
        let owner = Key::of::<Service>("default", "kubernetes");
        let to = |ip, protocol, port, at| Frontend::to(owner.clone(), Entry::Cluster(ip), protocol, port, at);
        let mut frontends = vec![
            to(DNS_ADDRESS, Protocol::Udp, dns::PORT, self.dns.udp),
            to(DNS_ADDRESS, Protocol::Tcp, dns::PORT, self.dns.tcp),
        ];
        let api = match self.config.api.ip() {
            ip if ip.is_unspecified() => subnet::gateway(self.claim.subnet),
            IpAddr::V4(ip) if !ip.is_loopback() => ip,
            _ => return frontends,
        };
        let api = SocketAddrV4::new(api, self.config.api.port());
        // Programs written before there were Services use the name with the API's own port.
        let ports = [API_SERVICE.port(), api.port()];
        frontends.extend(ports.map(|port| to(Ipv4Addr::from_bits(API_ADDRESS), Protocol::Tcp, port, api)));
        frontends
    }

    async fn load(&mut self, rules: Ruleset) -> io::Result<()> {
        let previous = self.loaded.take();
        if previous.as_ref() != Some(&rules) {
            let loaded = firewall::load(&rules.script(previous.as_ref())).await;
            if loaded.is_err() && previous.is_some() {
                // Someone else has changed the table.
                firewall::load(&rules.script(None)).await?;
            } else {
                loaded?;
            }
        }
        self.loaded = Some(rules);
        Ok(())
    }

    async fn delete_stale_flows(&mut self, frontends: &[Frontend]) -> io::Result<()> {
        let udp = frontends.iter().rev().filter(|one| one.protocol == Protocol::Udp);
        let flows: conntrack::Flows = udp.map(|one| ((one.entry, one.port), one.endpoints.clone())).collect();
        let changed =
            flows.keys().chain(self.flows.keys()).filter(|key| flows.get(key) != self.flows.get(key));
        let changed: conntrack::Flows =
            changed.map(|key| (*key, flows.get(key).cloned().unwrap_or_default())).collect();
        if !changed.is_empty() {
            tokio::task::spawn_blocking(move || conntrack::delete_stale(&changed)).await??;
        }
        self.flows = flows;
        Ok(())
    }

    /// Emits an Event for each fault when it appears.
    fn emit(&mut self, mut faults: BTreeSet<Fault>) {
        faults.retain(|fault @ Fault { about, reason, message }| {
            self.reported.contains(fault)
                || self.config.notes.try_send(Note::warning(about, "network", reason, message)).is_ok()
        });
        self.reported = faults;
    }

    fn report(&self, failure: Option<&String>) {
        let failures = failure.into_iter().chain(&self.check_failure);
        let mut problems: Vec<_> =
            failures.map(|why| format!("this node's pod network is impaired: {why}")).collect();
        problems.extend(self.routing_problem.clone());
        problems.extend(self.pods.disabled.get().map(|why| format!("new pods have no pod network: {why}")));
        for problem in problems.iter().filter(|problem| !self.config.problems.borrow().contains(problem)) {
            tracing::warn!("{problem}");
        }
        let peers = self.config.peers.borrow();
        let without = peers.iter().filter(|peer| peer.alive && peer.claim().is_none());
        let names: Vec<_> = without.map(|peer| peer.name.as_str()).collect();
        if !names.is_empty() {
            problems.push(format!(
                "no pod network on {}: upgrade gaggle there, or run `gaggle status` there for the reason",
                names.join(", ")
            ));
        }
        publish(&self.config.problems, problems);
    }
}
