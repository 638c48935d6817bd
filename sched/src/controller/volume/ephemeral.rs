//! Generic ephemeral volumes: one claim per `ephemeral` volume, owned by the pod and collected with it.

use crate::claims::{self, CLAIMS};
use crate::controller::creation::{Creations, claim_from_template};
use crate::controller::loaded::Loaded;
use crate::controller::{Controller, Plan, owners, pods};
use crate::state::{Change, Key, Object, Resource, Store};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

const NAME: &str = "ephemeral-volume-controller";
const PODS: Resource = Resource::fixed("pods");

pub(crate) struct EphemeralVolumeController;

fn has_ephemeral_volume(pod: &Object) -> bool {
    let mut volumes = pod.value()["spec"]["volumes"].as_array().into_iter().flatten();
    volumes.any(|volume| volume["ephemeral"].is_object())
}

impl Controller for EphemeralVolumeController {
    fn name(&self) -> &'static str {
        NAME
    }

    fn concerned(&self, store: &Store, change: &Change) -> Vec<Key> {
        let Key { resource, namespace, name } = &change.key;
        match &change.object {
            Some(pod) if *resource == PODS && has_ephemeral_volume(pod) => vec![change.key.clone()],
            // The claim is named `<pod>-<volume>`, and both names may contain dashes.
            None if *resource == CLAIMS => {
                let pods = name.match_indices('-').map(|(at, _)| Key::new(PODS, namespace, &name[..at]));
                pods.filter(|pod| store.get(pod).is_some()).collect()
            }
            _ => Vec::new(),
        }
    }

    fn all(&self, store: &Store) -> Vec<Key> {
        store.list(&PODS, None).filter(|(_, pod)| has_ephemeral_volume(pod)).map(|(key, _)| key).collect()
    }

    fn reconcile(&self, store: &Store, key: &Key, now: &Time) -> Plan {
        let mut plan = Plan::default();
        let Some(pod) = Loaded::<Pod>::get(store, key).filter(|pod| pods::is_active(pod)) else {
            return plan;
        };
        let mut creations = Creations::new(store, key, NAME);
        for volume in claims::pod_volumes(&pod) {
            let template = volume.ephemeral.as_ref().and_then(|source| source.volume_claim_template.as_ref());
            let missing = claims::claim_key(&pod, volume).filter(|key| store.get(key).is_none());
            let (Some(template), Some(key)) = (template, missing) else { continue };
            let template = (template.metadata.clone().unwrap_or_default(), template.spec.clone());
            let mut claim = claim_from_template(store, pod.object.uid(), &key, template, now);
            claim.metadata.owner_references = Some(vec![owners::controller_reference(&*pod)]);
            creations.add_claim(store, &claim, &mut plan);
        }
        plan.transaction(creations.into_writes());
        plan
    }
}
