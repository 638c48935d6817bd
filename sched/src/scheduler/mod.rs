//! Which node runs which pod: filter, score, bind, explain.
//!
//! Pure, over an index of numbers that is built from the store at each call. It knows nothing of who dies or
//! why a node is not ready, only what Node objects say.

mod cluster;
mod demand;
mod explain;
mod filter;
mod host_paths;
pub mod hosting;
mod image;
pub mod quantity;
mod round;
mod score;

pub(crate) use filter::tolerates;
pub use filter::volume_allows_node;
pub use image::familiar;
pub use round::Round;

use crate::controller::loaded::{Loaded, set, to_json};
use crate::controller::{Note, Plan, identity, node, pods};
use crate::state::{Resource, Store};
use cluster::Cluster;
use demand::Demand;
use filter::{Architectures, PodClaims, Rejection, Topology, Wishes};
use host_paths::HostPaths;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const NAME: &str = "default-scheduler";
const PODS: Resource = Resource::fixed("pods");
const SCHEDULED: &str = "PodScheduled";
/// What pods may write on a desktop's disk.
pub const EPHEMERAL_STORAGE: &str = "ephemeral-storage";
/// The group whose leader bound the pod.
pub const GROUP: &str = "gaggle.dev/group";
/// Epoch and term of that leader, `epoch.term`: agents obey only the newest that they have seen.
pub const ATTEMPT: &str = "gaggle.dev/attempt";
/// Writes per call: the rest is looked at again at once, with these committed.
const WRITE_LIMIT: usize = 1000;

/// Who binds: marked on every binding, so that an old leader's cannot win over a newer one's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fencing {
    pub group: String,
    pub epoch: u64,
    pub term: u64,
}

/// Binds every pending pod that fits somewhere, the most important and then the oldest first, each seeing where
/// the earlier ones went; says of the others why they do not fit. `images` are the images that each node has. Where that
/// is too much for one call, the plan asks for the next at once, which goes on with the same `round`.
pub fn schedule(
    store: &Store,
    images: &BTreeMap<String, BTreeSet<String>>,
    fencing: &Fencing,
    now: &Time,
    round: &mut Round,
) -> Plan {
    let mut plan = Plan::default();
    let mut pending = Vec::new();
    for (key, object) in store.list(&PODS, None) {
        let pod = Loaded::<Pod>::from_object(key, object);
        let Some(pod) = pod.filter(|pod| pods::is_active(pod)) else { continue };
        match pods::node_of(&pod) {
            // Bound by its manifest or another scheduler: marked, so that agents can tell whether it is still meant.
            Some(node) if pod.object.annotation(ATTEMPT).is_none() => {
                plan.writes.push(pod.edit(|value| bind(value, &pod, node, fencing, now)).into());
            }
            None if is_ours(&pod) => pending.push(pod),
            _ => {}
        }
    }
    hold_at_most_once(store, &mut pending, now, &mut plan);
    if pending.is_empty() {
        round.tried.clear();
        return plan;
    }
    let mut cluster = Cluster::new(store, images);
    let mut host_paths = HostPaths::new(store);
    pending.sort_by_cached_key(|pod| {
        let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
        (Reverse(priority), pod.metadata.creation_timestamp.clone(), pod.key.clone())
    });
    for pod in &pending {
        if round.tried.contains(&pod.key) {
            continue;
        }
        if plan.writes.len() >= WRITE_LIMIT || cluster.comparisons() >= round.comparison_limit {
            plan.requeue(Duration::ZERO);
            return plan;
        }
        if !place(store, &mut cluster, &mut host_paths, pod, fencing, now, &mut plan) {
            round.tried.insert(pod.key.clone());
        }
    }
    round.tried.clear();
    plan
}

/// Takes at-most-once pods out of `pending` while a node that may be running them is awaited.
fn hold_at_most_once(store: &Store, pending: &mut Vec<Loaded<Pod>>, now: &Time, plan: &mut Plan) {
    let awaited = node::awaited(store).join(", ");
    if awaited.is_empty() {
        return;
    }
    let message = format!(
        "the cluster resumed without {awaited}, where this at-most-once pod may still run: start gaggle there, \
         or run `gaggle recover`"
    );
    for pod in pending.extract_if(.., |pod| identity::is_single(pod)) {
        if refuse(&pod, "Unschedulable", &message, now, plan) {
            plan.events.push(Note::warning(&pod.key, NAME, "FailedScheduling", message.clone()));
        }
    }
}

/// Whether no other scheduler was asked for.
fn is_ours(pod: &Pod) -> bool {
    let scheduler = pod.spec.as_ref().and_then(|spec| spec.scheduler_name.as_deref());
    scheduler.is_none_or(|scheduler| scheduler.is_empty() || scheduler == NAME)
}

