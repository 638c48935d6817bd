//! Pods that got their node without the scheduler, by `nodeName` or a Binding. The node's agent applies the filters that a
//! kubelet applies before it starts one.

use super::cluster::Machine;
use super::demand::Demand;
use super::{ATTEMPT, EPHEMERAL_STORAGE, filter};
use crate::controller::node::lacks_fencing_for;
use crate::state::Key;
use k8s_openapi::api::core::v1::{Node, Pod};
use std::sync::Arc;

/// The annotation that the leader adds to such a pod, together with [`ATTEMPT`].
pub(crate) const PREASSIGNED: &str = "gaggle.dev/preassigned";

/// Whether a bound pod got its node without the scheduler.
pub fn is_preassigned(pod: &Pod) -> bool {
    let has = |name| pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(name));
    has(PREASSIGNED) || !has(ATTEMPT)
}

/// Why a pod cannot run on its node. The reasons are the kubelet's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Misfit {
    /// For the pod's `status.reason`.
    pub reason: String,
    /// For the pod's `status.message`.
    pub message: String,
}

/// Checks `pod` against its node, on which `others` have their place.
pub fn check(pod: &Arc<Pod>, node: &Node, others: impl Iterator<Item = Arc<Pod>>) -> Result<(), Misfit> {
    let demand = |pod| Demand::new(Key::of::<Pod>("", ""), pod);
    let mut machine = Machine::new(node.metadata.name.clone().unwrap_or_default(), node, Default::default());
    others.for_each(|other| machine.place(Arc::new(demand(other))));
    let demand = demand(pod.clone());
    let misfit = |reason: &str, message: &str| Err(Misfit { reason: reason.into(), message: message.into() });
    if !filter::is_chosen(&demand, &machine) {
        return misfit("NodeAffinity", "the node does not match the pod's node affinity or nodeSelector");
    }
    if lacks_fencing_for(&machine.labels, pod) {
        return misfit("GuestNode", "the node is a guest, which runs no at-most-once pods");
    }
    if demand.conflicts_with(&machine.ports) {
        return misfit("NodePorts", "another pod on the node uses one of its host ports");
    }
    for (name, &wanted) in &demand.requests {
        let is_unknown = name == EPHEMERAL_STORAGE && !machine.offers.contains_key(name);
        let free = machine.free(name).max(0);
        if wanted > free && !is_unknown {
            let unit = if name == "cpu" { "m" } else { "" };
            let message = format!("the node lacks {name}: {wanted}{unit} requested, {free}{unit} free");
            return misfit(&format!("OutOf{name}"), &message);
        }
    }
    Ok(())
}
