//! The room that is left for the replacement of a running pod.

use super::cluster::{Cluster, Machine};
use super::demand::Demand;
use super::filter::{self, Architectures, PodClaims};
use super::sleep::{Sleep, as_awake};
use super::{PODS, avoid};
use crate::controller::loaded::Loaded;
use crate::controller::pods;
use crate::state::{Key, Store};
use k8s_openapi::api::core::v1::{Node, Pod};
use std::sync::Arc;

/// The nodes once the pending pods have taken what they can. A node that can be woken counts.
pub(crate) struct Vacancies<'a> {
    store: &'a Store,
    cluster: Cluster,
}

impl<'a> Vacancies<'a> {
    /// Reads all pods.
    pub(crate) fn of(store: &'a Store) -> Self {
        let unfinished = store.list(&PODS, None).filter(|(_, pod)| !pod.is_finished());
        let unfinished = unfinished.filter_map(|(key, pod)| Loaded::<Pod>::from_object(key, pod));
        let (bound, pending): (Vec<_>, Vec<_>) = unfinished.partition(|pod| pods::node_of(pod).is_some());
        let demands: Vec<_> =
            bound.iter().map(|pod| Arc::new(Demand::new(pod.key.clone(), pod.shared()))).collect();
        let mut cluster = Cluster::with_pods(store, &Default::default(), demands.iter());
        for machine in &mut cluster.machines {
            if let Some(node) = Loaded::<Node>::get(store, &Key::of::<Node>("", &machine.name))
                && matches!(Sleep::of(&node.object), Some(Sleep::Asleep | Sleep::Waking))
                && machine.shared
            {
                *machine = as_awake(&node);
            }
        }
        let mut vacancies = Self { store, cluster };
        // The replacement of a disrupted task is created only when that has ended.
        let leaving = bound.iter().filter(|pod| pods::is_batch(pod) && pods::is_lost(pod));
        pending.iter().chain(leaving).for_each(|pod| _ = vacancies.reserve(pod));
        vacancies
    }

    /// Takes room for a pod like this one, if a node has it.
    pub(crate) fn reserve(&mut self, pod: &Loaded<Pod>) -> bool {
        let mut unbound = pod.shared();
        if pods::node_of(pod).is_some() {
            Arc::make_mut(&mut unbound).spec.get_or_insert_default().node_name = None;
        }
        let mut demand = Demand::new(pod.key.clone(), unbound);
        demand.avoided = avoid::nodes(self.store, &self.cluster, &pod.object, &demand);
        let Ok(claims) = PodClaims::of(self.store, &self.cluster, &demand.pod) else { return false };
        let architectures = Architectures::of(self.store, &self.cluster, &demand);
        let fits = |machine: &Machine| {
            filter::check(&demand, machine).is_ok()
                && claims.check(machine).and(architectures.check(machine)).is_ok()
        };
        let Some(index) = self.cluster.machines.iter().position(fits) else { return false };
        self.cluster.place(index, Arc::new(demand));
        true
    }
}
