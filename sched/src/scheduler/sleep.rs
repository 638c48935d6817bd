//! Which nodes may suspend, and which must wake.
//!
//! A node asks with a label. The leader answers in two annotations: `asleep` lets it go, and `waking` has its
//! neighbours send Wake-on-LAN packets. The node controller removes both when the node is ready and no longer asks.

use super::NAME;
use super::backlog::Backlog;
use super::cluster::{Cluster, Machine};
use super::demand::Demand;
use super::filter::{self, Architectures, PodClaims};
use crate::controller::loaded::{Loaded, set, to_json};
use crate::controller::node::{self, ASLEEP, ASLEEP_SINCE, SLEEP_LABEL};
use crate::controller::owners::controller_of;
use crate::controller::{Note, Plan, instant};
use crate::state::{Key, Object, Store, resource_of};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

/// How long a node has to resume and rejoin.
const WAKE_WITHIN: Duration = Duration::from_secs(60);
/// How long a node that did not wake is left alone.
const RETRY_AFTER: Duration = Duration::from_secs(1800);

/// Where a node listens for magic packets: the value of its [`SLEEP_LABEL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WakeAddress {
    /// The MAC address that the magic packet names.
    pub mac: [u8; 6],
    /// The node's address on that network.
    pub address: Ipv4Addr,
    /// The length of the network's prefix, in bits.
    pub prefix: u32,
}

impl WakeAddress {
    /// Parses the Node's label, `MAC_ADDRESS_PREFIX`; `None` if it is absent or malformed.
    pub fn of(node: &Object) -> Option<Self> {
        let [mac, address, prefix] =
            node.label(SLEEP_LABEL)?.split('_').collect::<Vec<_>>().try_into().ok()?;
        let [_, _, mac @ ..] = u64::from_str_radix(mac, 16).ok()?.to_be_bytes();
        Some(Self { mac, address: address.parse().ok()?, prefix: prefix.parse().ok()? })
    }

    /// The broadcast address of the node's subnet.
    pub fn broadcast(&self) -> Ipv4Addr {
        (self.address.to_bits() | u32::MAX.checked_shr(self.prefix).unwrap_or(0)).into()
    }

    /// Whether a broadcast from this address reaches the node.
    pub fn is_neighbour(&self, address: Ipv4Addr) -> bool {
        Self { address, ..*self }.broadcast() == self.broadcast()
    }
}

impl fmt::Display for WakeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.mac.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        write!(f, "_{}_{}", self.address, self.prefix)
    }
}

/// The value of a node's [`ASLEEP`] annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sleep {
    /// It may suspend, or has done so.
    Asleep,
    /// It is needed, and its neighbours send it magic packets.
    Waking,
    /// It did not wake.
    Unresponsive,
}

impl Sleep {
    /// The Node's state; `None` if the annotation is absent or has an unknown value.
    pub fn of(node: &Object) -> Option<Self> {
        let text = node.annotation(ASLEEP)?;
        [Self::Asleep, Self::Waking, Self::Unresponsive].into_iter().find(|sleep| sleep.as_str() == text)
    }

    /// The value as the annotation spells it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Asleep => "asleep",
            Self::Waking => "waking",
            Self::Unresponsive => "unresponsive",
        }
    }
}

/// Whether the node has no unfinished pods besides those of DaemonSets.
pub fn is_unneeded(store: &Store, node: &str) -> bool {
    let pods = store.on_node(node).filter_map(|key| store.get(key));
    let unfinished = pods.filter(|pod| !pod.is_finished());
    unfinished.filter_map(|pod| pod.typed::<Pod>()).all(|pod| is_daemon(&pod))
}

fn is_daemon(pod: &Pod) -> bool {
    controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "DaemonSet")
}

