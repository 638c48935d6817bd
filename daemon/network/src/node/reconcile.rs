//! One pass that brings routes, rules, ports and names in line with the local replica and gossip.

use super::event_loop::{Node, publish};
use super::recorded::{recorded_addresses, recorded_subnets};
use crate::dns::{self, zone::Zone};
use crate::host::routing::Table;
use crate::host::{conntrack, firewall};
use crate::pods::LocalPod;
use crate::rules::{self, Ruleset};
use crate::services::{self, Entry, Frontend, Locality, Protocol};
use crate::{Fault, ingress, policy, subnet};
use gaggle_base::network::{API_SERVICE, DNS_ADDRESS};
use gaggle_sched::allocator::API_ADDRESS;
use gaggle_sched::controller::Note;
use gaggle_sched::state::Key;
use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::Service;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

impl Node {
    pub(super) async fn reconcile(&mut self, subnet: Ipv4Net) -> io::Result<()> {
        let gateway = subnet::gateway(subnet);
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
        let is_confined = self.pods.confinement.is_confined();
        let state = self.config.view.read(|store| {
            // Until the replica is loaded, the rules of the previous run are the better ones.
            store.lineage()?;
            tunnelled.extend(recorded_subnets(store));
            let mut services = services::list(store);
            let mut faults = if is_confined { services::confine(&mut services) } else { Vec::new() };
            faults.extend(services::admit(&mut services));
            let local = self.pods.local(store, &name, subnet);
            let mut routes = ingress::routes::Routes::of(store, &services, &nodes);
            if is_confined {
                let message = "confined nodes do not serve Ingresses; use the address of another node";
                let fault = |about| Fault { about, reason: "NotPublished", message: message.into() };
                faults.extend(std::mem::take(&mut routes).ingresses.into_iter().map(fault));
            }
            Some((policy::isolation(store, &local), services, faults, local, Arc::new(routes)))
        });
        let Some((isolation, services, mut faults, local, routes)) = state else { return Ok(()) };
        let addresses = self.config.view.read(recorded_addresses);
        let announced = peers.iter().flat_map(subnet::Peer::ipv4_addresses);
        let of_nodes = addresses.values().flatten().copied().chain(announced).collect();

        let own = self.own_frontends(gateway);
        let mut frontends = own.clone();
        // The agent refuses such a pod, but its object may still claim an address here.
        frontends.extend(local.iter().filter(|_| !is_confined).flat_map(LocalPod::host_ports));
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
        let mut rules = rules::render(subnet, &frontends, &cluster_ips, &isolation);
        let user = nix::unistd::geteuid().as_raw();
        rules.reserve_checked_source(subnet, user);
        rules.shield_from_users(&isolation.private, user);
        rules.forbid_transit(self.borrowed.keys().copied());
        if is_confined {
            rules.protect_machine(&own);
        }
        // A Service's author chooses its address, which may be a host's on the desktop's LAN or VPN.
        let restricted =
            services.iter().filter(|one| one.is_restricted).filter_map(services::Backed::cluster_ip);
        rules.keep_for_desktop(
            restricted.filter(|ip| !cluster_ips.contains(ip) && ip.to_bits() != API_ADDRESS),
        );
        let loaded = self.load(rules).await;
        self.zone.send_replace(Arc::new(Zone::of(&services, &addresses, &name)));
        self.links.set_tunnelled(&mut self.routes, gateway, &tunnelled).await.and(loaded)?;
        self.links.set_rules(Some(subnet)).await?;
        self.routing_problem = self.find_routing_problem(subnet, &of_peers).await?;
        self.delete_stale_flows(&frontends).await
    }

    async fn find_routing_problem(
        &self,
        subnet: Ipv4Net,
        of_peers: &[Ipv4Net],
    ) -> io::Result<Option<String>> {
        if !self.links.is_routed(subnet).await? {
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
    fn own_frontends(&self, gateway: Ipv4Addr) -> Vec<Frontend> {
        let owner = Key::of::<Service>("default", "kubernetes");
        let to = |ip, protocol, port, at| Frontend::to(owner.clone(), Entry::Cluster(ip), protocol, port, at);
        let mut frontends = Vec::new();
        if let Some(server) = &self.dns {
            frontends.push(to(DNS_ADDRESS, Protocol::Udp, dns::PORT, server.udp));
            frontends.push(to(DNS_ADDRESS, Protocol::Tcp, dns::PORT, server.tcp));
        }
        let Some(api) = super::api_for_pods(self.config.api, gateway) else { return frontends };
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
        self.has_table = true;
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
}
