//! Choosing a node for one pod, and binding the pod to it.
//!
//! In a large cluster, a pod that prefers no node is scored on a sample of those that fit. Each sample begins where the last
//! one ended, so all nodes get their turn. A pod is refused only after every node has been tried.

use super::cluster::Cluster;
use super::demand::Demand;
use super::filter::{self, Architectures, PodClaims, Preferences, Topology};
use super::host_paths::HostPaths;
use super::inputs::{Blocked, Inputs, READS};
use super::locality::{Applicant, Locality, PassedOver};
use super::shares::Share;
use super::{Lead, NAME, Refusal, Scope, bind, explain, preempt, score};
use crate::controller::loaded::Loaded;
use crate::controller::{Note, Plan};
use crate::state::Store;
use crate::storage::Records;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::sync::Arc;

/// Clusters up to this size score every node.
const SAMPLE_ABOVE: usize = 100;
const SAMPLE: usize = 32;

/// What the placement of one pod reads and changes.
pub(super) struct Placer<'a, 'b> {
    pub store: &'a Store,
    pub cluster: &'b mut Cluster,
    pub host_paths: &'b mut HostPaths<'a>,
    pub locality: &'b mut Locality,
    pub next_sample: &'b mut usize,
    pub now: &'a Time,
}

impl Placer<'_, '_> {
    /// Binds the pod to its best node.
    pub(super) fn place(
        &mut self,
        pod: &Loaded<Pod>,
        demand: &Arc<Demand>,
        share: &Share,
        fencing: &Lead,
        plan: &mut Plan,
    ) -> Result<(), Refusal> {
        let Self { store, now, .. } = *self;
        let claims = PodClaims::of(store, self.cluster, pod).map_err(|why| {
            let message = format!("0/{} nodes are available: {why}.", self.cluster.machines.len());
            Refusal::unschedulable(message, Scope::Class)
        })?;
        let inputs = self.inputs(pod)?;
        let applicant = Applicant { demand, share, inputs: &inputs };
        let best = self.choose(&applicant, &claims).map_err(|refusal| {
            if refusal.scope == Scope::Round {
                return refusal;
            }
            let Some(node) = preempt::preempt(store, self.cluster, (demand, &claims), now, plan) else {
                return refusal;
            };
            let message = format!("Waiting for pods of lower priority to stop on node {node}.");
            Refusal { nominated: Some(node), ..Refusal::unschedulable(message, Scope::Pod) }
        })?;
        let mut writes = claims.bind(store, &self.cluster.machines[best], now);
        self.cluster.place(best, demand.clone());
        let machine = &self.cluster.machines[best];
        writes.push(pod.edit(|value| bind(value, pod, &machine.name, fencing, now)));
        plan.transaction(writes);
        let message =
            format!("Successfully assigned {}/{} to {}", pod.key.namespace, pod.key.name, machine.name);
        plan.events.push(Note::normal(&pod.key, NAME, "Scheduled", message));
        if !inputs.unshared.is_empty() {
            let paths = inputs.unshared.join(", ");
            let message = format!(
                "these paths of {READS} are in no shared volume that the pod mounts, and were ignored: {paths}"
            );
            plan.events.push(Note::warning(&pod.key, NAME, "InputNotShared", message));
        }
        self.host_paths.placed(pod, machine, plan);
        self.locality.placed(&applicant, machine);
        Ok(())
    }

    fn inputs(&mut self, pod: &Loaded<Pod>) -> Result<Inputs, Refusal> {
        let inputs =
            Inputs::of(Records(self.store.objects()), pod, &self.cluster.machines).map_err(|blocked| {
                self.locality.note_blocked(&pod.key, self.now);
                match blocked {
                    Blocked::Absent(message) => {
                        Refusal { reason: "WaitingForInput", ..Refusal::unschedulable(message, Scope::Pod) }
                    }
                    Blocked::Unreadable(message) => Refusal::unschedulable(message, Scope::Pod),
                }
            })?;
        self.cluster.compared(inputs.samples.len() * self.cluster.machines.len());
        Ok(inputs)
    }

    /// Whether any node that fits is about as good for the pod as another.
    fn may_sample(&self, pod: &Applicant) -> bool {
        let has_preferences = pod
            .demand
            .spec()
            .is_some_and(|spec| spec.affinity.is_some() || spec.topology_spread_constraints.is_some());
        self.cluster.machines.len() > SAMPLE_ABOVE
            && !(has_preferences
                || self.cluster.has_pod_affinity
                || pod.follows_its_input()
                || self.host_paths.concern(&pod.demand.pod))
    }

    /// The node (by index) where the pod belongs, or why each of them cannot have it.
    pub(super) fn choose(&mut self, pod: &Applicant, claims: &PodClaims) -> Result<usize, Refusal> {
        let store = self.store;
        let cluster = &*self.cluster;
        let demand = pod.demand;
        let (mut candidates, mut rejections) = (Vec::new(), Vec::new());
        let architectures = Architectures::of(store, cluster, demand);
        let mut crowded = Vec::new();
        let count = cluster.machines.len();
        let (first, mut wanted) =
            if self.may_sample(pod) { (*self.next_sample % count, SAMPLE) } else { (0, usize::MAX) };
        for index in (first..count).chain(0..first) {
            if wanted == 0 {
                *self.next_sample = index;
                break;
            }
            cluster.compared(1);
            let machine = &cluster.machines[index];
            let suits = || claims.check(machine).and_then(|()| architectures.check(machine));
            match filter::check(demand, machine).and_then(|()| suits()) {
                Ok(()) => {
                    candidates.push(index);
                    wanted -= usize::from(filter::intolerable_preferences(demand, machine) == 0);
                }
                Err(rejection) => {
                    crowded.extend((rejection.resolvable && suits().is_ok()).then_some(index));
                    rejections.push(rejection);
                }
            }
        }
        let scope = if candidates.is_empty() { Scope::Class } else { Scope::Pod };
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
        self.host_paths.narrow(&demand.pod, &cluster.machines, &mut candidates);
        if let Err(PassedOver) =
            self.locality.narrow(pod, &cluster.machines, &mut candidates, &crowded, self.now)
        {
            return Err(Refusal::unschedulable(String::new(), Scope::Round));
        }
        let best = match candidates.as_slice() {
            [] => None,
            [only] => Some(*only),
            several => score::best(demand, &cluster.machines, several, &Preferences::new(demand, cluster)),
        };
        best.ok_or_else(|| Refusal {
            crowded,
            ..Refusal::unschedulable(explain::explain(&rejections), scope)
        })
    }
}
