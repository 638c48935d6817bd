//! NetworkPolicies resolved to addresses and port numbers, for the pods of one node.

use crate::pods::{LocalPod, has_finished, pod_address};
use crate::services::{Protocol, port_number};
use gaggle_sched::controller::selector::{self, Labels};
use gaggle_sched::state::{Store, resource_of};
use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    Ingress,
    Egress,
}

/// Traffic that an isolated pod may exchange. `None` matches everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allow {
    pub peers: Option<Vec<Ipv4Net>>,
    pub except: Vec<Ipv4Net>,
    /// The protocol and the first and last destination port.
    pub ports: Option<(Protocol, u16, u16)>,
}

/// A pod without an entry for a direction is not isolated in it.
pub type Isolation = BTreeMap<(Direction, Ipv4Addr), Vec<Allow>>;

/// One element of `from` or `to`, or all traffic.
struct Peers {
    block: Option<Vec<Ipv4Net>>,
    except: Vec<Ipv4Net>,
    pods: Vec<(Ipv4Addr, Arc<Pod>)>,
}

pub fn isolation(store: &Store, local: &[LocalPod]) -> Isolation {
    let mut isolation = Isolation::new();
    for policy in store.list_as::<NetworkPolicy>(None) {
        let Some(spec) = &policy.spec else { continue };
        let selects = |local: &&LocalPod| {
            local.pod.metadata.namespace == policy.metadata.namespace
                && spec.pod_selector.as_ref().is_none_or(|it| matches(it, &local.pod.metadata))
        };
        let selected: Vec<_> = local.iter().filter(selects).collect();
        if selected.is_empty() {
            continue;
        }
        let namespace = policy.metadata.namespace.as_deref().unwrap_or_default();
        let ingress: Vec<_> = spec.ingress.iter().flatten().map(|rule| (&rule.from, &rule.ports)).collect();
        let egress: Vec<_> = spec.egress.iter().flatten().map(|rule| (&rule.to, &rule.ports)).collect();
        for (direction, name, rules) in
            [(Direction::Ingress, "Ingress", ingress), (Direction::Egress, "Egress", egress)]
        {
            let applies = match spec.policy_types.as_deref() {
                None | Some([]) => direction == Direction::Ingress || !rules.is_empty(),
                Some(types) => types.iter().any(|one| one == name),
            };
            if !applies {
                continue;
            }
            let rules: Vec<_> = rules
                .into_iter()
                .map(|(peers, ports)| {
                    let peers = resolve(store, namespace, peers.as_deref().unwrap_or_default(), local);
                    (peers, ports.as_deref().unwrap_or_default())
                })
                .collect();
            for pod in &selected {
                let allowed = isolation.entry((direction, pod.address)).or_default();
                for (peers, ports) in &rules {
                    allowed
                        .extend(peers.iter().flat_map(|peers| allows(store, direction, pod, peers, ports)));
                }
            }
        }
    }
    isolation
}

fn matches(selector: &LabelSelector, metadata: &ObjectMeta) -> bool {
    selector::matches(selector, metadata.labels.as_ref().unwrap_or(&Labels::new()))
}

fn addressed(store: &Store, namespace: Option<&str>) -> impl Iterator<Item = (Ipv4Addr, Arc<Pod>)> + use<> {
    let resource = resource_of::<Pod>();
    let unfinished = store.list(&resource, namespace).filter(|(_, pod)| !has_finished(pod));
    let pods: Vec<_> = unfinished.filter_map(|(_, pod)| pod.typed::<Pod>()).collect();
    pods.into_iter().filter_map(|pod| Some((pod_address(&pod)?, pod)))
}

