//! The scheduler's own index: nodes with what they offer and what is used, in numbers, kept up to date while
//! one call places pod after pod.

use super::demand::{Amounts, Demand, HostPort, add};
use super::quantity;
use crate::controller::selector::Labels;
use crate::controller::{node, pods};
use crate::required_paths::{self, Findings};
use crate::state::{Key, Store, resource_of};
use crate::storage::NodeId;
use k8s_openapi::api::core::v1::{Namespace, Node, Taint};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// One node and what runs there.
#[derive(Debug, Default)]
pub(super) struct Machine {
    pub name: String,
    /// As the records of shared volumes name it.
    pub id: Option<NodeId>,
    /// Its daemon runs, so its copies can be read.
    pub is_on: bool,
    pub labels: Labels,
    pub taints: Vec<Taint>,
    pub cordoned: bool,
    pub ready: bool,
    /// Its owner lets it run pods now.
    pub shared: bool,
    pub paths: Findings,
    pub offers: Amounts,
    pub used: Amounts,
    /// What tasks must leave free: see [`super::holds`].
    pub held: Amounts,
    /// For comparing nodes: see [`Demand::assumed_cpu`].
    pub assumed_cpu: i64,
    pub assumed_memory: i64,
    pub ports: BTreeSet<HostPort>,
    pub images: BTreeSet<String>,
    /// See [`crate::images::UNUSABLE`].
    pub unusable: BTreeSet<String>,
    pub pods: Vec<Arc<Demand>>,
    pub kinds: Vec<Kind>,
    /// Those of `pods` that this call stops for others.
    pub preempted: BTreeSet<Key>,
}

/// Pods of one node that are the same to others: the replicas of a Deployment, say. What concerns neighbours is asked once
/// for all of them.
#[derive(Debug)]
pub(super) struct Kind {
    pub(crate) one: Arc<Demand>,
    pub(crate) count: i64,
}

impl Machine {
    pub(super) fn new(name: String, node: &Node, images: BTreeSet<String>) -> Self {
        let status = node.status.as_ref();
        let offers = status.and_then(|status| status.allocatable.as_ref().or(status.capacity.as_ref()));
        let offers = offers.into_iter().flatten();
        let offers = offers.map(|(name, quantity)| (name.clone(), quantity::amount(name, quantity)));
        Self {
            offers: offers.collect(),
            images,
            unusable: crate::images::unusable(node),
            paths: required_paths::of_node(node),
            ..Self::bare(name, node)
        }
    }

    /// A node that nobody asks for room: reading what it offers takes longer than all the rest.
    pub(super) fn bare(name: String, node: &Node) -> Self {
        let spec = node.spec.clone().unwrap_or_default();
        let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let ready = conditions.into_iter().any(|one| one.type_ == "Ready" && one.status == "True");
        let is_asleep = node.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(node::ASLEEP));
        Self {
            name,
            labels: node.metadata.labels.clone().unwrap_or_default(),
            cordoned: spec.unschedulable == Some(true),
            // A cordon is told as such, not as the taint that comes with it.
            taints: spec
                .taints
                .unwrap_or_default()
                .into_iter()
                .filter(|one| one.key != UNSCHEDULABLE)
                .collect(),
            ready: ready && !is_asleep && node.metadata.deletion_timestamp.is_none(),
            shared: node::withheld(node).is_none(),
            ..Self::default()
        }
    }

    /// The same node without its pods.
    pub(super) fn emptied(&self) -> Self {
        Self {
            name: self.name.clone(),
            labels: self.labels.clone(),
            taints: self.taints.clone(),
            cordoned: self.cordoned,
            ready: self.ready,
            shared: self.shared,
            paths: self.paths.clone(),
            offers: self.offers.clone(),
            held: self.held.clone(),
            ..Self::default()
        }
    }

    pub(super) fn place(&mut self, demand: Arc<Demand>) {
        add(&mut self.used, &demand.requests);
        self.assumed_cpu = self.assumed_cpu.saturating_add(demand.assumed_cpu);
        self.assumed_memory = self.assumed_memory.saturating_add(demand.assumed_memory);
        self.ports.extend(demand.ports.iter().cloned());
        match self.kinds.iter_mut().find(|kind| kind.one.is_like(&demand)) {
            Some(kind) => kind.count += 1,
            None => self.kinds.push(Kind { one: demand.clone(), count: 1 }),
        }
        self.pods.push(demand);
    }

    fn kinds(&self) -> impl Iterator<Item = (&Self, &Demand, i64)> {
        self.kinds.iter().map(move |kind| (self, &*kind.one, kind.count))
    }

    pub(super) fn architecture(&self) -> Option<&str> {
        self.labels.get("kubernetes.io/arch").map(|label| crate::images::architecture(label))
    }

    pub(super) fn free(&self, resource: &str) -> i64 {
        let offered = self.offers.get(resource).copied().unwrap_or(0);
        offered.saturating_sub(self.used.get(resource).copied().unwrap_or(0))
    }
}

