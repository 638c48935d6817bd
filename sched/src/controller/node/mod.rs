//! Nodes: what membership reports becomes Node objects, and the pods of dead desktops become free to run
//! elsewhere.
//!
//! This is no [`super::Controller`], because its input is not in the store: the runner calls
//! [`reconcile_nodes`] when membership or a Node changes, and again after `requeue_after`. It must be called
//! only while the leader hears from more than half of the roster: a leader that is cut off would take all the
//! others for dead. What people taint nodes with is in the store, and [`TaintEvictionController`] acts on it.

mod eviction;
mod gpus;
mod guests;
mod lease;
mod object;
mod settings;
mod sharing;
mod shutdown;
mod taints;

pub(crate) use eviction::{disrupted, is_remade};
pub use gpus::{GPU_COUNT_LABEL, GPU_RESOURCE};
pub(crate) use guests::is_guest_named;
pub(crate) use guests::lacks_fencing_for;
pub use guests::{GUEST_LABEL, has_guest_label, is_guest};
pub(crate) use object::{is_managed, is_ready};
pub(crate) use settings::merge;
pub(crate) use sharing::withheld;
pub use sharing::{
    DISK_PRESSURE_LABEL, MEMORY_PRESSURE_LABEL, SHARING_LABEL, Sharing, hindrance, is_movable, moves_at_once,
};
pub use shutdown::{
    SWITCHED_OFF, active_peers, awaited, is_switched_off, recently_seen, start_awaiting, stop_awaiting,
};
pub(crate) use taints::TaintEvictionController;

use super::identity::{self, IDENTITY_FREED_AFTER};
use super::instant::elapsed;
use super::loaded::{Loaded, create, edit_object};
use super::{Note, Plan, pods};
use crate::quorum::roster::Roster;
use crate::state::{Expect, Key, Resource, Store, Write};
use eviction::Eviction;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const NAME: &str = "node-controller";
const NODES: Resource = Resource::fixed("nodes");
const PODS: Resource = Resource::fixed("pods");
/// Which peer a Node object stands for.
pub const PEER: &str = "gaggle.dev/peer";
/// Annotation of a Node: with `true`, the delay before a crashed container is restarted there does not grow.
pub const FIXED_RESTART_DELAY: &str = "gaggle.dev/fixed-restart-delay";
/// The label of a node that asks to sleep, and the annotations that answer it; see [`crate::scheduler::sleep`].
pub const SLEEP_LABEL: &str = "gaggle.dev/wake-on-lan";
pub(crate) const ASLEEP: &str = "gaggle.dev/asleep";
pub(crate) const ASLEEP_SINCE: &str = "gaggle.dev/asleep-since";
/// How often dead nodes are looked at again: a pod may have been bound to one, or deleted on one, a moment
/// after its pods were given up.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// A name's bound in Kubernetes (a DNS subdomain).
const NAME_LENGTH_LIMIT: usize = 253;

/// What membership knows of one desktop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// The Node name that it claims. Several peers may claim the same one.
    pub name: String,
    /// The peer's id: a name may change hands, an id never does.
    pub peer: String,
    /// Whether the failure detector considers it alive.
    pub alive: bool,
    /// How long it has been alive, or dead.
    pub since: Duration,
    /// It is going, or has gone, on purpose.
    pub leaving: bool,
    /// It can run pods.
    pub ready: bool,
    /// Why it cannot, for people; empty if it can.
    pub problem: String,
    /// Its IP addresses, as text.
    pub addresses: Vec<String>,
    /// The labels that it reports for its Node.
    pub labels: BTreeMap<String, String>,
    /// The CPU that pods may use, in millicores.
    pub cpu_millis: u64,
    /// The memory that pods may use.
    pub memory_bytes: u64,
    /// The size of the file system that pods write to; `None`: the desktop does not say.
    pub storage_bytes: Option<u64>,
    /// How many pods it takes.
    pub pods: u32,
    /// For `nodeInfo.kernelVersion`.
    pub kernel: String,
    /// For `nodeInfo.osImage`.
    pub os_image: String,
    /// As Kubernetes writes it: `amd64`.
    pub arch: String,
    /// The container engine and its version: `docker://28.0.1`.
    pub engine: String,
    /// The version of gaggle that it runs.
    pub version: String,
    /// The TCP port of its API server.
    pub api_port: u16,
}

/// How patient to be with desktops that do not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// How long after gossip found a desktop dead its pods are made again elsewhere.
    pub(crate) dead_grace: Duration,
    /// How long a desktop may be alive and unable to run pods (its engine restarts) before they move.
    pub(crate) not_ready_grace: Duration,
    /// How long a dead desktop stays on the list.
    pub(crate) forget_after: Duration,
    /// How old a pod must be before the absence of its node means anything.
    pub(crate) missing_grace: Duration,
    /// How long the leader that asks has been acting: before it did, another may have heard what it has not.
    pub(crate) acting_for: Duration,
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            dead_grace: Duration::from_secs(1),
            not_ready_grace: Duration::from_secs(300),
            forget_after: Duration::from_secs(24 * 3600),
            missing_grace: Duration::from_secs(40),
            acting_for: Duration::ZERO,
        }
    }
}