/// Binds the pod, or says why it has no node; `false` if it has none.
fn place(
    store: &Store,
    cluster: &mut Cluster,
    host_paths: &mut HostPaths,
    pod: &Loaded<Pod>,
    fencing: &Fencing,
    now: &Time,
    plan: &mut Plan,
) -> bool {
    let gates = pod.spec.as_ref().and_then(|spec| spec.scheduling_gates.as_deref()).unwrap_or_default();
    if !gates.is_empty() {
        let message = "Scheduling is blocked due to non-empty scheduling gates";
        refuse(pod, "SchedulingGated", message, now, plan);
        return false;
    }
    let Some(typed) = pod.object.typed::<Pod>() else { return false };
    let demand = Arc::new(Demand::new(pod.key.clone(), typed));
    let chosen = match PodClaims::of(store, cluster, pod) {
        Ok(claims) => choose(store, &demand, &claims, host_paths, cluster)
            .map(|best| (best, claims.bind(store, &cluster.machines[best], now)))
            .map_err(|rejections| explain::explain(&rejections)),
        Err(why) => Err(format!("0/{} nodes are available: {why}.", cluster.machines.len())),
    };
    match chosen {
        Ok((best, mut writes)) => {
            let node = cluster.machines[best].name.clone();
            cluster.machines[best].place(demand.clone());
            writes.push(pod.edit(|value| bind(value, pod, &node, fencing, now)));
            plan.transaction(writes);
            let message = format!("Successfully assigned {}/{} to {node}", pod.key.namespace, pod.key.name);
            plan.events.push(Note::normal(&pod.key, NAME, "Scheduled", message));
            host_paths.placed(pod, &cluster.machines[best], plan);
            true
        }
        Err(message) => {
            if refuse(pod, "Unschedulable", &message, now, plan) {
                plan.events.push(Note::warning(&pod.key, NAME, "FailedScheduling", message));
            }
            false
        }
    }
}

/// The node (by index) where the pod belongs, or why each of them cannot have it.
fn choose(
    store: &Store,
    demand: &Demand,
    claims: &PodClaims,
    host_paths: &HostPaths,
    cluster: &Cluster,
) -> Result<usize, Vec<Rejection>> {
    let (mut candidates, mut rejections) = (Vec::new(), Vec::new());
    cluster.compared(cluster.machines.len());
    let architectures = Architectures::of(store, cluster, demand);
    for (index, machine) in cluster.machines.iter().enumerate() {
        let fits = filter::check(demand, machine).and_then(|()| claims.check(machine));
        match fits.and_then(|()| architectures.check(machine)) {
            Ok(()) => candidates.push(index),
            Err(rejection) => rejections.push(rejection),
        }
    }
    // What other pods mean for this one takes longest to find out: it is asked only as far as it can matter.
    if !candidates.is_empty() {
        let topology = Topology::new(demand, cluster);
        candidates.retain(|index| match topology.check(&cluster.machines[*index]) {
            Ok(()) => true,
            Err(rejection) => {
                rejections.push(rejection);
                false
            }
        });
    }
    host_paths.narrow(&demand.pod, &cluster.machines, &mut candidates);
    match candidates.as_slice() {
        [] => Err(rejections),
        [only] => Ok(*only),
        several => {
            let wishes = Wishes::new(demand, cluster);
            score::best(demand, &cluster.machines, several, &wishes).ok_or(rejections)
        }
    }
}

/// Gives a pod a node, whoever chose it. A leader marks the binding as its own afterwards, which [`schedule`] does.
pub fn assign(value: &mut Value, pod: &Pod, node: &str, now: &Time) {
    set(value, &["spec", "nodeName"], json!(node));
    put_condition(value, pod, "True", None, now);
}

fn bind(value: &mut Value, pod: &Pod, node: &str, fencing: &Fencing, now: &Time) {
    assign(value, pod, node, now);
    set(value, &["metadata", "annotations", GROUP], json!(fencing.group));
    let attempt = format!("{}.{}", fencing.epoch, fencing.term);
    set(value, &["metadata", "annotations", ATTEMPT], json!(attempt));
}

/// Says on the pod why it has no node; `false` if it says so already.
fn refuse(pod: &Loaded<Pod>, reason: &str, message: &str, now: &Time, plan: &mut Plan) -> bool {
    let before = pods::condition(pod, SCHEDULED);
    let same = before.is_some_and(|before| {
        before.status == "False"
            && before.reason.as_deref() == Some(reason)
            && before.message.as_deref() == Some(message)
    });
    if !same {
        let edit = |value: &mut Value| put_condition(value, pod, "False", Some((reason, message)), now);
        plan.writes.push(pod.edit(edit).into());
    }
    !same
}

fn put_condition(value: &mut Value, pod: &Pod, status: &str, why: Option<(&str, &str)>, now: &Time) {
    let mut conditions = pod.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let old = conditions.iter().position(|condition| condition.type_ == SCHEDULED);
    let old = old.map(|index| conditions.remove(index));
    let since = old.filter(|old| old.status == status).and_then(|old| old.last_transition_time);
    conditions.push(PodCondition {
        type_: SCHEDULED.into(),
        status: status.into(),
        reason: why.map(|(reason, _)| reason.to_owned()),
        message: why.map(|(_, message)| message.to_owned()),
        last_transition_time: Some(since.unwrap_or_else(|| now.clone())),
        ..PodCondition::default()
    });
    set(value, &["status", "conditions"], to_json(&conditions));
}

#[cfg(test)]
mod tests;