fn resolve(store: &Store, namespace: &str, peers: &[NetworkPolicyPeer], local: &[LocalPod]) -> Vec<Peers> {
    if peers.is_empty() {
        let everything = vec![Ipv4Net::default()];
        return vec![Peers { block: Some(everything), except: Vec::new(), pods: Vec::new() }];
    }
    let one = |peer: &NetworkPolicyPeer| {
        if let Some(block) = &peer.ip_block {
            let except = block.except.iter().flatten().filter_map(|text| text.parse().ok()).collect();
            return Peers { block: Some(block.cidr.parse().into_iter().collect()), except, pods: Vec::new() };
        }
        let namespaces = match &peer.namespace_selector {
            None => vec![namespace.to_owned()],
            Some(selector) => {
                let all = store.list_as::<Namespace>(None).into_iter();
                all.filter(|one| matches(selector, &one.metadata))
                    .filter_map(|one| one.metadata.name.clone())
                    .collect()
            }
        };
        // Local pods count before their addresses are committed.
        let here = local.iter().filter(|one| namespaces.contains(&one.key.namespace));
        let pods = namespaces
            .iter()
            .flat_map(|name| addressed(store, Some(name)))
            .chain(here.map(|one| (one.address, one.pod.clone())))
            .filter(|(_, pod)| peer.pod_selector.as_ref().is_none_or(|it| matches(it, &pod.metadata)));
        Peers { block: None, except: Vec::new(), pods: pods.collect() }
    };
    peers.iter().map(one).collect()
}

fn allows(
    store: &Store,
    direction: Direction,
    local: &LocalPod,
    peers: &Peers,
    ports: &[NetworkPolicyPort],
) -> Vec<Allow> {
    let networks =
        peers.block.clone().unwrap_or_else(|| peers.pods.iter().map(|(ip, _)| (*ip).into()).collect());
    let allow = |networks: &Vec<Ipv4Net>, ports| Allow {
        peers: Some(Ipv4Net::aggregate(networks)).filter(|all| *all != [Ipv4Net::default()]),
        except: Ipv4Net::aggregate(&peers.except),
        ports,
    };
    let mut allowed = Vec::new();
    if networks.is_empty() {
        return allowed;
    }
    if ports.is_empty() {
        allowed.push(allow(&networks, None));
    }
    for port in ports {
        let Some(protocol) = Protocol::parse(port.protocol.as_deref()) else { continue };
        let range = |first: u16, last: u16| Some((protocol, first, last.max(first)));
        match &port.port {
            None => allowed.push(allow(&networks, range(0, u16::MAX))),
            Some(IntOrString::Int(first)) => {
                let last = port.end_port.and_then(port_number).unwrap_or_default();
                allowed.extend(port_number(*first).map(|first| allow(&networks, range(first, last))));
            }
            Some(IntOrString::String(name)) if direction == Direction::Ingress => {
                let number = named_port(&local.pod, name, port.protocol.as_deref()).and_then(port_number);
                allowed.extend(number.map(|number| allow(&networks, range(number, number))));
            }
            // The name is the destination's, so each may mean another number.
            Some(IntOrString::String(name)) => {
                let targets = match &peers.block {
                    None => peers.pods.clone(),
                    Some(block) => addressed(store, None)
                        .filter(|(ip, _)| block.iter().any(|network| network.contains(ip)))
                        .collect(),
                };
                let mut by_number: BTreeMap<u16, Vec<Ipv4Net>> = BTreeMap::new();
                for (ip, pod) in targets {
                    if let Some(number) =
                        named_port(&pod, name, port.protocol.as_deref()).and_then(port_number)
                    {
                        by_number.entry(number).or_default().push(ip.into());
                    }
                }
                allowed.extend(by_number.iter().map(|(number, ips)| allow(ips, range(*number, *number))));
            }
        }
    }
    allowed
}

pub fn named_port(pod: &Pod, name: &str, protocol: Option<&str>) -> Option<i32> {
    let same = crate::pods::container_ports(pod).find(|port| {
        port.name.as_deref() == Some(name)
            && port.protocol.as_deref().unwrap_or("TCP") == protocol.unwrap_or("TCP")
    });
    same.map(|port| port.container_port)
}