/// Wakes the first of these nodes that can be woken, unless one of them is waking already.
pub fn wake_one_of(store: &Store, names: &BTreeSet<String>, why: &str, now: &Time) -> Plan {
    let mut plan = Plan::default();
    let nodes = all(store);
    let named = || nodes.iter().filter(|node| names.contains(&node.key.name));
    if !named().any(|node| Sleep::of(&node.object) == Some(Sleep::Waking))
        && let Some(node) = named().find(|node| can_wake(node, &nodes, now))
    {
        mark(node, Sleep::Waking, why, now, &mut plan);
    }
    plan
}

/// Call it only when no pending pod fits on a node that is awake, except those that are `waiting` for their input.
pub(super) fn plan(store: &Store, backlog: &Backlog, waiting: &BTreeSet<Key>, now: &Time) -> Plan {
    let mut plan = Plan::default();
    if store.list(&resource_of::<Node>(), None).all(|(_, node)| node.label(SLEEP_LABEL).is_none()) {
        return plan;
    }
    let nodes = all(store);
    let mut waking = Vec::new();
    for node in nodes.iter().filter(|node| Sleep::of(&node.object) == Some(Sleep::Waking)) {
        match age(node, now) < WAKE_WITHIN {
            true => waking.push(node),
            false => {
                let why = "check that Wake-on-LAN is enabled in its firmware and that it has a network cable";
                mark(node, Sleep::Unresponsive, why, now, &mut plan);
            }
        }
    }
    let mut sleepers: Vec<_> = nodes.iter().filter(|node| can_wake(node, &nodes, now)).collect();
    sleepers.sort_by_key(|node| Sleep::of(&node.object) == Some(Sleep::Unresponsive));
    let needed = needed_by_pods(store, backlog, waiting, &waking, &mut sleepers);
    let awake = nodes.iter().filter(|node| is_awake(node)).count();
    let is_member =
        |node: &&Loaded<Node>| !node::is_switched_off(&node.object) && Sleep::of(&node.object).is_none();
    let members = nodes.iter().filter(is_member).count();
    let mut coming = waking.len() + needed.len();
    needed.iter().for_each(|node| mark(node, Sleep::Waking, "pending pods need it", now, &mut plan));
    for node in sleepers {
        if !survives_a_failure(awake + coming, members + coming) {
            mark(node, Sleep::Waking, "one more failure would cost quorum", now, &mut plan);
            coming += 1;
        }
    }
    // One at a time: two nodes that leave together could each count on the other's copy of a file.
    let is_leaving =
        |node: &Loaded<Node>| Sleep::of(&node.object).is_some() && !node::is_switched_off(&node.object);
    let is_settled =
        coming == 0 && !nodes.iter().any(|node| is_leaving(node) && age(node, now) < RETRY_AFTER);
    if is_settled && survives_a_failure(awake.saturating_sub(1), members.saturating_sub(1)) {
        let may_sleep = |node: &&Loaded<Node>| {
            is_awake(node) && has_neighbour(node, &nodes) && is_unneeded(store, &node.key.name)
        };
        if let Some(node) = nodes.iter().rev().find(may_sleep) {
            mark(node, Sleep::Asleep, "it has no work", now, &mut plan);
        }
    }
    plan
}

fn survives_a_failure(awake: usize, members: usize) -> bool {
    2 * awake.saturating_sub(1) > members
}

