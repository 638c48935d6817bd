//! The life of a claim: default class, binding or provisioning, expansion, and protection while in use.
//!
//! Claims that wait for their first consumer are normally bound by the scheduler, together with the pod.

use super::NAME;
use crate::claims::binding::{self, BIND_COMPLETED, Claim, Volume};
use crate::claims::{self, CLAIM_PROTECTION, CLAIMS, CLASSES, PROVISIONED_BY, VOLUMES, provision, released};
use crate::controller::loaded::set;
use crate::controller::{Controller, Note, Plan, deletion, pods};
use crate::scheduler::volume_allows_node;
use crate::state::{Change, Key, Object, Store};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

/// Asks an external provisioner for a volume.
const STORAGE_PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// The provisioner of classes whose volumes are all created by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

pub(crate) struct ClaimBinder;

impl Controller for ClaimBinder {
    fn name(&self) -> &'static str {
        NAME
    }

    fn concerned(&self, store: &Store, change: &Change) -> Vec<Key> {
        let resource = &change.key.resource;
        let states = || change.object.iter().chain(&change.previous);
        if *resource == CLAIMS {
            vec![change.key.clone()]
        } else if *resource == CLASSES {
            self.all(store)
        } else if *resource == VOLUMES {
            let volumes = states().filter_map(|volume| volume.typed::<PersistentVolume>());
            let mut keys: Vec<_> =
                volumes.filter_map(|volume| claims::claim_ref(volume.spec.as_ref()?)).collect();
            if change.object.as_deref().is_some_and(|volume| !is_bound(volume)) {
                let unbound = store.list(&CLAIMS, None).filter(|(_, claim)| !is_bound(claim));
                keys.extend(unbound.map(|(key, _)| key));
            }
            keys
        } else if resource.as_str() == "pods" {
            let Some(pod) = states().find_map(|pod| pod.typed::<Pod>()) else { return Vec::new() };
            let waits = |key: &Key| store.get(key).is_some_and(|one| one.is_terminating() || !is_bound(one));
            claims::claim_keys(&pod).filter(waits).collect()
        } else {
            Vec::new()
        }
    }

    fn all(&self, store: &Store) -> Vec<Key> {
        store.list(&CLAIMS, None).map(|(key, _)| key).collect()
    }

    fn reconcile(&self, store: &Store, key: &Key, now: &Time) -> Plan {
        let Some(claim) = Claim::get(store, key) else { return Plan::default() };
        let mut work = Work { store, claim: &claim, now, plan: Plan::default() };
        match claims::volume_name(&claim) {
            _ if claim.object.is_terminating() => work.release(),
            Some(name) => work.bind_named(name),
            None => work.find_volume(),
        }
        work.plan
    }
}

fn is_bound(object: &Object) -> bool {
    object.value()["status"]["phase"] == "Bound"
}

/// One reconciliation.
struct Work<'a> {
    store: &'a Store,
    claim: &'a Claim,
    now: &'a Time,
    plan: Plan,
}

