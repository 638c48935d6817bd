//! What a pod and those that run would rather have around them: an even spread (`ScheduleAnyway`), and neighbours or
//! none (preferred pod affinity).
//!
//! No other question takes as long, so it is asked only for a pod that has a choice.

use super::spread::Spread;
use super::terms::{self, covers};
use crate::scheduler::cluster::{Cluster, Machine};
use crate::scheduler::demand::Demand;
use k8s_openapi::api::core::v1::PodAffinityTerm;
use std::collections::BTreeMap;

pub(in crate::scheduler) struct Preferences<'a> {
    spreads: Vec<Spread<'a>>,
    /// By key and domain: how much the pod and those that run there wish to be together; negative if apart.
    liking: BTreeMap<&'a str, BTreeMap<String, i64>>,
}

impl<'a> Preferences<'a> {
    pub(in crate::scheduler) fn new(demand: &'a Demand, cluster: &'a Cluster) -> Self {
        let spreads = Spread::all("ScheduleAnyway", demand, cluster);
        let mut preferences = Self { spreads, liking: BTreeMap::new() };
        let own: Vec<_> = terms::preferences(demand).collect();
        if own.is_empty() && !cluster.has_pod_affinity {
            return preferences;
        }
        for (machine, placed, count) in cluster.kinds() {
            for &(weight, term) in &own {
                if covers(cluster, demand, term, placed) {
                    preferences.like(machine, term, weight * count);
                }
            }
            for (weight, term) in terms::preferences_of_placed(placed) {
                if covers(cluster, placed, term, demand) {
                    preferences.like(machine, term, weight * count);
                }
            }
        }
        preferences
    }

    fn like(&mut self, machine: &Machine, term: &'a PodAffinityTerm, weight: i64) {
        if let Some(domain) = machine.labels.get(&term.topology_key) {
            let domains = self.liking.entry(term.topology_key.as_str()).or_default();
            *domains.entry(domain.clone()).or_default() += weight;
        }
    }

    /// How much the pod and those around the node wish to be together; negative if apart.
    pub(in crate::scheduler) fn liking(&self, machine: &Machine) -> i64 {
        let domains = self.liking.iter().filter_map(|(key, domains)| domains.get(machine.labels.get(*key)?));
        domains.sum()
    }

    /// Whether the pod says itself how evenly it would be spread.
    pub(in crate::scheduler) fn are_of_spread(&self) -> bool {
        !self.spreads.is_empty()
    }

    /// How full the node's domains are for those wishes; `None` where it lacks the label of one.
    pub(in crate::scheduler) fn crowd(&self, machine: &Machine) -> Option<i64> {
        self.spreads.iter().map(|spread| spread.crowd(machine)).sum()
    }
}