/// Brings Node objects and the pods on them in line with what membership reports.
pub fn reconcile_nodes(store: &Store, reports: &[NodeReport], now: &Time, config: &NodeConfig) -> Plan {
    let mut plan = Plan::default();
    let mut by_name: BTreeMap<&str, Vec<&NodeReport>> = BTreeMap::new();
    let evicted = Roster::of(store).map(|(roster, _)| roster.evicted).unwrap_or_default();
    let belongs = |report: &&NodeReport| is_valid_name(&report.name) && !evicted.contains_key(&report.peer);
    for report in reports.iter().filter(belongs) {
        let key = Key::new(NODES, "", &report.name);
        // A node that is switched off keeps its name.
        match store.get(&key).filter(|node| is_switched_off(node)).and_then(|node| node.annotation(PEER)) {
            Some(holder) if holder != report.peer => {
                plan.events.extend(report.alive.then(|| name_taken(&key, holder, &report.peer)));
            }
            _ => by_name.entry(&report.name).or_default().push(report),
        }
    }
    let known: BTreeSet<String> = store.list(&NODES, None).map(|(key, _)| key.name).collect();
    let mut beats = Vec::new();
    for (name, claimants) in &by_name {
        let key = Key::new(NODES, "", *name);
        let node = Loaded::<Node>::get(store, &key);
        let Some(holder) = holder(node.as_ref(), claimants) else { continue };
        for other in claimants.iter().filter(|other| other.alive && other.peer != holder.peer) {
            plan.events.push(name_taken(&key, &holder.peer, &other.peer));
        }
        let needs = Plan::contained(&key, NAME, || {
            reconcile(store, &key, node.as_ref(), holder, claimants, now, config)
        });
        if let Some(node) = node.filter(|_| holder.alive && needs.writes.is_empty()) {
            beats.extend(object::heard(&node, now));
            beats.extend(lease::renewed(store, &node, now));
        }
        plan.merge(needs);
    }
    for name in known.iter().filter(|name| !by_name.contains_key(name.as_str())) {
        let Some(node) = Loaded::<Node>::get(store, &Key::new(NODES, "", name.clone())) else { continue };
        let is_evicted = node.object.annotation(PEER).is_some_and(|peer| evicted.contains_key(peer));
        let is_its = |report: &NodeReport| report.alive && node.object.annotation(PEER) == Some(&report.peer);
        plan.merge(Plan::contained(&node.key, NAME, || {
            if is_evicted || !is_switched_off(&node.object) {
                unreported(store, &node, is_evicted, now, config)
            } else if reports.iter().any(is_its) {
                remove(
                    store,
                    &node,
                    "returned under another name",
                    object::not_ready_for(&node, now),
                    now,
                    config,
                )
            } else {
                switched_off(store, &node, object::not_ready_for(&node, now), now, config)
            }
        }));
    }
    plan.merge(collect_pods_of_no_node(store, &known, &by_name, now, config));
    plan.transaction(beats);
    plan.transaction(settings::record(store));
    plan
}

fn name_taken(key: &Key, holder: &str, other: &str) -> Note {
    let name = &key.name;
    let message = format!(
        "the name {name} belongs to peer {holder}; peer {other} must take another one (gaggle up --name)"
    );
    Note::warning(key, NAME, "NodeNameTaken", message)
}

/// Who has the name: whoever had it, while it lives; otherwise whoever lives longest.
fn holder<'a>(node: Option<&Loaded<Node>>, claimants: &[&'a NodeReport]) -> Option<&'a NodeReport> {
    let had = node.and_then(|node| node.object.annotation(PEER)).unwrap_or_default();
    let rank = |report: &&&NodeReport| {
        let returns = report.peer == had && shutdown::is_switching_off(report);
        let present = (report.alive && !report.leaving) || returns;
        (present, report.peer == had, report.alive, report.since, std::cmp::Reverse(report.peer.clone()))
    };
    claimants.iter().max_by_key(rank).copied()
}

