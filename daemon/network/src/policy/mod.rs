//! NetworkPolicies resolved to addresses and port numbers, for the pods of one node.
//!
//! The result grows with the sum of a rule's peers and ports, and pods share the rules of a policy.

mod private;

use crate::Fault;
use crate::budget::{Budget, EXCEEDED_REASON, Exceeded, MATCHES_PER_ELEMENT, RULE, RULE_WITH_SETS};
use crate::pods::{LocalPod, container_ports, pod_address};
use crate::services::{Protocol, port_number};
use gaggle_sched::admission::unprivileged::is_private;
use gaggle_sched::controller::selector::{self, Labels};
use gaggle_sched::state::{Key, Store, resource_of};
use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use rangemap::RangeInclusiveSet;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Direction {
    Ingress,
    Egress,
}

/// IPv4 addresses as numbers.
pub(crate) type Addresses = RangeInclusiveSet<u32>;

/// Destination ports. No set is empty.
#[derive(Clone, Debug)]
pub(crate) enum Ports {
    Any,
    Numbered(Protocol, RangeInclusiveSet<u16>),
    /// A name means another number on each destination.
    Named(Protocol, BTreeSet<(Ipv4Addr, u16)>),
}

/// Traffic that an isolated pod may exchange.
#[derive(Clone, Debug)]
pub(crate) struct Allow {
    /// Never empty.
    pub peers: Addresses,
    pub ports: Ports,
}

#[derive(Default)]
pub(crate) struct Isolation {
    /// What each policy allows in one direction.
    pub(crate) policies: Vec<(Direction, Vec<Allow>)>,
    /// Indexes into `policies`. A pod without an entry for a direction is not isolated in it.
    pub pods: BTreeMap<(Direction, Ipv4Addr), Vec<usize>>,
    /// The pods of private namespaces. Their policies also apply to the users of their own node.
    pub private: BTreeSet<Ipv4Addr>,
    pub faults: Vec<Fault>,
}

impl Isolation {
    pub(crate) fn isolates(&self, direction: Direction, pod: Ipv4Addr) -> bool {
        self.pods.contains_key(&(direction, pod))
    }

    /// What the rules decide for a new connection: the sender's for `Egress`, the receiver's for `Ingress`.
    pub(crate) fn allows(
        &self,
        direction: Direction,
        protocol: Protocol,
        from: Ipv4Addr,
        to: SocketAddrV4,
    ) -> bool {
        let (own, peer) = if direction == Direction::Egress { (from, *to.ip()) } else { (*to.ip(), from) };
        let allows = |allow: &Allow| {
            allow.peers.contains(&peer.to_bits())
                && match &allow.ports {
                    Ports::Any => true,
                    Ports::Numbered(of, numbers) => *of == protocol && numbers.contains(&to.port()),
                    Ports::Named(of, pairs) => *of == protocol && pairs.contains(&(*to.ip(), to.port())),
                }
        };
        let policies = self.pods.get(&(direction, own));
        policies.is_none_or(|indexes| indexes.iter().flat_map(|index| &self.policies[*index].1).any(allows))
    }
}

/// An element of `ingress` or `egress`. An empty list matches everything.
struct Rule<'a> {
    peers: &'a [NetworkPolicyPeer],
    ports: &'a [NetworkPolicyPort],
}

/// The namespaces, each with its pods that have an address.
type Directory = Vec<(Arc<Namespace>, Vec<(Ipv4Addr, Arc<Pod>)>)>;

/// One direction of one policy.
struct Resolver<'a> {
    directory: &'a Directory,
    budget: &'a mut Budget,
    namespace: &'a str,
    direction: Direction,
    selected: &'a [&'a LocalPod],
}