/// Packs the pending pods onto the waking nodes, and takes from `sleepers` those that the rest needs.
fn needed_by_pods<'a>(
    store: &Store,
    backlog: &Backlog,
    waiting: &BTreeSet<Key>,
    waking: &[&Loaded<Node>],
    sleepers: &mut Vec<&'a Loaded<Node>>,
) -> Vec<&'a Loaded<Node>> {
    let mut needed = Vec::new();
    if backlog.classes.is_empty() || sleepers.is_empty() {
        return needed;
    }
    let cluster = Cluster::with_pods(store, &Default::default(), backlog.bound.values());
    let mut open: Vec<Machine> = waking.iter().map(|node| as_awake(node)).collect();
    let mut closed: Vec<Machine> = sleepers.iter().map(|node| as_awake(node)).collect();
    for class in backlog.classes.values() {
        let queue = std::iter::successors(class.next(None), |position| class.next(Some(position)));
        let queue = queue.filter(|position| !waiting.contains(&position.key));
        for pod in queue.filter_map(|position| Loaded::<Pod>::get(store, &position.key)) {
            let is_gated =
                pod.spec.iter().flat_map(|spec| spec.scheduling_gates.iter().flatten()).count() > 0;
            let Some(claims) =
                PodClaims::of(store, &cluster, &pod).ok().filter(|_| !is_gated && !is_daemon(&pod))
            else {
                break;
            };
            let demand = Arc::new(Demand::new(pod.key.clone(), pod.shared()));
            let architectures = Architectures::of(store, &cluster, &demand);
            let fits = |machine: &Machine| {
                filter::check(&demand, machine)
                    .and(claims.check(machine))
                    .and(architectures.check(machine))
                    .is_ok()
            };
            if !open.iter().any(fits)
                && let Some(index) = closed.iter().position(fits)
            {
                open.push(closed.remove(index));
                needed.push(sleepers.remove(index));
            }
            let Some(index) = open.iter().position(fits) else { break };
            open[index].place(demand.clone());
        }
    }
    needed
}

pub(super) fn as_awake(node: &Loaded<Node>) -> Machine {
    let mut machine = Machine::new(node.key.name.clone(), node, BTreeSet::new());
    machine.taints.retain(|taint| !node::is_managed(taint));
    Machine { ready: true, shared: true, ..machine }
}

fn all(store: &Store) -> Vec<Loaded<Node>> {
    store
        .list(&resource_of::<Node>(), None)
        .filter_map(|(key, node)| Loaded::from_object(key, node))
        .collect()
}

fn is_awake(node: &Loaded<Node>) -> bool {
    node::is_ready(node) && Sleep::of(&node.object).is_none()
}

/// Whether the node has asked to sleep, and another that is awake could wake it.
fn has_neighbour(node: &Loaded<Node>, nodes: &[Loaded<Node>]) -> bool {
    let Some(wake) = WakeAddress::of(&node.object) else { return false };
    let others = nodes.iter().filter(|other| other.key != node.key && is_awake(other));
    let mut addresses =
        others.flat_map(|other| other.status.iter().flat_map(|it| it.addresses.iter().flatten()));
    addresses.any(|address| address.address.parse().is_ok_and(|address| wake.is_neighbour(address)))
}

fn can_wake(node: &Loaded<Node>, nodes: &[Loaded<Node>], now: &Time) -> bool {
    let is_due = match Sleep::of(&node.object) {
        Some(Sleep::Asleep) => true,
        Some(Sleep::Unresponsive) => age(node, now) >= RETRY_AFTER,
        Some(Sleep::Waking) | None => false,
    };
    is_due && has_neighbour(node, nodes)
}

fn age(node: &Loaded<Node>, now: &Time) -> Duration {
    let since = node.object.annotation(ASLEEP_SINCE).and_then(|since| since.parse().ok());
    since.map_or(Duration::MAX, |since| instant::elapsed(now, &Time(since)))
}

fn mark(node: &Loaded<Node>, sleep: Sleep, why: &str, now: &Time, plan: &mut Plan) {
    plan.write(node.edit(|value| {
        set(value, &["metadata", "annotations", ASLEEP], json!(sleep.as_str()));
        set(value, &["metadata", "annotations", ASLEEP_SINCE], to_json(now));
    }));
    let (key, name) = (&node.key, &node.key.name);
    plan.events.push(match sleep {
        Sleep::Asleep => Note::normal(key, NAME, "Suspending", format!("Node {name} may suspend: {why}")),
        Sleep::Waking => Note::normal(key, NAME, "Waking", format!("Waking node {name}: {why}")),
        Sleep::Unresponsive => {
            Note::warning(key, NAME, "WakeFailed", format!("Node {name} did not wake: {why}"))
        }
    });
}