/// All nodes, by name, and what filters ask of the rest.
#[derive(Debug, Default)]
pub(super) struct Cluster {
    pub machines: Vec<Machine>,
    by_name: BTreeMap<String, usize>,
    pub namespaces: BTreeMap<String, Labels>,
    /// Whether a pod on some node has pod affinity or anti-affinity, which concerns every later pod.
    pub has_pod_affinity: bool,
    /// The CPU architectures of the nodes.
    pub architectures: BTreeSet<String>,
    /// How many pods were held against machines, and kinds of pods against one another: what the time that a call takes grows
    /// with.
    comparisons: Cell<usize>,
}

impl Cluster {
    #[cfg(test)]
    pub(super) fn new(store: &Store, images: &BTreeMap<String, BTreeSet<String>>) -> Self {
        Self::with_pods(store, images, super::Round::default().backlog.current(store).bound.values())
    }

    /// `bound` are the unfinished pods that have a node.
    pub(super) fn with_pods<'a>(
        store: &Store,
        images: &BTreeMap<String, BTreeSet<String>>,
        bound: impl Iterator<Item = &'a Arc<Demand>>,
    ) -> Self {
        let mut cluster = Self::default();
        for (key, object) in store.list(&resource_of::<Node>(), None) {
            let Some(node) = object.typed::<Node>() else { continue };
            let images = images.get(&key.name).cloned().unwrap_or_default();
            cluster.by_name.insert(key.name.clone(), cluster.machines.len());
            let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
            let is_silent = conditions.any(|one| one.type_ == "Ready" && one.status == "Unknown");
            cluster.machines.push(Machine {
                id: object.annotation(node::PEER).map(NodeId::of),
                is_on: !is_silent && !node::is_switched_off(object),
                ..Machine::new(key.name, &node, images)
            });
        }
        let present: BTreeSet<_> = cluster.machines.iter().filter_map(Machine::architecture).collect();
        cluster.architectures = present.into_iter().map(str::to_owned).collect();
        for namespace in store.list_as::<Namespace>(None) {
            let name = namespace.metadata.name.clone().unwrap_or_default();
            cluster.namespaces.insert(name, namespace.metadata.labels.clone().unwrap_or_default());
        }
        for demand in bound {
            if let Some(&index) = pods::node_of(&demand.pod).and_then(|node| cluster.by_name.get(node)) {
                cluster.place(index, demand.clone());
            }
        }
        cluster
    }

    pub(super) fn place(&mut self, index: usize, demand: Arc<Demand>) {
        let affinity = demand.spec().and_then(|spec| spec.affinity.as_ref());
        self.has_pod_affinity |= affinity
            .is_some_and(|affinity| affinity.pod_affinity.is_some() || affinity.pod_anti_affinity.is_some());
        self.machines[index].place(demand);
    }

    /// As [`Self::kinds`], or nothing if none of them has pod affinity or anti-affinity.
    pub(super) fn kinds_with_terms(&self) -> impl Iterator<Item = (&Machine, &Demand, i64)> {
        self.has_pod_affinity.then(|| self.kinds()).into_iter().flatten()
    }

    /// One of every kind of pods that run, with its node and how many of the kind are there.
    pub(super) fn kinds(&self) -> impl Iterator<Item = (&Machine, &Demand, i64)> {
        self.machines.iter().flat_map(Machine::kinds)
    }

    pub(super) fn compared(&self, kinds: usize) {
        self.comparisons.set(self.comparisons.get().saturating_add(kinds));
    }

    pub(super) fn comparisons(&self) -> usize {
        self.comparisons.get()
    }
}
