//! Which node runs which pod: filter, score, bind, explain.
//!
//! Pure. A call costs time for the nodes, the pods that run and the pods that changed, not for the length of the
//! queue. It knows nothing of who dies or why a node is not ready, only what Node objects say.

mod avoid;
mod backlog;
mod cluster;
mod demand;
mod explain;
mod filter;
mod holds;
mod host_paths;
pub(crate) mod hosting;
mod image;
mod inputs;
mod locality;
mod placer;
pub mod preassigned;
mod preempt;
pub mod quantity;
mod rivals;
mod round;
mod score;
mod shares;
pub mod sleep;
mod vacancies;

pub use avoid::AVOID_NODES;
pub(crate) use filter::tolerates;
pub use filter::volume_allows_node;
pub use image::{familiar, repository};
pub use inputs::{AWAIT_READS, NOT_THERE_YET, READS, unescape};
pub use rivals::outranked_since;
pub use round::Round;
pub use shares::USER;
pub(crate) use vacancies::Vacancies;

use crate::controller::loaded::{Loaded, set, to_json, unset};
use crate::controller::{Note, Plan, identity, node, pods};
use crate::state::{Key, Resource, Store};
use crate::storage::Records;
use cluster::Cluster;
use demand::Demand;
use gaggle_common::panics::contain;
use holds::{Crowded, Holds};
use host_paths::HostPaths;
use inputs::{ITS_INPUT, Inputs};
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use locality::Locality;
use placer::Placer;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const NAME: &str = "default-scheduler";
const PODS: Resource = Resource::fixed("pods");
const SCHEDULED: &str = "PodScheduled";
const UNSCHEDULABLE: &str = "Unschedulable";
/// What pods may write on a desktop's disk.
pub const EPHEMERAL_STORAGE: &str = "ephemeral-storage";
/// The group whose leader bound the pod.
pub const GROUP: &str = "gaggle.dev/group";
/// Epoch and term of that leader, `epoch.term`: agents obey only the newest that they have seen.
pub const ATTEMPT: &str = "gaggle.dev/attempt";
/// Writes per call: the rest is looked at again at once, with these committed.
const WRITE_LIMIT: usize = 1000;

/// A term in which this node leads its group with quorum. Every write is checked against it again at its commit (see
/// [`crate::raft::Gate`]), and every binding is marked with it, so that an old leader's cannot win over a newer one's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lead {
    /// The Raft group's ID.
    pub group: String,
    /// The group's epoch.
    pub epoch: u64,
    /// The Raft term in which this node leads.
    pub term: u64,
}

