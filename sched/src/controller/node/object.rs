//! The Node object of a report: labels, taints, capacity, addresses, conditions.

use super::super::identity::IDENTITY_FREED_AFTER;
use super::super::instant::elapsed;
use super::super::loaded::{Loaded, edit_object, set, to_json, unset};
use super::super::names::Origin;
use super::sharing::{DISK_PRESSURE_LABEL, MEMORY_PRESSURE_LABEL, SHARING, SHARING_LABEL, Sharing};
use super::{ASLEEP, ASLEEP_SINCE, GUEST_LABEL, NodeReport, PEER, SLEEP_LABEL, has_guest_label, shutdown};
use crate::confinement::{CONFINED_LABEL, has_confined_label};
use crate::scheduler::EPHEMERAL_STORAGE;
use crate::state::{Store, Write};
use crate::strings::clip;
use k8s_openapi::api::core::v1::{Node, NodeCondition, NodeSpec, NodeStatus, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

pub(super) const NOT_READY: &str = "node.kubernetes.io/not-ready";
pub(super) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// For each kind of pressure, the label by which a node reports it, and its taint.
const PRESSURES: [(&str, &str); 2] = [
    (MEMORY_PRESSURE_LABEL, "node.kubernetes.io/memory-pressure"),
    (DISK_PRESSURE_LABEL, "node.kubernetes.io/disk-pressure"),
];
/// The labels that the desktop reported last, to tell them from those that users gave.
const REPORTED_LABELS: &str = "gaggle.dev/reported-labels";
/// A tenth of the disk is promised to nobody, as with Kubernetes' agents: on one that is full the engine stops, too.
const STORAGE_KEPT_FREE: u64 = 10;
/// The conditions that this controller keeps.
const CONDITIONS: [&str; 5] = ["MemoryPressure", "DiskPressure", "PIDPressure", SHARING, "Ready"];
/// How often a Node says anew that it is heard of, as Kubernetes' agents do at least. Times of the clock, and not
/// counted for each, so that it is one write for all.
const HEARTBEAT_S: i64 = 300;
/// Labels and addresses taken from one report, and the bytes of each text: what a peer says is bounded.
const LABEL_LIMIT: usize = 64;
const ADDRESS_LIMIT: usize = 32;
const TEXT_LIMIT: usize = 512;
/// Bytes of a label's name and value in Kubernetes.
const LABEL_NAME_LIMIT: usize = 317;
const LABEL_VALUE_LIMIT: usize = 63;

pub(super) fn new_node(store: &Store, report: &NodeReport, now: &Time) -> Node {
    let node = Node {
        metadata: Origin::of(store, &report.peer, "node").metadata(&report.name, now),
        spec: Some(NodeSpec::default()),
        status: Some(NodeStatus::default()),
    };
    let mut value = to_json(&node);
    apply(&mut value, &node, report, now);
    serde_json::from_value(value).unwrap_or(node)
}

/// The Node as it should be. What users set (labels, taints, cordon) stays.
pub(super) fn updated(node: &Loaded<Node>, report: &NodeReport, now: &Time) -> Value {
    let mut value = node.object.value().clone();
    if report.alive {
        apply(&mut value, node, report, now);
    } else {
        apply_health(&mut value, node, &Health::Unreachable, now);
    }
    value
}

/// The Node of a desktop of which membership knows nothing.
pub(super) fn unreachable(node: &Loaded<Node>, now: &Time) -> Value {
    let mut value = node.object.value().clone();
    apply_health(&mut value, node, &Health::Unreachable, now);
    value
}

/// The Node of a desktop that is switched off.
pub(super) fn switched_off(node: &Loaded<Node>, now: &Time) -> Value {
    let mut value = node.object.value().clone();
    let message = match node.object.annotation(ASLEEP) {
        Some(_) => "the node is asleep",
        None => "the node is switched off",
    };
    apply_health(&mut value, node, &Health::NotReady(shutdown::REASON, message), now);
    value
}

/// Says when a living desktop was last heard, if the last time that its Node did is long ago: whoever monitors nodes takes
/// such a one for dead. All that lies between stays out of the log.
pub(super) fn heard(node: &Loaded<Node>, now: &Time) -> Option<Write> {
    let last = ready_condition(node).filter(|ready| ready.status != "Unknown")?.last_heartbeat_time.as_ref();
    if last.is_some_and(|last| !is_due(last.0, now)) {
        return None;
    }
    let mut conditions = node.status.as_ref()?.conditions.clone()?;
    for condition in conditions.iter_mut().filter(|one| CONDITIONS.contains(&one.type_.as_str())) {
        condition.last_heartbeat_time = Some(now.clone());
    }
    let conditions = to_json(&conditions);
    Some(edit_object(&node.key, &node.object, |value| set(value, &["status", "conditions"], conditions)))
}

/// Whether it is time to say anew that a desktop is heard of, which was said `last`.
pub(super) fn is_due(last: Timestamp, now: &Time) -> bool {
    let beat = |time: Timestamp| time.as_second().div_euclid(HEARTBEAT_S);
    beat(last) != beat(now.0)
}

pub(crate) fn is_ready(node: &Node) -> bool {
    ready_condition(node).is_some_and(|ready| ready.status == "True")
}

/// How long the Node has not been ready; nothing if it is.
pub(super) fn not_ready_for(node: &Node, now: &Time) -> Duration {
    let since = ready_condition(node).filter(|ready| ready.status != "True");
    since.and_then(|ready| ready.last_transition_time.as_ref()).map_or(Duration::ZERO, |at| elapsed(now, at))
}

pub(super) fn ready_condition(node: &Node) -> Option<&NodeCondition> {
    node.status.as_ref()?.conditions.iter().flatten().find(|condition| condition.type_ == "Ready")
}

fn apply(value: &mut Value, node: &Node, report: &NodeReport, now: &Time) {
    apply_labels(value, node, report);
    // By then it has stopped the at-most-once pods of its previous group.
    if report.since >= IDENTITY_FREED_AFTER {
        unset(value, &["metadata", "annotations", shutdown::AWAITED]);
    }
    if report.ready && !report.labels.contains_key(SLEEP_LABEL) {
        unset(value, &["metadata", "annotations", ASLEEP]);
        unset(value, &["metadata", "annotations", ASLEEP_SINCE]);
    }
    set(value, &["metadata", "annotations", PEER], json!(report.peer));
    for (name, amount) in [
        ("cpu", Some(cpu(report.cpu_millis))),
        (EPHEMERAL_STORAGE, report.storage_bytes.map(bytes)),
        ("memory", Some(bytes(report.memory_bytes))),
        ("pods", Some(report.pods.to_string())),
    ] {
        match amount {
            Some(amount) => set(value, &["status", "capacity", name], json!(amount)),
            None => unset(value, &["status", "capacity", name]),
        }
    }
    super::gpus::apply(value, node, report);
    // Extended resources are advertised by putting them into the capacity. Of the disk alone something is kept back for
    // the desktop itself.
    let capacity = value.pointer("/status/capacity").cloned().unwrap_or_default();
    set(value, &["status", "allocatable"], capacity);
    if let Some(storage) = report.storage_bytes {
        let allocatable = bytes(storage - storage / STORAGE_KEPT_FREE);
        set(value, &["status", "allocatable", EPHEMERAL_STORAGE], json!(allocatable));
    }
    let addresses = report.addresses.iter().filter(|text| text.parse::<IpAddr>().is_ok()).take(ADDRESS_LIMIT);
    let mut addresses: Vec<Value> =
        addresses.map(|address| json!({"type": "InternalIP", "address": address})).collect();
    addresses.push(json!({"type": "Hostname", "address": report.name}));
    set(value, &["status", "addresses"], json!(addresses));
    let info = json!({
        "machineID": clip(&report.peer, TEXT_LIMIT),
        "systemUUID": clip(&report.peer, TEXT_LIMIT),
        "bootID": "",
        "kernelVersion": clip(&report.kernel, TEXT_LIMIT),
        "osImage": clip(&report.os_image, TEXT_LIMIT),
        "containerRuntimeVersion": clip(&report.engine, TEXT_LIMIT),
        "kubeletVersion": clip(&report.version, TEXT_LIMIT),
        "kubeProxyVersion": "",
        "operatingSystem": "linux",
        "architecture": clip(&report.arch, TEXT_LIMIT),
    });
    set(value, &["status", "nodeInfo"], info);
    set(value, &["status", "daemonEndpoints"], json!({"kubeletEndpoint": {"Port": report.api_port}}));
    let health = match report {
        NodeReport { leaving: true, .. } => {
            Health::NotReady("NodeLeaving", "the node is leaving the cluster")
        }
        NodeReport { ready: true, .. } => Health::Ready(&report.labels),
        _ if report.problem.is_empty() => Health::NotReady("KubeletNotReady", "the agent is not ready"),
        _ => Health::NotReady("KubeletNotReady", clip(&report.problem, TEXT_LIMIT)),
    };
    apply_health(value, node, &health, now);
}

fn apply_labels(value: &mut Value, node: &Node, report: &NodeReport) {
    let valid = |(name, text): &(&String, &String)| {
        !name.is_empty() && name.len() <= LABEL_NAME_LIMIT && text.len() <= LABEL_VALUE_LIMIT
    };
    let given = report.labels.iter().filter(valid).take(LABEL_LIMIT);
    let mut labels: BTreeMap<String, String> =
        given.map(|(name, text)| (name.clone(), text.clone())).collect();
    labels.insert("kubernetes.io/hostname".into(), report.name.clone());
    // Older manifests select the beta labels, which kubelets still set.
    for prefix in ["kubernetes.io", "beta.kubernetes.io"] {
        labels.insert(format!("{prefix}/os"), "linux".into());
        labels.insert(format!("{prefix}/arch"), clip(&report.arch, TEXT_LIMIT).into());
    }
    let before = reported_labels(node);
    // Only what the desktop says anew is applied: a user's change of the same label outlives the next report.
    for name in before.keys().filter(|name| !labels.contains_key(*name)) {
        unset(value, &["metadata", "labels", name]);
    }
    for (name, text) in labels.iter().filter(|(name, text)| before.get(*name) != Some(text)) {
        set(value, &["metadata", "labels", name], json!(text));
    }
    // Quorum and the placement of copies and pods go by these, so no user's change of them lasts.
    for (label, has) in
        [(GUEST_LABEL, has_guest_label(&report.labels)), (CONFINED_LABEL, has_confined_label(&report.labels))]
    {
        match has {
            true => set(value, &["metadata", "labels", label], json!("true")),
            false => unset(value, &["metadata", "labels", label]),
        }
    }
    set(value, &["metadata", "annotations", REPORTED_LABELS], json!(json!(labels).to_string()));
}

pub(super) fn reported_labels(node: &Node) -> BTreeMap<String, String> {
    let annotations = node.metadata.annotations.as_ref();
    annotations.and_then(|all| serde_json::from_str(all.get(REPORTED_LABELS)?).ok()).unwrap_or_default()
}

/// Whether this controller sets and removes the taint.
pub(crate) fn is_managed(taint: &Taint) -> bool {
    [NOT_READY, UNREACHABLE, UNSCHEDULABLE].contains(&taint.key.as_str())
        || PRESSURES.iter().any(|(_, key)| taint.key == *key && taint.effect == "NoSchedule")
}

enum Health<'a> {
    /// With the labels that the node reports.
    Ready(&'a BTreeMap<String, String>),
    NotReady(&'static str, &'a str),
    Unreachable,
}

fn apply_health(value: &mut Value, node: &Node, health: &Health<'_>, now: &Time) {
    let silent = "the node does not answer";
    let (status, reason, message) = match health {
        Health::Ready(_) => ("True", "KubeletReady", "the agent is ready"),
        Health::NotReady(reason, problem) => ("False", *reason, *problem),
        Health::Unreachable => ("Unknown", "NodeStatusUnknown", silent),
    };
    let reported = |label: &str| match health {
        Health::Ready(labels) => labels.get(label),
        _ => None,
    };
    let shortage = |label: &str, resource: &str| {
        reported(label)
            .map(|of| format!("the node is short of {resource}: {}", clip(of, TEXT_LIMIT).replace('-', " ")))
    };
    let shortages = [shortage(MEMORY_PRESSURE_LABEL, "memory"), shortage(DISK_PRESSURE_LABEL, "disk"), None];
    let pressures = [
        ("MemoryPressure", "KubeletHasSufficientMemory", "KubeletHasInsufficientMemory"),
        ("DiskPressure", "KubeletHasNoDiskPressure", "KubeletHasDiskPressure"),
        ("PIDPressure", "KubeletHasSufficientPID", ""),
    ];
    let pressures = pressures.into_iter().zip(&shortages).map(|((type_, enough, short), shortage)| {
        match (health, shortage) {
            (Health::Unreachable, _) => (type_, "Unknown", "NodeStatusUnknown", silent),
            (_, Some(shortage)) => (type_, "True", short, shortage.as_str()),
            _ => (type_, "False", enough, "the node has enough of this resource"),
        }
    });
    let sharing = reported(SHARING_LABEL).and_then(|reason| Sharing::parse(reason)).map(|sharing| {
        (SHARING, if sharing.runs_pods() { "True" } else { "False" }, sharing.reason(), sharing.message())
    });
    let wanted = pressures.chain(sharing).chain([("Ready", status, reason, message)]);
    let old = node.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let mut conditions: Vec<NodeCondition> =
        wanted.map(|wanted| condition(wanted, old.iter().find(|old| old.type_ == wanted.0), now)).collect();
    conditions.extend(old.into_iter().filter(|old| !CONDITIONS.contains(&old.type_.as_str())));
    set(value, &["status", "conditions"], to_json(&conditions));
    apply_taints(value, node, health, now);
}

/// A condition keeps its times while it says the same: heartbeats do not belong into the log, but for [`heard`].
fn condition(
    (type_, status, reason, message): (&str, &str, &str, &str),
    old: Option<&NodeCondition>,
    now: &Time,
) -> NodeCondition {
    let same = |old: &&NodeCondition| {
        old.status == status
            && old.reason.as_deref() == Some(reason)
            && old.message.as_deref() == Some(message)
    };
    if let Some(old) = old.filter(same) {
        return old.clone();
    }
    let since = old.filter(|old| old.status == status).and_then(|old| old.last_transition_time.clone());
    NodeCondition {
        type_: type_.into(),
        status: status.into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_heartbeat_time: Some(now.clone()),
        last_transition_time: Some(since.unwrap_or_else(|| now.clone())),
    }
}

fn apply_taints(value: &mut Value, node: &Node, health: &Health<'_>, now: &Time) {
    let spec = node.spec.as_ref();
    let old = spec.and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let mut wanted: Vec<(&str, &str)> = match health {
        Health::Ready(labels) => {
            let short = PRESSURES.iter().filter(|(label, _)| labels.contains_key(*label));
            short.map(|(_, taint)| (*taint, "NoSchedule")).collect()
        }
        Health::NotReady(..) => vec![(NOT_READY, "NoSchedule"), (NOT_READY, "NoExecute")],
        Health::Unreachable => vec![(UNREACHABLE, "NoSchedule"), (UNREACHABLE, "NoExecute")],
    };
    if spec.and_then(|spec| spec.unschedulable) == Some(true) {
        wanted.push((UNSCHEDULABLE, "NoSchedule"));
    }
    let mut taints: Vec<Taint> = old.iter().filter(|taint| !is_managed(taint)).cloned().collect();
    // A pod may tolerate one for a while, which begins now: whoever taints a node by hand does not say when.
    for taint in taints.iter_mut().filter(|taint| taint.effect == "NoExecute") {
        taint.time_added.get_or_insert_with(|| now.clone());
    }
    for (key, effect) in wanted {
        let there = old.iter().find(|taint| taint.key == key && taint.effect == effect);
        taints.push(there.cloned().unwrap_or_else(|| Taint {
            key: key.into(),
            effect: effect.into(),
            value: None,
            time_added: Some(now.clone()),
        }));
    }
    if taints.is_empty() {
        unset(value, &["spec", "taints"]);
    } else if taints != old {
        set(value, &["spec", "taints"], to_json(&taints));
    }
}

/// Whole cores where they are whole.
fn cpu(millis: u64) -> String {
    if millis.is_multiple_of(1000) { (millis / 1000).to_string() } else { format!("{millis}m") }
}

/// In KiB where they are whole, as Kubernetes' agents report it.
fn bytes(bytes: u64) -> String {
    if bytes.is_multiple_of(1024) { format!("{}Ki", bytes / 1024) } else { bytes.to_string() }
}