fn reconcile(
    store: &Store,
    key: &Key,
    node: Option<&Loaded<Node>>,
    report: &NodeReport,
    claimants: &[&NodeReport],
    now: &Time,
    config: &NodeConfig,
) -> Plan {
    let mut plan = Plan::default();
    let Some(node) = node else {
        if report.alive && !report.leaving {
            let node = object::new_node(store, report, now);
            let lease = lease::renewed(store, &node, now);
            plan.transaction(std::iter::once(create(&node)).chain(lease).collect());
            let message = format!("Node {} joined the cluster", report.name);
            plan.events.push(Note::normal(key, NAME, "RegisteredNode", message));
        }
        return plan;
    };
    let gone = !report.alive && (report.leaving || report.since >= forget_after(node, config));
    // One that is leaving waits to be taken off the list, which is when its last pod has ended.
    let left = report.leaving && !runs_pods(store, &report.name);
    let is_off = match shutdown::is_switching_off(report) {
        true => gone || left || is_switched_off(&node.object),
        false => !report.alive && !report.leaving && is_switched_off(&node.object),
    };
    if is_off {
        return switched_off(store, node, silence(report), now, config);
    }
    if gone || left {
        let why = if report.leaving { "left the cluster" } else { "has been dead for too long" };
        return remove(store, node, why, silence(report), now, config);
    }
    if is_held_by_another(store, node, report, claimants, config) {
        plan.requeue(SWEEP_INTERVAL);
        return plan;
    }
    let updated = object::updated(node, report, now);
    if updated != *node.object.value() {
        note_transition(node, report, &mut plan);
        plan.write(edit_object(key, &node.object, |value| *value = updated));
    }
    if !report.alive {
        let eviction = Eviction::dead(report.since, config);
        plan.merge(eviction.run(store, node, now));
        plan.requeue(SWEEP_INTERVAL);
    } else if report.leaving {
        plan.merge(Eviction::leaving().run(store, node, now));
    } else if !report.ready {
        let since = object::not_ready_for(node, now);
        plan.merge(Eviction::not_ready(since, config.not_ready_grace).run(store, node, now));
    } else {
        plan.write_each(eviction::release_held(store, &node.key.name));
        plan.merge(sharing::move_pods(store, node, now));
        // What was being stopped when the last desktop of this name died has nobody to wait for.
        let took_over = node.object.annotation(PEER).is_some_and(|peer| peer != report.peer);
        if took_over {
            plan.merge(Eviction::replaced(config).run(store, node, now));
        }
    }
    plan
}

/// A Node that membership has never heard of since this leader began, or that nobody listens to any more: it is as dead
/// as it looks.
fn unreported(store: &Store, node: &Loaded<Node>, is_evicted: bool, now: &Time, config: &NodeConfig) -> Plan {
    let mut plan = Plan::default();
    let updated = object::unreachable(node, now);
    let dead_for = match updated == *node.object.value() {
        // The condition's timestamp is rounded down to a second, which is all of the grace period.
        true => object::not_ready_for(node, now).saturating_sub(Duration::from_secs(1)),
        false => Duration::ZERO,
    };
    if updated != *node.object.value() {
        let message = format!("Node {} status is now: NodeNotReady", node.key.name);
        plan.events.push(Note::normal(&node.key, NAME, "NodeNotReady", message));
        plan.write(edit_object(&node.key, &node.object, |value| *value = updated));
    }
    if is_evicted || dead_for >= forget_after(node, config) {
        let why = if is_evicted { "was evicted" } else { "has been dead for too long" };
        plan.merge(remove(store, node, why, dead_for, now, config));
        return plan;
    }
    plan.merge(Eviction::dead(dead_for, config).run(store, node, now));
    plan.requeue(SWEEP_INTERVAL);
    plan
}

fn forget_after(node: &Loaded<Node>, config: &NodeConfig) -> Duration {
    if is_guest(&node.object) { config.forget_after.min(guests::FORGET_AFTER) } else { config.forget_after }
}

/// Keeps the Node of a desktop that is switched off, that of a guest for a while. Pods that it did not stop are given up.
fn switched_off(
    store: &Store,
    node: &Loaded<Node>,
    silent_for: Duration,
    now: &Time,
    config: &NodeConfig,
) -> Plan {
    let mut plan = Plan::default();
    if is_guest(&node.object) {
        match guests::FORGET_AFTER.checked_sub(object::not_ready_for(node, now)) {
            Some(left) if !left.is_zero() => plan.requeue(left),
            _ => return remove(store, node, "is a guest that has not returned", silent_for, now, config),
        }
    }
    let updated = object::switched_off(node, now);
    if updated != *node.object.value() {
        plan.write(node.edit(|value| *value = updated));
    }
    if !is_switched_off(&node.object) {
        let message = format!("Node {} is switched off", node.key.name);
        plan.events.push(Note::normal(&node.key, NAME, shutdown::REASON, message));
    }
    plan.merge(Eviction::switched_off(silent_for, config).run(store, node, now));
    plan
}

/// How long nothing was heard of a desktop.
fn silence(report: &NodeReport) -> Duration {
    if report.alive { Duration::ZERO } else { report.since }
}