/// Binds every pending pod that fits somewhere, by priority and then by fair shares, each seeing where
/// the earlier ones went; says of the others why they do not fit. `images` are the images that each node has. Where that
/// is too much for one call, the plan asks for the next at once, which goes on with the same `round`.
pub fn schedule(
    store: &Store,
    images: &BTreeMap<String, BTreeSet<String>>,
    fencing: &Lead,
    now: &Time,
    round: &mut Round,
) -> Plan {
    let mut plan = filter::Architectures::evict_misplaced(store, now);
    plan.events
        .extend(round.backlog.panicked(store).iter().map(|(pod, panic)| Note::panicked(pod, NAME, panic)));
    let backlog = round.backlog.current(store);
    // Marked, so that agents can tell whether the binding is still meant.
    for pod in backlog.unmarked.iter().filter_map(|key| Loaded::<Pod>::get(store, key)) {
        let node = pods::node_of(&pod).unwrap_or_default();
        let mark = |value: &mut Value| {
            bind(value, &pod, node, fencing, now);
            set(value, &["metadata", "annotations", preassigned::PREASSIGNED], json!("true"));
        };
        plan.writes.push(pod.edit(mark).into());
    }
    if backlog.classes.keys().all(|id| round.refused.contains(id)) {
        plan.merge(sleep::plan(store, backlog, &round.locality.waiting, now));
        return finish(round, now, plan);
    }
    let mut cluster = Cluster::with_pods(store, images, backlog.bound.values());
    let mut host_paths = HostPaths::new(store);
    let awaited = node::awaited(store).join(", ");
    let pods_in =
        |cluster: &Cluster| cluster.machines.iter().map(|machine| machine.pods.len()).sum::<usize>();
    let pods_before = pods_in(&cluster);
    let mut turns = backlog.turns(&round.refused);
    let mut placed = BTreeSet::new();
    let mut holds = Holds::default();
    while let Some((position, id)) = turns.next(&backlog.classes, &round.refused) {
        let Some(class) = backlog.classes.get_mut(&id) else { continue };
        if plan.writes.len() >= WRITE_LIMIT
            || cluster.comparisons() + turns.comparisons >= round.comparison_limit
        {
            plan.requeue(Duration::ZERO);
            return plan;
        }
        let is_skipped = round.tried.contains(&position.key) || round.locality.skips(&position.key, now);
        let mut attempt = || {
            let pod = Loaded::<Pod>::get(store, &position.key)?;
            let mut demand = Demand::new(pod.key.clone(), pod.shared());
            demand.avoided = avoid::nodes(store, &cluster, &pod.object, &demand);
            let demand = Arc::new(demand);
            holds.hold_against(&demand, &position.share, &turns, &mut cluster);
            let refusal = admit(&pod, &awaited)
                .and_then(|()| {
                    let mut placer = Placer {
                        store,
                        cluster: &mut cluster,
                        host_paths: &mut host_paths,
                        locality: &mut round.locality,
                        next_sample: &mut round.next_sample,
                        now,
                    };
                    placer.place(&pod, &demand, &position.share, fencing, &mut plan)
                })
                .err();
            if refusal.is_none() {
                turns.charge(&position.share, demand.assumed_cpu);
                placed.insert(pod.key.clone());
            }
            if let Some(Refusal { scope: Scope::Class, crowded, .. }) = &refusal {
                holds.add(&position.share, Crowded { demand, machines: crowded.clone() });
            }
            refusal
        };
        let attempted = if is_skipped { Ok(None) } else { contain(&position.key.name, &mut attempt) };
        if let Err(panic) = &attempted {
            // Transactions are added whole, and a node that counts the pod in vain does so only for this call.
            plan.events.push(Note::panicked(&position.key, NAME, panic));
            round.tried.insert(position.key.clone());
        }
        if let Ok(Some(refusal)) = attempted {
            if refusal.scope == Scope::Class {
                class.report(&refusal.message, |key| {
                    if placed.contains(key)
                        || round.tried.contains(key)
                        || stays_blocked(store, key, &cluster, &mut round.locality, now)
                    {
                        return Some(true);
                    }
                    (plan.writes.len() < WRITE_LIMIT).then(|| refusal.report(store, key, now, &mut plan))
                });
                if plan.writes.len() >= WRITE_LIMIT {
                    plan.requeue(Duration::ZERO);
                    return plan;
                }
                round.refused.insert(id);
                continue;
            }
            if refusal.scope != Scope::Round {
                refusal.report(store, &position.key, now, &mut plan);
            }
            round.tried.insert(position.key.clone());
        }
    }
    // Otherwise the queue still has pods that found a node. Their change brings the next call.
    if pods_in(&cluster) == pods_before {
        plan.merge(sleep::plan(store, backlog, &round.locality.waiting, now));
    }
    finish(round, now, plan)
}

fn finish(round: &mut Round, now: &Time, mut plan: Plan) -> Plan {
    round.finish();
    round.locality.finish(now).into_iter().for_each(|pause| plan.requeue(pause));
    plan
}

