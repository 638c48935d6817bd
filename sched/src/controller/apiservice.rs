//! APIServices: one for each group-version that is served, as clients list them. Desktops serve all of them, and nobody
//! goes by these objects.
//!
//! What people register themselves stays as it is. (Kubernetes: `pkg/controllers/autoregister` of kube-aggregator.)

use super::deletion::{self, Grace};
use super::loaded::create;
use super::names::Origin;
use super::{Controller, Plan, definition};
use crate::state::{Change, Key, Store, resource_of};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{
    APIService, APIServiceCondition, APIServiceSpec, APIServiceStatus,
};
use std::collections::BTreeMap;

/// The label of those that are kept here, and what it says: `onstart` of what is always served, `true` of what people
/// defined.
const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";
/// Group, version, and Kubernetes' priorities of both: by these it orders what it lists.
const SERVED: [(&str, &str, i32, i32); 23] = [
    ("", "v1", 18_000, 1),
    ("apps", "v1", 17_800, 15),
    ("events.k8s.io", "v1", 17_750, 15),
    ("authentication.k8s.io", "v1", 17_700, 15),
    ("authorization.k8s.io", "v1", 17_600, 15),
    ("autoscaling", "v1", 17_500, 15),
    ("autoscaling", "v2", 17_500, 30),
    ("batch", "v1", 17_400, 15),
    ("certificates.k8s.io", "v1", 17_300, 15),
    ("networking.k8s.io", "v1", 17_200, 15),
    ("policy", "v1", 17_100, 15),
    ("rbac.authorization.k8s.io", "v1", 17_000, 15),
    ("storage.k8s.io", "v1", 16_800, 15),
    ("apiextensions.k8s.io", "v1", 16_700, 15),
    ("admissionregistration.k8s.io", "v1", 16_700, 15),
    ("scheduling.k8s.io", "v1", 16_600, 15),
    ("coordination.k8s.io", "v1", 16_500, 15),
    ("node.k8s.io", "v1", 16_300, 15),
    ("discovery.k8s.io", "v1", 16_200, 15),
    ("flowcontrol.apiserver.k8s.io", "v1", 16_100, 21),
    ("argoproj.io", "v1alpha1", 1_000, 100),
    ("autoscaling.k8s.io", "v1", 1_000, 100),
    ("metrics.k8s.io", "v1beta1", 100, 100),
];
/// Kubernetes' priorities of what people define.
const DEFINED: (i32, i32) = (1_000, 100);
/// APIServices made per plan: the rest follows when these are there.
const BURST: usize = 500;

pub(crate) struct ApiServiceController;

/// Which there should be is one question about all of them.
fn sentinel() -> Key {
    Key::of::<APIService>("", "")
}

impl Controller for ApiServiceController {
    fn name(&self) -> &'static str {
        "autoregister-controller"
    }

    fn concerned(&self, _: &Store, change: &Change) -> Vec<Key> {
        let resource = &change.key.resource;
        let concerns = *resource == definition::DEFINITIONS || *resource == resource_of::<APIService>();
        if concerns { vec![sentinel()] } else { Vec::new() }
    }

    fn all(&self, _: &Store) -> Vec<Key> {
        vec![sentinel()]
    }

    fn reconcile(&self, store: &Store, _: &Key, now: &Time) -> Plan {
        let mut plan = Plan::default();
        let wanted = wanted(store);
        let is_missing = |name: &str| store.get(&Key::of::<APIService>("", name)).is_none();
        let missing = wanted.iter().filter(|(name, _)| is_missing(name)).take(BURST);
        plan.transaction(missing.map(|(name, one)| create(&one.object(store, name, now))).collect());
        for (key, object) in store.list(&resource_of::<APIService>(), None) {
            if object.label(MANAGED).is_some() && !wanted.contains_key(&key.name) {
                plan.write_each(deletion::delete(&key, object, Grace::AsSpecified, now));
            }
        }
        plan
    }
}

/// What one of them says.
struct Registration<'a> {
    group: &'a str,
    version: &'a str,
    priorities: (i32, i32),
    managed: &'static str,
}

/// All that there should be, by name.
fn wanted(store: &Store) -> BTreeMap<String, Registration<'_>> {
    let defined = definition::served(store).into_iter();
    let defined =
        defined.map(|(group, version)| Registration { group, version, priorities: DEFINED, managed: "true" });
    let served = SERVED.into_iter().map(|(group, version, of_group, of_version)| Registration {
        group,
        version,
        priorities: (of_group, of_version),
        managed: "onstart",
    });
    // A group that is served anyhow has its own priorities.
    defined.chain(served).map(|one| (format!("{}.{}", one.version, one.group), one)).collect()
}

impl Registration<'_> {
    fn object(&self, store: &Store, name: &str, now: &Time) -> APIService {
        let origin = Origin::of(store, name, "apiservice");
        let available = APIServiceCondition {
            type_: "Available".into(),
            status: "True".into(),
            reason: Some("Local".into()),
            message: Some("Local APIServices are always available".into()),
            last_transition_time: Some(now.clone()),
        };
        APIService {
            metadata: ObjectMeta {
                labels: Some([(MANAGED.to_owned(), self.managed.to_owned())].into()),
                ..origin.metadata(name, now)
            },
            spec: Some(APIServiceSpec {
                group: Some(self.group.to_owned()).filter(|group| !group.is_empty()),
                version: Some(self.version.to_owned()),
                group_priority_minimum: self.priorities.0,
                version_priority: self.priorities.1,
                ..APIServiceSpec::default()
            }),
            status: Some(APIServiceStatus { conditions: Some(vec![available]) }),
        }
    }
}

#[cfg(test)]
mod tests;
