//! Making room for a pod by stopping pods of lower priority
//! (<https://kubernetes.io/docs/concepts/scheduling-eviction/pod-priority-preemption/>).
//!
//! Nothing is remembered between rounds. A pod whose victims are still terminating finds the same node again, with no
//! further victims, and holds the room against the pods behind it.

use super::NAME;
use super::cluster::{Cluster, Machine};
use super::demand::Demand;
use super::filter::{self, Architectures, PodClaims, Topology};
use crate::controller::loaded::Loaded;
use crate::controller::{Note, Plan, disruption, node, pods};
use crate::state::Store;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::cmp::Reverse;
use std::sync::Arc;

/// Stops the victims on the best node, holds their room for `demand`, and returns the node's name.
pub(super) fn preempt(
    store: &Store,
    cluster: &mut Cluster,
    (demand, claims): (&Arc<Demand>, &PodClaims),
    now: &Time,
    plan: &mut Plan,
) -> Option<String> {
    let outranks = |machine: &Machine| machine.pods.iter().any(|pod| pod.priority() < demand.priority());
    let never = demand.spec()?.preemption_policy.as_deref() == Some("Never");
    if never || !cluster.machines.iter().any(outranks) {
        return None;
    }
    let (architectures, topology) =
        (Architectures::of(store, cluster, demand), Topology::new(demand, cluster));
    let nominated = demand.pod.status.as_ref().and_then(|status| status.nominated_node_name.as_ref());
    let candidates = cluster.machines.iter().enumerate().filter_map(|(index, machine)| {
        let allows = claims.check(machine).and(architectures.check(machine)).and(topology.check(machine));
        cluster.compared(machine.pods.len());
        let victims = (outranks(machine) && allows.is_ok()).then(|| victims(store, machine, demand))??;
        let breaches = victims.iter().filter(|victim| is_protected(store, victim)).count();
        let highest = victims.iter().map(|victim| victim.priority()).max();
        Some(((breaches, highest, victims.len(), Some(&machine.name) != nominated), index, victims))
    });
    let (_, index, victims) = candidates.min_by_key(|(cost, ..)| *cost)?;
    drop((architectures, topology));
    let machine = &mut cluster.machines[index];
    let why = format!("Preempted by pod {}/{} on node {}", demand.namespace(), demand.key.name, machine.name);
    for victim in victims.iter().filter_map(|victim| Loaded::<Pod>::get(store, &victim.key)) {
        plan.transaction(node::disrupted(&victim, "PreemptionByScheduler", &why, now).into_iter().collect());
        plan.events.push(Note::normal(&victim.key, NAME, "Preempted", &why));
        machine.preempted.insert(victim.key);
    }
    cluster.place(index, demand.clone());
    Some(cluster.machines[index].name.clone())
}

/// The pods that must go for `demand` to fit, or `None` if that would not help. Those that a disruption budget protects,
/// the more important and the older are spared first.
fn victims(store: &Store, machine: &Machine, demand: &Demand) -> Option<Vec<Arc<Demand>>> {
    let staying = machine.pods.iter().filter(|pod| !pods::is_terminating(&pod.pod));
    let staying = staying.filter(|pod| !machine.preempted.contains(&pod.key)).cloned();
    let (mut lower, kept): (Vec<_>, Vec<_>) = staying.partition(|pod| pod.priority() < demand.priority());
    let mut trial = machine.emptied();
    kept.into_iter().for_each(|pod| trial.place(pod));
    filter::check(demand, &trial).ok()?;
    lower.sort_by_cached_key(|pod| {
        (!is_protected(store, pod), Reverse(pod.priority()), pod.pod.metadata.creation_timestamp.clone())
    });
    lower.retain(|pod| {
        let before = (trial.used.clone(), trial.ports.clone());
        trial.place(pod.clone());
        let is_victim = filter::check(demand, &trial).is_err();
        if is_victim {
            (trial.used, trial.ports) = before;
        }
        is_victim
    });
    Some(lower)
}

fn is_protected(store: &Store, pod: &Demand) -> bool {
    disruption::evict(store, &pod.pod).is_err()
}