impl Work<'_> {
    fn release(&mut self) {
        let Claim { key, object, .. } = self.claim;
        match claims::users(self.store, key).next() {
            Some(pod) => {
                let pod = claims::name(&pod.metadata);
                self.normal("ClaimInUse", format!("deletion waits for pod {pod}, which mounts the claim"));
            }
            None => self
                .plan
                .writes
                .extend(deletion::without_finalizer(key, object, CLAIM_PROTECTION).map(Into::into)),
        }
    }

    fn bind_named(&mut self, name: &str) {
        let volume = Volume::get(self.store, &Key::new(VOLUMES, "", name));
        let undeletion = match volume {
            None => provision::undelete(self.store, self.claim, name, self.now),
            Some(_) => released::undelete(self.store, self.claim, name),
        };
        if let Some(writes) = undeletion {
            self.plan.transaction(writes);
            return self.normal("VolumeRestored", format!("brought back the deleted volume {name}"));
        }
        let is_linked = claims::bound_volume(self.store, self.claim).is_some();
        let why = match &volume {
            None => "it does not exist",
            Some(volume) => match binding::mismatch(volume, self.claim) {
                Some(why) if !is_linked => why,
                _ => return self.bind(volume),
            },
        };
        if self.claim.object.annotation(BIND_COMPLETED).is_some() {
            self.warning("ClaimLost", format!("Bound claim has lost its PersistentVolume \"{name}\": {why}"));
            self.update(|claim| set(claim, &["status"], json!({"phase": "Lost"})));
        } else {
            self.warning("VolumeMismatch", format!("Cannot bind to requested volume \"{name}\": {why}"));
            self.update(|_| ());
        }
    }

    fn bind(&mut self, volume: &Volume) {
        self.plan.transaction(binding::bind(self.claim, volume));
        if !self.plan.writes.is_empty() || !binding::is_too_small(volume, self.claim) {
            return;
        }
        let class = claims::class_of(self.store, self.claim);
        if volume.object.annotation(PROVISIONED_BY).is_some_and(provision::is_built_in)
            && class.is_some_and(|class| class.allow_volume_expansion == Some(true))
        {
            let size = json!(binding::request(self.claim));
            self.plan.write(volume.edit(|volume| set(volume, &["spec", "capacity", "storage"], size)));
            self.normal("VolumeResizeSuccessful", "Resize volume succeeded");
        } else {
            let message = "only shared and local volumes of a class with allowVolumeExpansion grow \
                           automatically; raise the capacity of the PersistentVolume";
            self.warning("VolumeResizeFailed", message);
        }
    }

    fn find_volume(&mut self) {
        let (store, claim) = (self.store, self.claim);
        let delayed = binding::waits_for_consumer(store, claim);
        // A pod with `nodeName` in its manifest never passes the scheduler.
        let consumer = delayed.then(|| claims::users(store, &claim.key).next()).flatten();
        let node = consumer.as_deref().and_then(pods::node_of);
        let usable = |volume: &Volume| {
            !delayed
                || binding::is_reserved_for(volume, claim)
                || node.is_some_and(|node| volume_allows_node(store, volume, node))
        };
        match binding::candidates(store, claim).into_iter().find(usable) {
            Some(volume) => self.bind(&volume),
            None if delayed && node.is_none() => {
                self.normal(
                    "WaitForFirstConsumer",
                    "waiting for first consumer to be created before binding",
                );
            }
            None => self.provision(node),
        }
        if self.plan.writes.is_empty() {
            self.update(|_| ());
        }
    }

    fn provision(&mut self, node: Option<&str>) {
        let Some(name) = claims::class_name(self.claim).filter(|name| !name.is_empty()) else {
            return self.default_class();
        };
        let Some(class) = claims::class_of(self.store, self.claim) else {
            let message = format!(
                "storageclass.storage.k8s.io \"{name}\" not found; create a PersistentVolume of that class, \
                 or use the class shared or local"
            );
            return self.warning("ProvisioningFailed", message);
        };
        let provisioner = &class.provisioner;
        if provisioner == NO_PROVISIONER {
            self.normal("FailedBinding", format!("no PersistentVolume of class {name} matches this claim"));
        } else if !provision::is_built_in(provisioner) {
            let message = format!(
                "Waiting for a volume to be created either by the external provisioner '{provisioner}' or \
                 manually by the system administrator. The classes shared and local need neither."
            );
            self.normal("ExternalProvisioning", message);
            self.update(|claim| {
                set(claim, &["metadata", "annotations", STORAGE_PROVISIONER], json!(provisioner))
            });
        } else if let Some(why) = provision::refusal(self.claim, &class) {
            self.warning("ProvisioningFailed", why);
        } else {
            self.plan.transaction(provision::provision(self.store, self.claim, &class, node, self.now));
            let message = format!("Successfully provisioned volume pvc-{}", self.claim.object.uid());
            self.normal("ProvisioningSucceeded", message);
        }
    }

    /// Covers claims that were created while there was no default class.
    fn default_class(&mut self) {
        let mut defaulted = (**self.claim).clone();
        claims::apply_default_class(self.store, &mut defaulted);
        match claims::class_name(&defaulted).filter(|name| !name.is_empty()) {
            Some(name) => self.update(|claim| set(claim, &["spec", "storageClassName"], json!(name))),
            None => self.normal(
                "FailedBinding",
                "no persistent volumes available for this claim and no storage class is set",
            ),
        }
    }

    /// Writes the claim as pending and protected, then edited, if that changes it.
    fn update(&mut self, edit: impl FnOnce(&mut Value)) {
        let mut updated = self.claim.object.value().clone();
        binding::protect(&mut updated, CLAIM_PROTECTION);
        set(&mut updated, &["status", "phase"], json!("Pending"));
        edit(&mut updated);
        if updated != *self.claim.object.value() {
            self.plan.write(self.claim.edit(|claim| *claim = updated));
        }
    }

    fn normal(&mut self, reason: &str, message: impl Into<String>) {
        self.plan.events.push(Note::normal(&self.claim.key, NAME, reason, message));
    }

    fn warning(&mut self, reason: &str, message: impl Into<String>) {
        self.plan.events.push(Note::warning(&self.claim.key, NAME, reason, message));
    }
}
