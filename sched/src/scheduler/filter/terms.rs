//! Terms of pod affinity: what a pod says of its neighbours, and of whom it speaks.

use crate::controller::selector::{self, Labels};
use crate::scheduler::cluster::Cluster;
use crate::scheduler::demand::Demand;
use k8s_openapi::api::core::v1::{Affinity, PodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

/// What a required affinity of a pod that runs weighs as a wish to have another one near.
const REQUIRED_AS_PREFERENCE: i64 = 1;

/// Beside whom a pod has to be.
pub(super) fn near(demand: &Demand) -> &[PodAffinityTerm] {
    let terms = affinity_of(demand).and_then(|affinity| {
        affinity.pod_affinity.as_ref()?.required_during_scheduling_ignored_during_execution.as_deref()
    });
    terms.unwrap_or_default()
}

/// Beside whom it must not be.
pub(super) fn away(demand: &Demand) -> &[PodAffinityTerm] {
    let terms = affinity_of(demand).and_then(|affinity| {
        affinity.pod_anti_affinity.as_ref()?.required_during_scheduling_ignored_during_execution.as_deref()
    });
    terms.unwrap_or_default()
}

/// Beside whom it would rather be, with a weight, and rather not, with a negative one.
pub(super) fn preferences(demand: &Demand) -> impl Iterator<Item = (i64, &PodAffinityTerm)> {
    let affinity = affinity_of(demand);
    let near = affinity.and_then(|affinity| affinity.pod_affinity.as_ref());
    let near = near.and_then(|near| near.preferred_during_scheduling_ignored_during_execution.as_ref());
    let away = affinity.and_then(|affinity| affinity.pod_anti_affinity.as_ref());
    let away = away.and_then(|away| away.preferred_during_scheduling_ignored_during_execution.as_ref());
    let near = near
        .into_iter()
        .flatten()
        .map(|preference| (i64::from(preference.weight), &preference.pod_affinity_term));
    near.chain(
        away.into_iter()
            .flatten()
            .map(|preference| (-i64::from(preference.weight), &preference.pod_affinity_term)),
    )
}

/// What a pod that runs wishes of one that is to come: also its required terms say whom it likes to have
/// near.
pub(super) fn preferences_of_placed(placed: &Demand) -> impl Iterator<Item = (i64, &PodAffinityTerm)> {
    preferences(placed).chain(near(placed).iter().map(|term| (REQUIRED_AS_PREFERENCE, term)))
}

fn affinity_of(demand: &Demand) -> Option<&Affinity> {
    demand.spec()?.affinity.as_ref()
}

/// Whether a term of `owner` speaks of `pod`.
pub(super) fn covers(cluster: &Cluster, owner: &Demand, term: &PodAffinityTerm, pod: &Demand) -> bool {
    cluster.compared(1);
    let listed = term.namespaces.as_deref().unwrap_or_default();
    let in_namespace = match &term.namespace_selector {
        None if listed.is_empty() => pod.namespace() == owner.namespace(),
        None => listed.iter().any(|name| name == pod.namespace()),
        Some(wanted) => {
            let labels = cluster.namespaces.get(pod.namespace()).cloned().unwrap_or_default();
            listed.iter().any(|name| name == pod.namespace()) || selector::matches(wanted, &labels)
        }
    };
    let (same, other) = (term.match_label_keys.as_deref(), term.mismatch_label_keys.as_deref());
    in_namespace
        && speaks_of(term.label_selector.as_ref(), same, &owner.labels, &pod.labels)
        && other
            .unwrap_or_default()
            .iter()
            .all(|key| owner.labels.get(key).is_none_or(|value| pod.labels.get(key) != Some(value)))
}

/// Whether a selector, narrowed to the owner's own values of some labels, selects these. No selector speaks
/// of nothing.
pub(super) fn speaks_of(
    wanted: Option<&LabelSelector>,
    same: Option<&[String]>,
    owner: &Labels,
    labels: &Labels,
) -> bool {
    wanted.is_some_and(|wanted| selector::matches(wanted, labels))
        && same
            .unwrap_or_default()
            .iter()
            .all(|key| owner.get(key).is_none_or(|value| labels.get(key) == Some(value)))
}
