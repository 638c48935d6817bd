//! PodTopologySpread and InterPodAffinity, as far as they are rules: where a pod may be beside others.
//!
//! What the placed pods mean for the pod at hand is worked out once, by domain; asking about a node is then a
//! look-up.

use super::Rejection;
use super::spread::Spread;
use super::terms::{self, covers};
use crate::scheduler::cluster::{Cluster, Machine};
use crate::scheduler::demand::Demand;
use k8s_openapi::api::core::v1::PodAffinityTerm;
use std::collections::BTreeSet;

/// What the pods that run allow one more.
pub(in crate::scheduler) struct Topology<'a> {
    spreads: Vec<Spread<'a>>,
    /// Per required affinity term: its key, and the domains that have a pod it asks for; `None` when the pod
    /// may be the first of its kind.
    near: Vec<(&'a str, Option<BTreeSet<String>>)>,
    /// Domains that required anti-affinity of the pod itself rules out.
    away: BTreeSet<(&'a str, String)>,
    /// Domains that anti-affinity of pods that run rules out.
    unwelcome: BTreeSet<(&'a str, String)>,
}

impl<'a> Topology<'a> {
    pub(in crate::scheduler) fn new(demand: &'a Demand, cluster: &'a Cluster) -> Self {
        let near = terms::near(demand).iter().map(|term| {
            let domains = domains_with(cluster, demand, term);
            // The first of a group that wants to be together has nobody to be near to.
            let first = domains.is_empty() && covers(cluster, demand, term, demand);
            (term.topology_key.as_str(), (!first).then_some(domains))
        });
        let away = terms::away(demand).iter().flat_map(|term| {
            domains_with(cluster, demand, term).into_iter().map(|domain| (term.topology_key.as_str(), domain))
        });
        let mut unwelcome = BTreeSet::new();
        for (machine, placed, _) in cluster.kinds_with_terms() {
            for term in terms::away(placed) {
                let domain = machine.labels.get(&term.topology_key);
                if let Some(domain) = domain.filter(|_| covers(cluster, placed, term, demand)) {
                    unwelcome.insert((term.topology_key.as_str(), domain.clone()));
                }
            }
        }
        let spreads = Spread::all("DoNotSchedule", demand, cluster);
        Self { spreads, near: near.collect(), away: away.collect(), unwelcome }
    }

    pub(in crate::scheduler) fn check(&self, machine: &Machine) -> Result<(), Rejection> {
        for spread in &self.spreads {
            spread.check(machine)?;
        }
        for (key, domains) in &self.near {
            let here = machine.labels.get(*key);
            let fits = here.is_some_and(|here| domains.as_ref().is_none_or(|domains| domains.contains(here)));
            if !fits {
                return Err(Rejection::fixed("node(s) didn't match pod affinity rules"));
            }
        }
        let hit = |ruled_out: &BTreeSet<(&str, String)>| {
            ruled_out.iter().any(|(key, domain)| machine.labels.get(*key) == Some(domain))
        };
        if hit(&self.away) {
            return Err(Rejection::resolvable("node(s) didn't match pod anti-affinity rules"));
        }
        if hit(&self.unwelcome) {
            return Err(Rejection::resolvable("node(s) didn't satisfy existing pods anti-affinity rules"));
        }
        Ok(())
    }
}

/// The domains of the term's key that have a pod it speaks of.
fn domains_with(cluster: &Cluster, owner: &Demand, term: &PodAffinityTerm) -> BTreeSet<String> {
    let spoken_of = cluster.kinds().filter(|(_, pod, _)| covers(cluster, owner, term, pod));
    spoken_of.filter_map(|(machine, ..)| machine.labels.get(&term.topology_key).cloned()).collect()
}
