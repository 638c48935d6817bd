//! NodeResourcesFit and NodePorts: is there room, and are the required directories there.

use super::super::EPHEMERAL_STORAGE;
use super::Rejection;
use crate::controller::pods;
use crate::required_paths::{ABSENT, UNCHECKED};
use crate::scheduler::cluster::Machine;
use crate::scheduler::demand::Demand;

pub(super) fn resources(demand: &Demand, machine: &Machine) -> Result<(), Rejection> {
    let mut rejection = Rejection { reasons: Vec::new(), resolvable: true };
    for (name, wanted) in demand.requests.iter().filter(|(_, wanted)| **wanted > 0) {
        // Not every desktop says how large its disk is: nothing is known against it then.
        let is_unknown = name == EPHEMERAL_STORAGE && !machine.offers.contains_key(name);
        let held = machine.held.get(name).filter(|_| pods::is_batch(&demand.pod)).copied().unwrap_or(0);
        if is_unknown || *wanted <= machine.free(name).saturating_sub(held) {
            continue;
        }
        rejection.reasons.push(match name.as_str() {
            "pods" => "Too many pods".to_owned(),
            name => format!("Insufficient {name}"),
        });
        // Not even the empty node has that much.
        rejection.resolvable &= *wanted <= machine.offers.get(name).copied().unwrap_or(0);
    }
    if rejection.reasons.is_empty() { Ok(()) } else { Err(rejection) }
}

pub(super) fn ports(demand: &Demand, machine: &Machine) -> Result<(), Rejection> {
    if demand.conflicts_with(&machine.ports) {
        return Err(Rejection::resolvable("node(s) didn't have free ports for the requested pod ports"));
    }
    Ok(())
}

pub(super) fn paths(demand: &Demand, machine: &Machine) -> Result<(), Rejection> {
    demand.required_paths.iter().try_for_each(|path| match machine.paths.get(path) {
        Some(true) => Ok(()),
        Some(false) => Err(Rejection::fixed(format!("{ABSENT} {path}"))),
        None => Err(Rejection::fixed(format!("{UNCHECKED} {path}"))),
    })
}