pub(crate) fn isolation(store: &Store, local: &[LocalPod]) -> Isolation {
    let mut isolation = Isolation::default();
    let mut budget = Budget::default();
    let directory = LazyCell::new(|| directory(store, local));
    let mut add = |isolation: &mut Isolation, about: Key, spec: &NetworkPolicySpec, pods: &[&LocalPod]| {
        let selects = |pod: &&LocalPod| matches(spec.pod_selector.as_ref(), &pod.pod.metadata);
        let selected = &Vec::from_iter(pods.iter().copied().filter(selects));
        for direction in [Direction::Ingress, Direction::Egress] {
            let Some(rules) = rules(spec, direction).filter(|_| !selected.is_empty()) else { continue };
            let namespace = &selected[0].key.namespace;
            let resolver =
                Resolver { directory: &directory, budget: &mut budget, namespace, direction, selected };
            let index = match resolver.allows(&rules) {
                Ok(allows) => {
                    isolation.policies.push((direction, allows));
                    Some(isolation.policies.len() - 1)
                }
                Err(Exceeded) => {
                    isolation.faults.push(Fault {
                        about: about.clone(),
                        reason: EXCEEDED_REASON,
                        message: "the namespace's policies are too large for a node, so this one isolates its pods \
                                  and allows nothing; merge rules, or use fewer peers"
                            .into(),
                    });
                    None
                }
            };
            for pod in selected {
                isolation.pods.entry((direction, pod.address)).or_default().extend(index);
            }
        }
    };
    let mut by_namespace = BTreeMap::<&str, Vec<&LocalPod>>::new();
    local.iter().for_each(|pod| by_namespace.entry(&pod.key.namespace).or_default().push(pod));
    let mut policies = store.list_as::<NetworkPolicy>(None);
    policies.sort_by_key(|policy| policy.metadata.creation_timestamp.clone());
    for policy in policies {
        let namespace = policy.metadata.namespace.as_deref().unwrap_or_default();
        if let Some((spec, pods)) = policy.spec.as_ref().zip(by_namespace.get(namespace)) {
            let key = Key::of::<NetworkPolicy>(namespace, policy.metadata.name.clone().unwrap_or_default());
            add(&mut isolation, key, spec, pods);
        }
    }
    for (namespace, mut pods) in
        by_namespace.into_iter().filter(|(namespace, _)| is_private(store, namespace))
    {
        isolation.private.extend(pods.iter().map(|pod| pod.address));
        pods.retain(|pod| !isolation.isolates(Direction::Ingress, pod.address));
        isolation.pods.extend(pods.iter().map(|pod| ((Direction::Ingress, pod.address), Vec::new())));
        pods.retain(|pod| !private::is_task(store, pod));
        for spec in private::policies(store, namespace) {
            add(&mut isolation, Key::of::<Namespace>("", namespace), &spec, &pods);
        }
    }
    isolation
}

/// Whether a change of this namespace's pods can change the rules.
pub(crate) fn concerns(store: &Store, namespace: &str) -> bool {
    store.count(&resource_of::<NetworkPolicy>()) > 0 || is_private(store, namespace)
}

/// `None` if the policy does not isolate in this direction.
fn rules(spec: &NetworkPolicySpec, direction: Direction) -> Option<Vec<Rule<'_>>> {
    let lists: Vec<_> = match direction {
        Direction::Ingress => spec.ingress.iter().flatten().map(|rule| (&rule.from, &rule.ports)).collect(),
        Direction::Egress => spec.egress.iter().flatten().map(|rule| (&rule.to, &rule.ports)).collect(),
    };
    let name = if direction == Direction::Ingress { "Ingress" } else { "Egress" };
    let applies = match spec.policy_types.as_deref() {
        None | Some([]) => direction == Direction::Ingress || !lists.is_empty(),
        Some(types) => types.iter().any(|one| one == name),
    };
    let rules = lists.into_iter().map(|(peers, ports)| Rule {
        peers: peers.as_deref().unwrap_or_default(),
        ports: ports.as_deref().unwrap_or_default(),
    });
    applies.then(|| rules.collect())
}

fn matches(selector: Option<&LabelSelector>, metadata: &ObjectMeta) -> bool {
    selector.is_none_or(|selector| {
        selector::matches(selector, metadata.labels.as_ref().unwrap_or(&Labels::new()))
    })
}

fn directory(store: &Store, local: &[LocalPod]) -> Directory {
    let resource = resource_of::<Pod>();
    let entry = |namespace: Arc<Namespace>| {
        let name = namespace.metadata.name.as_deref().unwrap_or_default();
        let placed =
            store.list(&resource, Some(name)).filter(|(_, pod)| pod.node().is_some() && !pod.is_finished());
        let typed = placed.filter_map(|(_, pod)| pod.typed::<Pod>());
        let reported = typed.filter_map(|pod| Some((pod_address(&pod)?, pod)));
        // Local pods count before their addresses are committed.
        let here =
            local.iter().filter(|pod| pod.key.namespace == name).map(|pod| (pod.address, pod.pod.clone()));
        let pods = reported.chain(here).collect();
        (namespace, pods)
    };
    store.list_as::<Namespace>(None).into_iter().map(entry).collect()
}

fn addresses_in(block: &IPBlock) -> Addresses {
    let range = |text: &String| {
        text.parse::<Ipv4Net>()
            .ok()
            .map(|network| network.network().to_bits()..=network.broadcast().to_bits())
    };
    let mut addresses = Addresses::from_iter(range(&block.cidr));
    block.except.iter().flatten().filter_map(range).for_each(|except| addresses.remove(except));
    addresses
}

