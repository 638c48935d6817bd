//! Keeps pods of locally built images on nodes of the architectures that they were built for.

use super::{Rejection, is_chosen};
use crate::images::{self, architecture};
use crate::scheduler::cluster::{Cluster, Machine};
use crate::scheduler::demand::Demand;
use crate::state::Store;

/// The images that restrict a pod, each with its architectures.
pub(in crate::scheduler) struct Architectures<'a>(Vec<(&'a str, Vec<String>)>);

impl<'a> Architectures<'a> {
    pub(in crate::scheduler) fn of(store: &Store, cluster: &Cluster, demand: &'a Demand) -> Self {
        let restrictions = demand.images.iter().filter_map(|image| {
            let record = images::record(store, image)?;
            record.values().find(|published| published.build.required)?;
            let built: Vec<_> = record.keys().cloned().collect();
            // A pod that selects only other nodes goes there: a registry may have their variant.
            let mut wanted = cluster.machines.iter().filter(|machine| is_chosen(demand, machine));
            wanted.any(|machine| runs(machine, &built)).then_some((image.as_str(), built))
        });
        Self(restrictions.collect())
    }

    pub(in crate::scheduler) fn check(&self, machine: &Machine) -> Result<(), Rejection> {
        match self.0.iter().find(|(_, built)| !runs(machine, built)) {
            Some((image, _)) => {
                Err(Rejection::fixed(format!("node(s) didn't match the architecture of image {image}")))
            }
            None => Ok(()),
        }
    }
}

fn runs(machine: &Machine, built: &[String]) -> bool {
    let label = machine.labels.get("kubernetes.io/arch");
    label.is_none_or(|own| built.iter().any(|built| built == architecture(own)))
}
