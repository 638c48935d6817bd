//! The built-in StorageClasses. They can be edited, and are created again when deleted.

use crate::claims::{CLASSES, DEFAULT_CLASS, LOCAL_CLASS, LOCAL_DRIVER, SHARED_CLASS, SHARED_DRIVER};
use crate::controller::loaded::create;
use crate::controller::names::Origin;
use crate::controller::{Controller, Plan};
use crate::state::{Change, Key, Store};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

pub(crate) struct StorageClassController;

impl Controller for StorageClassController {
    fn name(&self) -> &'static str {
        "storageclass-controller"
    }

    fn concerned(&self, store: &Store, change: &Change) -> Vec<Key> {
        if change.key.resource == CLASSES && change.object.is_none() { self.all(store) } else { Vec::new() }
    }

    fn all(&self, _: &Store) -> Vec<Key> {
        [SHARED_CLASS, LOCAL_CLASS].map(|name| Key::new(CLASSES, "", name)).into()
    }

    fn reconcile(&self, store: &Store, key: &Key, now: &Time) -> Plan {
        let mut plan = Plan::default();
        if store.get(key).is_some() {
            return plan;
        }
        let (provisioner, mode, annotations) = match key.name.as_str() {
            SHARED_CLASS => {
                (SHARED_DRIVER, "Immediate", Some([(DEFAULT_CLASS.into(), "true".into())].into()))
            }
            _ => (LOCAL_DRIVER, "WaitForFirstConsumer", None),
        };
        let origin = Origin::of(store, &key.name, "storageclass");
        plan.write(create(&StorageClass {
            metadata: ObjectMeta { annotations, ..origin.metadata(&key.name, now) },
            provisioner: provisioner.into(),
            reclaim_policy: Some("Delete".into()),
            volume_binding_mode: Some(mode.into()),
            allow_volume_expansion: Some(true),
            ..StorageClass::default()
        }));
        plan
    }
}