/// Whether a pod says that it lacks its input, and that is still so. Its message then stays while the cluster fills and
/// empties.
fn stays_blocked(store: &Store, key: &Key, cluster: &Cluster, locality: &mut Locality, now: &Time) -> bool {
    if locality.skips(key, now) {
        return true;
    }
    let is_blocked = Loaded::<Pod>::get(store, key).is_some_and(|pod| {
        let shown = pods::condition(&pod, SCHEDULED).and_then(|shown| shown.message.as_deref());
        shown.is_some_and(|message| message.starts_with(ITS_INPUT))
            && Inputs::of(Records(store.objects()), &pod, &cluster.machines).is_err()
    });
    if is_blocked {
        locality.note_blocked(key, now);
    }
    is_blocked
}

/// Why a pod gets no node.
struct Refusal {
    reason: &'static str,
    message: String,
    scope: Scope,
    /// The node on which pods are stopped for it.
    nominated: Option<String>,
    /// The machines that would do if pods on them ended.
    crowded: Vec<usize>,
}

/// Which pods a refusal holds for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// The pod, and only for a moment, which is not worth a write.
    Round,
    Pod,
    Class,
}

impl Refusal {
    fn unschedulable(message: String, scope: Scope) -> Self {
        Self { reason: UNSCHEDULABLE, message, scope, nominated: None, crowded: Vec::new() }
    }

    /// Says on the pod why it has no node; `false` if it says so already.
    fn report(&self, store: &Store, key: &Key, now: &Time, plan: &mut Plan) -> bool {
        let Some(pod) = Loaded::<Pod>::get(store, key) else { return false };
        let same = pods::condition(&pod, SCHEDULED).is_some_and(|before| {
            before.status == "False"
                && before.reason.as_deref() == Some(self.reason)
                && before.message.as_ref() == Some(&self.message)
                && pod.status.as_ref().is_some_and(|status| status.nominated_node_name == self.nominated)
        });
        if !same {
            let why = Some((self.reason, self.message.as_str()));
            plan.write(pod.edit(|value| {
                put_condition(value, &pod, "False", why, now);
                if let Some(node) = &self.nominated {
                    set(value, &["status", "nominatedNodeName"], json!(node));
                }
            }));
            if self.reason == UNSCHEDULABLE {
                plan.events.push(Note::warning(key, NAME, "FailedScheduling", &self.message));
            }
        }
        !same
    }
}

/// Holds back gated pods, and at-most-once pods while a node that may be running them is awaited.
fn admit(pod: &Pod, awaited: &str) -> Result<(), Refusal> {
    if !awaited.is_empty() && identity::is_single(pod) {
        let message = format!(
            "the cluster resumed without {awaited}, where this at-most-once pod may still run: start gaggle there, \
             or run `sudo gaggle recover`"
        );
        return Err(Refusal::unschedulable(message, Scope::Class));
    }
    if pod.spec.iter().flat_map(|spec| spec.scheduling_gates.iter().flatten()).next().is_some() {
        let message = "Scheduling is blocked due to non-empty scheduling gates".to_owned();
        return Err(Refusal { reason: "SchedulingGated", ..Refusal::unschedulable(message, Scope::Class) });
    }
    Ok(())
}

/// Gives a pod a node, whoever chose it. A leader marks the binding as its own afterwards, which [`schedule`] does.
pub fn assign(value: &mut Value, pod: &Pod, node: &str, now: &Time) {
    set(value, &["spec", "nodeName"], json!(node));
    put_condition(value, pod, "True", None, now);
}

fn bind(value: &mut Value, pod: &Pod, node: &str, fencing: &Lead, now: &Time) {
    assign(value, pod, node, now);
    set(value, &["metadata", "annotations", GROUP], json!(fencing.group));
    let attempt = format!("{}.{}", fencing.epoch, fencing.term);
    set(value, &["metadata", "annotations", ATTEMPT], json!(attempt));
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
    unset(value, &["status", "nominatedNodeName"]);
}

#[cfg(test)]
mod scaling_tests;
#[cfg(test)]
mod tests;