impl Resolver<'_> {
    fn spend(&mut self, cost: usize) -> Result<(), Exceeded> {
        self.budget.spend(self.namespace, cost)
    }

    fn allows(mut self, rules: &[Rule]) -> Result<Vec<Allow>, Exceeded> {
        self.spend(RULE * self.selected.len())?;
        let mut allows = Vec::new();
        for rule in rules {
            let peers = self.peers(rule.peers)?;
            if peers.is_empty() {
                continue;
            }
            for ports in self.ports(rule.ports, &peers)? {
                let elements = match &ports {
                    Ports::Any => 0,
                    Ports::Numbered(_, ranges) => ranges.len(),
                    Ports::Named(_, pairs) => pairs.len(),
                };
                self.spend(RULE_WITH_SETS + peers.len() + elements)?;
                allows.push(Allow { peers: peers.clone(), ports });
            }
        }
        Ok(allows)
    }

    fn peers(&mut self, peers: &[NetworkPolicyPeer]) -> Result<Addresses, Exceeded> {
        let mut addresses = Addresses::from_iter(peers.is_empty().then_some(0..=u32::MAX));
        for peer in peers {
            if let Some(block) = &peer.ip_block {
                addresses.extend(addresses_in(block));
                continue;
            }
            let mut matched = self.directory.len();
            for (namespace, pods) in self.directory {
                let is_wanted = match &peer.namespace_selector {
                    None => namespace.metadata.name.as_deref() == Some(self.namespace),
                    selector => matches(selector.as_ref(), &namespace.metadata),
                };
                if is_wanted {
                    matched += pods.len();
                    let selected =
                        pods.iter().filter(|(_, pod)| matches(peer.pod_selector.as_ref(), &pod.metadata));
                    addresses.extend(selected.map(|(address, _)| address.to_bits()..=address.to_bits()));
                }
            }
            self.spend(matched.div_ceil(MATCHES_PER_ELEMENT))?;
        }
        Ok(addresses)
    }

    fn ports(&mut self, ports: &[NetworkPolicyPort], peers: &Addresses) -> Result<Vec<Ports>, Exceeded> {
        let mut all = Vec::from_iter(ports.is_empty().then_some(Ports::Any));
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            let mut numbers = RangeInclusiveSet::new();
            let mut names = BTreeSet::new();
            for port in
                ports.iter().filter(|port| Protocol::parse(port.protocol.as_deref()) == Some(protocol))
            {
                let last = port.end_port.and_then(port_number).unwrap_or_default();
                match &port.port {
                    None => numbers.insert(0..=u16::MAX),
                    Some(IntOrString::Int(first)) => {
                        numbers.extend(port_number(*first).map(|first| first..=last.max(first)))
                    }
                    Some(IntOrString::String(name)) => _ = names.insert(name.as_str()),
                }
            }
            all.extend((!numbers.is_empty()).then_some(Ports::Numbered(protocol, numbers)));
            if !names.is_empty() {
                let pairs = self.named_ports(protocol, &names, peers)?;
                all.extend((!pairs.is_empty()).then_some(Ports::Named(protocol, pairs)));
            }
        }
        Ok(all)
    }

    fn named_ports(
        &mut self,
        protocol: Protocol,
        names: &BTreeSet<&str>,
        peers: &Addresses,
    ) -> Result<BTreeSet<(Ipv4Addr, u16)>, Exceeded> {
        let destinations: Vec<(Ipv4Addr, &Pod)> = match self.direction {
            Direction::Ingress => self.selected.iter().map(|pod| (pod.address, &*pod.pod)).collect(),
            Direction::Egress => {
                let pods = self.directory.iter().flat_map(|(_, pods)| pods);
                pods.map(|(address, pod)| (*address, &**pod)).collect()
            }
        };
        let mut matched = destinations.len();
        let mut pairs = BTreeSet::new();
        for (address, pod) in destinations {
            if self.direction == Direction::Ingress || peers.contains(&address.to_bits()) {
                let named = container_ports(pod).inspect(|_| matched += 1).filter(|port| {
                    port.name.as_deref().is_some_and(|name| names.contains(name))
                        && Protocol::parse(port.protocol.as_deref()) == Some(protocol)
                });
                pairs.extend(named.filter_map(|port| Some((address, port_number(port.container_port)?))));
            }
        }
        self.spend(matched.div_ceil(MATCHES_PER_ELEMENT)).map(|()| pairs)
    }
}

#[cfg(test)]
mod tests;
