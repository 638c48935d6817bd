//! A VerticalPodAutoscaler's fields, the pods that it covers, and how a recommendation changes a pod.

use crate::controller::owners::controller_of;
use crate::scheduler::quantity::{self, Format};
use crate::state::{Key, Resource, Store};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The resource of VerticalPodAutoscalers.
pub const AUTOSCALERS: Resource = Resource::fixed("verticalpodautoscalers.autoscaling.k8s.io");
pub(super) const RESOURCES: [&str; 2] = ["cpu", "memory"];

pub(super) type Quantities = BTreeMap<String, Quantity>;

/// The fields of a VerticalPodAutoscaler that gaggle reads.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Autoscaler {
    pub(crate) spec: Spec,
    /// The stored status, with the last published recommendation.
    pub status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    pub target_ref: TargetRef,
    pub update_policy: UpdatePolicy,
    pub resource_policy: ResourcePolicy,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct TargetRef {
    pub kind: String,
    pub name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct UpdatePolicy {
    pub(crate) update_mode: Mode,
    pub(crate) min_replicas: Option<usize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum Mode {
    Off,
    Initial,
    Recreate,
    InPlace,
    #[default]
    #[serde(alias = "Auto")]
    InPlaceOrRecreate,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ResourcePolicy {
    pub(crate) container_policies: Vec<ContainerPolicy>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ContainerPolicy {
    pub container_name: String,
    pub mode: String,
    #[serde(deserialize_with = "texts_or_numbers")]
    pub min_allowed: Quantities,
    #[serde(deserialize_with = "texts_or_numbers")]
    pub max_allowed: Quantities,
    pub controlled_resources: Option<Vec<String>>,
    pub controlled_values: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Status {
    pub recommendation: Recommendations,
}

/// A VerticalPodAutoscaler's `status.recommendation`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Recommendations {
    /// At most one entry per container name.
    pub container_recommendations: Vec<Recommendation>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Recommendation {
    pub(crate) container_name: String,
    pub target: Quantities,
    pub(crate) lower_bound: Quantities,
    pub(crate) upper_bound: Quantities,
    pub(crate) uncapped_target: Quantities,
}

fn texts_or_numbers<'de, D: Deserializer<'de>>(from: D) -> Result<Quantities, D::Error> {
    let text = |value: Value| Quantity(value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    Ok(BTreeMap::<String, Value>::deserialize(from)?
        .into_iter()
        .map(|(name, value)| (name, text(value)))
        .collect())
}

impl ContainerPolicy {
    pub(super) fn controls(&self, resource: &str) -> bool {
        let listed = self.controlled_resources.as_ref();
        self.mode != "Off" && listed.is_none_or(|listed| listed.iter().any(|name| name == resource))
    }

    pub(super) fn cap(&self, resource: &str, value: i64) -> i64 {
        let floored = value.max(amount(&self.min_allowed, resource).unwrap_or(0));
        floored.min(amount(&self.max_allowed, resource).unwrap_or(i64::MAX))
    }
}

impl Autoscaler {
    /// Whether the target controls the pod, directly or through a ReplicaSet or Job.
    pub(crate) fn covers(&self, store: &Store, pod: &Pod) -> bool {
        let Some(owner) = controller_of(&pod.metadata) else { return false };
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let parent = match owner.kind.as_str() {
            "ReplicaSet" => store.get(&Key::of::<ReplicaSet>(namespace, &owner.name)),
            "Job" => store.get(&Key::of::<Job>(namespace, &owner.name)),
            _ => None,
        };
        let above = parent.and_then(|parent| parent.value()["metadata"]["ownerReferences"].as_array());
        let TargetRef { kind, name } = &self.spec.target_ref;
        (owner.kind == *kind && owner.name == *name)
            || above.into_iter().flatten().any(|above| above["kind"] == **kind && above["name"] == **name)
    }

    pub(super) fn policy(&self, container: &str) -> ContainerPolicy {
        let policies = &self.spec.resource_policy.container_policies;
        let named = |name: &str| policies.iter().find(|policy| policy.container_name == name);
        named(container).or_else(|| named("*")).cloned().unwrap_or_default()
    }

    pub(super) fn recommendation(&self, container: &str) -> Option<&Recommendation> {
        let all = &self.status.recommendation.container_recommendations;
        all.iter().find(|recommendation| recommendation.container_name == container)
    }

    /// The pod with the recommended requests. Limits keep their ratio to the requests.
    pub(crate) fn resized(&self, pod: &Pod) -> Pod {
        let mut pod = pod.clone();
        for container in pod.spec.iter_mut().flat_map(|spec| &mut spec.containers) {
            let policy = self.policy(&container.name);
            let Some(recommendation) = self.recommendation(&container.name) else { continue };
            for resource in RESOURCES.into_iter().filter(|resource| policy.controls(resource)) {
                let Some(target) = amount(&recommendation.target, resource) else { continue };
                let mut target = policy.cap(resource, target);
                let (request, limit) = stated(container, resource);
                let resources = container.resources.get_or_insert_default();
                match limit {
                    Some(limit) if policy.controlled_values == "RequestsOnly" => target = target.min(limit),
                    Some(limit) if request > 0 => {
                        let scaled = i128::from(limit) * i128::from(target) / i128::from(request);
                        let scaled = written(resource, scaled.try_into().unwrap_or(i64::MAX));
                        resources.limits.get_or_insert_default().insert(resource.into(), scaled);
                    }
                    Some(limit) => target = target.min(limit),
                    None => {}
                }
                resources.requests.get_or_insert_default().insert(resource.into(), written(resource, target));
            }
        }
        pod
    }
}

/// Gives a new pod its autoscaler's recommendation, unless a LimitRange would then refuse it.
pub(crate) fn complete(store: &Store, pod: &mut Pod) {
    let all = store.list(&AUTOSCALERS, pod.metadata.namespace.as_deref());
    let resized = all.filter_map(|(_, object)| object.typed::<Autoscaler>()).find_map(|autoscaler| {
        let applies = autoscaler.spec.update_policy.update_mode != Mode::Off && autoscaler.covers(store, pod);
        applies.then(|| autoscaler.resized(pod))
    });
    if let Some(resized) = resized.filter(|resized| crate::admission::check_limits(store, resized).is_ok()) {
        *pod = resized;
    }
}

/// In millicores or bytes.
pub(super) fn amount(quantities: &Quantities, resource: &str) -> Option<i64> {
    quantities.get(resource).map(|quantity| quantity::amount(resource, quantity))
}

/// A container's request and limit.
pub(super) fn stated(container: &Container, resource: &str) -> (i64, Option<i64>) {
    let Some(resources) = &container.resources else { return (0, None) };
    let limit = resources.limits.as_ref().and_then(|limits| amount(limits, resource));
    let request = resources.requests.as_ref().and_then(|requests| amount(requests, resource));
    (request.or(limit).unwrap_or(0), limit)
}

pub(super) fn written(resource: &str, amount: i64) -> Quantity {
    Quantity(match resource {
        "cpu" => quantity::written(i128::from(amount) * 1_000_000, Format::Decimal),
        _ => quantity::written(i128::from(amount) * 1_000_000_000, Format::Binary),
    })
}
