//! Which nodes can run a pod, and, for each that cannot, why not.
//!
//! One file per concern. The words of the reasons are Kubernetes' own: people search the web for them.

mod affinity;
mod architecture;
mod fit;
mod preferences;
mod spread;
mod taints;
mod terms;
mod topology;
mod volumes;

pub(super) use affinity::preference;
pub(super) use architecture::Architectures;
pub(super) use preferences::Preferences;
pub(crate) use taints::tolerates;
pub(super) use taints::{intolerable_preferences, strongest_objection};
pub(super) use topology::Topology;
pub use volumes::volume_allows_node;
pub(super) use volumes::{PodClaims, can_mount};

use super::cluster::Machine;
use super::demand::Demand;
use crate::confinement::{Violation, has_confined_label};
use crate::controller::node;

/// Why a node cannot run a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rejection {
    pub(crate) reasons: Vec<String>,
    /// Whether it could if other pods went away.
    pub(crate) resolvable: bool,
}

impl Rejection {
    fn fixed(reason: impl Into<String>) -> Self {
        Self { reasons: vec![reason.into()], resolvable: false }
    }

    fn confined(violation: &Violation) -> Self {
        Self::fixed(format!("node(s) were confined, and {violation}"))
    }

    fn resolvable(reason: impl Into<String>) -> Self {
        Self { reasons: vec![reason.into()], resolvable: true }
    }
}

/// Asks every filter that needs to know nothing of other nodes, in Kubernetes' order; the first that refuses explains.
/// What passes them is [`Topology`]'s to judge.
pub(super) fn check(demand: &Demand, machine: &Machine) -> Result<(), Rejection> {
    taints::cordon(demand, machine)?;
    affinity::node_name(demand, machine)?;
    taints::taints(demand, machine)?;
    readiness(machine)?;
    affinity::node_affinity(demand, machine)?;
    if demand.avoided.contains(&machine.name) {
        return Err(Rejection::fixed(format!("node(s) were listed in {}", super::AVOID_NODES)));
    }
    if node::lacks_fencing_for(&machine.labels, &demand.pod) {
        return Err(Rejection::fixed("node(s) were guests, which run no at-most-once pods"));
    }
    if let Some(violation) = violation(demand, machine) {
        return Err(Rejection::confined(violation));
    }
    fit::paths(demand, machine)?;
    fit::ports(demand, machine)?;
    fit::resources(demand, machine)
}

/// Why the node refuses the pod, if it is confined.
pub(super) fn violation<'a>(demand: &'a Demand, machine: &Machine) -> Option<&'a Violation> {
    has_confined_label(&machine.labels).then(|| demand.violation()).flatten()
}

/// Whether the pod's node name, selector and required affinity choose the node.
pub(super) fn is_chosen(demand: &Demand, machine: &Machine) -> bool {
    affinity::node_name(demand, machine).is_ok() && affinity::wants(demand, machine)
}

/// Whatever a pod tolerates, it needs a node that answers and that its owner shares.
fn readiness(machine: &Machine) -> Result<(), Rejection> {
    match (machine.ready, machine.shared) {
        (false, _) => Err(Rejection::fixed("node(s) were not ready")),
        (true, false) => Err(Rejection::fixed("node(s) were not shared by their owners")),
        (true, true) => Ok(()),
    }
}