/// Whether the name is about to change hands while its last holder may still run an identity.
fn is_held_by_another(
    store: &Store,
    node: &Loaded<Node>,
    report: &NodeReport,
    claimants: &[&NodeReport],
    config: &NodeConfig,
) -> bool {
    let Some(had) = node.object.annotation(PEER).filter(|had| *had != report.peer) else { return false };
    // A peer that nobody reports any more has been silent for longer than gossip remembers the dead.
    let last = claimants.iter().find(|claimant| claimant.peer == had);
    let silent_for = last.map_or(config.acting_for, |last| silence(last)).min(config.acting_for);
    silent_for < IDENTITY_FREED_AFTER
        && unfinished_pods(store, &node.key.name).any(|pod| identity::is_single(&pod))
}

/// Finished pods are many, and are not decoded.
fn unfinished_pods(store: &Store, node: &str) -> impl Iterator<Item = Loaded<Pod>> {
    store
        .on_node(node)
        .filter_map(|key| Loaded::from_object(key.clone(), store.get(key).filter(|pod| !pod.is_finished())?))
}

/// The pod, unless it has finished and is not being deleted.
fn unsettled_pod(store: &Store, key: &Key) -> Option<Loaded<Pod>> {
    Loaded::from_object(key.clone(), store.get(key).filter(|pod| pod.is_terminating() || !pod.is_finished())?)
}

fn runs_pods(store: &Store, node: &str) -> bool {
    unfinished_pods(store, node).next().is_some()
}

fn note_transition(node: &Loaded<Node>, report: &NodeReport, plan: &mut Plan) {
    let ready = object::is_ready(node);
    let becomes = report.alive && report.ready && !report.leaving;
    if ready != becomes {
        let reason = if becomes { "NodeReady" } else { "NodeNotReady" };
        let message = format!("Node {} status is now: {reason}", node.key.name);
        plan.events.push(Note::normal(&node.key, NAME, reason, message));
    }
}

/// What removes a node and its pods for good. Nothing when the name is not (any more) that peer's. Where an identity may
/// still run on it, its Node goes when that is over, by [`reconcile_nodes`].
pub fn evicted(store: &Store, name: &str, peer: &str, now: &Time) -> Plan {
    let node = Loaded::<Node>::get(store, &Key::new(NODES, "", name));
    let node = node.filter(|node| node.object.annotation(PEER) == Some(peer));
    node.map_or_else(Plan::default, |node| {
        remove(store, &node, "was evicted", Duration::ZERO, now, &NodeConfig::default())
    })
}

/// Takes a Node off the list, after its pods.
fn remove(
    store: &Store,
    node: &Loaded<Node>,
    why: &str,
    silent_for: Duration,
    now: &Time,
    config: &NodeConfig,
) -> Plan {
    let mut plan = Eviction::gone(silent_for, config).run(store, node, now);
    if plan.requeue_after.is_some() {
        // An identity on it is not free yet, and its Node says where it may still run.
        return plan;
    }
    plan.write(Write::delete(node.key.clone(), Expect::Uid(node.object.uid().to_owned())));
    let message = format!("Node {} {why}", node.key.name);
    plan.events.push(Note::normal(&node.key, NAME, "RemovingNode", message));
    plan
}

/// Pods bound to what is no Node. Only membership can tell a Node that was removed from one that has yet to be
/// made, so this is here and not with the other garbage.
fn collect_pods_of_no_node(
    store: &Store,
    known: &BTreeSet<String>,
    reported: &BTreeMap<&str, Vec<&NodeReport>>,
    now: &Time,
    config: &NodeConfig,
) -> Plan {
    let mut plan = Plan::default();
    let unknown = store.nodes_in_use().into_iter();
    let unknown = unknown.filter(|node| !known.contains(*node) && !reported.contains_key(node));
    for key in unknown.flat_map(|node| store.on_node(node)).filter(|key| key.resource == PODS) {
        let Some(pod) = unsettled_pod(store, key) else { continue };
        let Some(node) = pods::node_of(&pod) else { continue };
        let age = pod.metadata.creation_timestamp.as_ref().map_or(Duration::MAX, |born| elapsed(now, born));
        if age < config.missing_grace {
            plan.requeue(config.missing_grace - age);
            continue;
        }
        let why = format!("node {node} does not exist");
        plan.merge(eviction::lose(&pod, "DeletionByPodGC", &why, now));
    }
    plan
}

/// Names come from peers: one that Kubernetes would not accept makes no Node.
fn is_valid_name(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let ends = name.starts_with(plain) && name.ends_with(plain);
    ends && name.len() <= NAME_LENGTH_LIMIT && name.chars().all(|c| plain(c) || c == '-' || c == '.')
}

#[cfg(test)]
mod tests;
