//! Keeps pods on nodes of the architectures that their images exist for.
//!
//! A registry may have a variant for any architecture, so an image lacks one only if the pod pins builds for others, a
//! user built it for others, or a node has tried and lists the image as [unusable](images::UNUSABLE).

use super::{Rejection, affinity};
use crate::controller::loaded::Loaded;
use crate::controller::{Note, Plan, node};
use crate::images::{self, PINS, Pins, UNUSABLE};
use crate::scheduler::cluster::{Cluster, Machine};
use crate::scheduler::demand::Demand;
use crate::scheduler::preassigned::is_preassigned;
use crate::scheduler::{NAME, familiar};
use crate::state::{Resource, Store};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::cell::LazyCell;
use std::collections::BTreeMap;

const EVICTED: &str = "ImageArchitecture";

/// The images that restrict a pod, each with the architectures that it lacks.
pub(in crate::scheduler) struct Architectures<'a>(Vec<(&'a str, Vec<String>)>);

impl<'a> Architectures<'a> {
    pub(in crate::scheduler) fn of(store: &Store, cluster: &Cluster, demand: &'a Demand) -> Self {
        let present = &cluster.architectures;
        if present.len() < 2 {
            return Self(Vec::new());
        }
        let pins = pins(demand);
        let restrictions = demand.images.iter().filter_map(|image| {
            let tag = images::names::resolve(store, &demand.key.namespace, image)?;
            let record = images::record(store, &tag).unwrap_or_default();
            let is_required = record.values().any(|published| published.build.required);
            let has_failed_on = |architecture| {
                let mut failed = cluster.machines.iter().filter(|machine| machine.unusable.contains(image));
                failed.any(|machine| machine.ready && machine.architecture() == Some(architecture))
            };
            let lacking = present.iter().map(String::as_str).filter(|&architecture| match pins.get(image) {
                Some(pinned) => !pinned.contains_key(architecture),
                None => !record.contains_key(architecture) && (is_required || has_failed_on(architecture)),
            });
            let lacking: Vec<_> = lacking.map(str::to_owned).collect();
            // A pod that selects only such nodes goes there, and asks the registry.
            let mut selected = cluster.machines.iter().filter(|machine| affinity::wants(demand, machine));
            selected.any(|machine| !is_among(machine, &lacking)).then_some((image.as_str(), lacking))
        });
        Self(restrictions.collect())
    }

    pub(in crate::scheduler) fn check(&self, machine: &Machine) -> Result<(), Rejection> {
        self.lacking_on(machine).map_or(Ok(()), |image| {
            Err(Rejection::fixed(format!("node(s) didn't match the architecture of image {image}")))
        })
    }

    fn lacking_on(&self, machine: &Machine) -> Option<&'a str> {
        self.0.iter().find(|(_, lacking)| is_among(machine, lacking)).map(|(image, _)| *image)
    }

    /// Evicts the pods that were bound before their node found an image unusable, if their replacements will go elsewhere.
    pub(in crate::scheduler) fn evict_misplaced(store: &Store, now: &Time) -> Plan {
        let mut plan = Plan::default();
        let cluster = LazyCell::new(|| Cluster::with_pods(store, &BTreeMap::new(), [].into_iter()));
        let nodes = store.list(&Resource::fixed("nodes"), None);
        for (key, _) in nodes.filter(|(_, node)| node.annotation(UNUSABLE).is_some()) {
            let pending = store
                .on_node(&key.name)
                .filter(|key| store.get(key).is_some_and(|pod| pod.phase() == "Pending"));
            let pending = pending.filter_map(|key| Loaded::<Pod>::get(store, key));
            for pod in pending.filter(|pod| node::is_remade(pod) && !is_preassigned(pod)) {
                let demand = Demand::new(pod.key.clone(), pod.shared());
                if let Some(machine) = cluster.machines.iter().find(|machine| machine.name == key.name)
                    && !machine.unusable.is_disjoint(&demand.images)
                    && let Some(image) = Architectures::of(store, &cluster, &demand).lacking_on(machine)
                    && let why =
                        format!("Node {} has no build of image {image} for its architecture", key.name)
                    && let Some(write) = node::disrupted(&pod, EVICTED, &why, now)
                {
                    plan.write(write);
                    plan.events.push(Note::warning(&pod.key, NAME, EVICTED, why));
                }
            }
        }
        plan
    }
}

/// By the names in [`Demand::images`]. The node reports an annotation that is malformed.
fn pins(demand: &Demand) -> Pins {
    let text = demand.pod.metadata.annotations.as_ref().and_then(|all| all.get(PINS));
    let pins: Pins = text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    pins.into_iter().map(|(image, builds)| (familiar(&image), builds)).collect()
}

fn is_among(machine: &Machine, architectures: &[String]) -> bool {
    architectures.iter().any(|architecture| machine.architecture() == Some(architecture))
}

#[cfg(test)]
mod tests;
