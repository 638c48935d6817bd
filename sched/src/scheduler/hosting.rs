//! Whether a node is one that a DaemonSet's pod belongs on, by the same filters that bind it there later.

use super::cluster::Machine;
use super::demand::Demand;
use super::filter;
use crate::confinement::Violation;
use crate::controller::node::lacks_fencing_for;
use crate::state::Key;
use k8s_openapi::api::core::v1::{Node, Pod};
use std::sync::Arc;

/// What a node and a daemon's pod are to each other. Room is no question here: a pod without room waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hosting {
    /// The pod is to run there.
    Wanted,
    /// It is not to be started there; one that runs may stay (a taint `NoSchedule` came later).
    Kept,
    Unwanted,
}

/// A daemon's pod, prepared once to be held against many nodes.
#[derive(Debug)]
pub(crate) struct Daemon(Demand);

impl Daemon {
    pub(crate) fn new(pod: Pod) -> Self {
        Self(Demand::new(Key::of::<Pod>("", ""), Arc::new(pod)))
    }

    /// Fails for a node that the pod selects, but that is confined and would refuse it.
    pub(crate) fn hosting(&self, name: &str, node: &Node) -> Result<Hosting, &Violation> {
        let machine = Machine::bare(name.to_owned(), node);
        if !filter::is_chosen(&self.0, &machine) || lacks_fencing_for(&machine.labels, &self.0.pod) {
            return Ok(Hosting::Unwanted);
        }
        if let Some(violation) = filter::violation(&self.0, &machine) {
            return Err(violation);
        }
        Ok(match filter::strongest_objection(&self.0, &machine) {
            None => Hosting::Wanted,
            Some("NoExecute") => Hosting::Unwanted,
            Some(_) => Hosting::Kept,
        })
    }
}
