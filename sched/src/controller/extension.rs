//! What servers of other APIs read when they start (those of metrics, for instance): whom to believe who asks them. Nobody asks them
//! here, but without it they end at once, and the rest of their charts with them.
//!
//! Source: "Configure the Aggregation Layer" of the Kubernetes documentation, "Extension apiserver authorizes the request".

use super::loaded::create;
use super::names::Origin;
use super::{Controller, Plan};
use crate::state::{Change, Key, Resource, Store};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::rbac::v1::{PolicyRule, Role};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use std::sync::Arc;

const NAMESPACE: &str = "kube-system";
const MAP: &str = "extension-apiserver-authentication";
/// Charts bind it to their servers.
const READER: &str = "extension-apiserver-authentication-reader";

pub(crate) struct ExtensionController {
    /// The certificate of the cluster's authority; nothing is said where it is empty.
    pub authority_pem: Arc<str>,
}

fn home() -> Key {
    Key::new(Resource::fixed("namespaces"), "", NAMESPACE)
}

impl Controller for ExtensionController {
    fn name(&self) -> &'static str {
        "extension-authentication-controller"
    }

    fn concerned(&self, _: &Store, change: &Change) -> Vec<Key> {
        let ours = [home(), Key::of::<ConfigMap>(NAMESPACE, MAP), Key::of::<Role>(NAMESPACE, READER)];
        // What people make of it stays.
        let is_new = change.object.is_none() || change.previous.is_none();
        if is_new && ours.contains(&change.key) { vec![home()] } else { Vec::new() }
    }

    fn all(&self, _: &Store) -> Vec<Key> {
        vec![home()]
    }

    fn reconcile(&self, store: &Store, home: &Key, now: &Time) -> Plan {
        let mut plan = Plan::default();
        if self.authority_pem.is_empty() || store.get(home).is_none_or(|home| home.is_terminating()) {
            return plan;
        }
        let born = |name: &str| {
            let origin = Origin::of(store, NAMESPACE, name);
            ObjectMeta { namespace: Some(NAMESPACE.to_owned()), ..origin.metadata(name, now) }
        };
        if store.get(&Key::of::<ConfigMap>(NAMESPACE, MAP)).is_none() {
            let data = [("client-ca-file".to_owned(), self.authority_pem.to_string())].into();
            plan.write(create(&ConfigMap { metadata: born(MAP), data: Some(data), ..ConfigMap::default() }));
        }
        if store.get(&Key::of::<Role>(NAMESPACE, READER)).is_none() {
            let rule = PolicyRule {
                api_groups: Some(vec![String::new()]),
                resources: Some(vec!["configmaps".to_owned()]),
                resource_names: Some(vec![MAP.to_owned()]),
                verbs: ["get", "list", "watch"].map(str::to_owned).into(),
                ..PolicyRule::default()
            };
            plan.write(create(&Role { metadata: born(READER), rules: Some(vec![rule]) }));
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::harness::World;

    #[test]
    fn what_extension_servers_read_is_there_and_comes_back() {
        let mut world = World::new(1);
        world.run();
        let controller = ExtensionController { authority_pem: "PEM".into() };
        let (map, role) = (Key::of::<ConfigMap>(NAMESPACE, MAP), Key::of::<Role>(NAMESPACE, READER));
        for _ in 0..2 {
            let plan = controller.reconcile(&world.store, &home(), &world.now.clone());
            assert_eq!(plan.writes.len(), 2);
            plan.writes.into_iter().for_each(|txn| world.txn(txn));
            assert_eq!(world.value(&map)["data"]["client-ca-file"], "PEM");
            assert_eq!(world.value(&role)["rules"][0]["resourceNames"][0], MAP);
            assert!(controller.reconcile(&world.store, &home(), &world.now.clone()).writes.is_empty());
            world.delete(&map);
            world.delete(&role);
        }
    }
}
