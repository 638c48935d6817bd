//! The claims of a StatefulSet's `volumeClaimTemplates`, and its retention policy.
//!
//! The policy is expressed as owner references, so the garbage collector does the deleting: the set owns
//! the claims under `whenDeleted: Delete`, and a pod being scaled away owns its claims under
//! `whenScaled: Delete`.

use super::{Members, Work, member};
use crate::claims::binding::Claim;
use crate::claims::{CLAIMS, name};
use crate::controller::creation::{Creations, claim_from_template};
use crate::controller::loaded::set_list;
use crate::controller::owners::{controller_key, controller_reference};
use crate::controller::pods;
use crate::state::{Key, Store, resource_of};
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{PersistentVolumeClaimVolumeSource, Pod, PodSpec, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

/// The ordinal in a claim name of the form `<template>-<set>-<ordinal>`.
fn ordinal(set: &StatefulSet, claim: &str) -> Option<i64> {
    set.spec.as_ref()?.volume_claim_templates.iter().flatten().find_map(|template| {
        let pod = claim.strip_prefix(name(&template.metadata))?.strip_prefix('-')?;
        member::number(name(&set.metadata), pod)
    })
}

/// The sets whose templates produce a claim of this name.
pub(super) fn sets_of(store: &Store, claim: &Key) -> Vec<Key> {
    let sets = store.list(&resource_of::<StatefulSet>(), Some(&claim.namespace));
    let sets = sets.filter(|(_, set)| set.typed().is_some_and(|set| ordinal(&set, &claim.name).is_some()));
    sets.map(|(key, _)| key).collect()
}

/// Gives a pod one volume per template, replacing a volume of the same name.
pub(super) fn add_volumes(set: &StatefulSetSpec, pod_name: &str, pod: &mut PodSpec) {
    for template in set.volume_claim_templates.iter().flatten().rev() {
        let name = name(&template.metadata).to_owned();
        let source =
            PersistentVolumeClaimVolumeSource { claim_name: format!("{name}-{pod_name}"), read_only: None };
        let volumes = pod.volumes.get_or_insert_default();
        volumes.retain(|volume| volume.name != name);
        volumes.insert(0, Volume { name, persistent_volume_claim: Some(source), ..Volume::default() });
    }
}

impl Work<'_> {
    /// Creates the missing claims of one ordinal. Returns whether its pod may be created.
    pub(super) fn ensure_claims(&mut self, number: i64, creations: &mut Creations<'_>) -> bool {
        let set = &self.owner.key;
        self.spec.volume_claim_templates.iter().flatten().all(|template| {
            let name = format!("{}-{}-{number}", name(&template.metadata), set.name);
            let key = Key::new(CLAIMS, &set.namespace, name);
            if let Some(claim) = self.store.get(&key) {
                // A new pod must not start on a claim that is about to be collected.
                let of_old_set = controller_key::<StatefulSet>(&key, claim).as_ref() == Some(set)
                    && claim.owner_uids().all(|uid| uid != self.owner.object.uid());
                return !claim.is_terminating()
                    && !of_old_set
                    && controller_key::<Pod>(&key, claim).is_none();
            }
            let template = (template.metadata.clone(), template.spec.clone().unwrap_or_default());
            let mut claim =
                claim_from_template(self.store, self.owner.object.uid(), &key, template, self.now);
            if let Some(labels) = self.spec.selector.match_labels.clone() {
                claim.metadata.labels.get_or_insert_default().extend(labels);
            }
            claim.metadata.owner_references = self.claim_owner(None).map(|owner| vec![owner]);
            creations.add_claim(self.store, &claim, &mut self.plan)
        })
    }

    /// Replaces claims that were deleted under a pending pod, and applies the retention policy.
    pub(super) fn sync_claims(&mut self, members: &Members, creations: &mut Creations<'_>) {
        if self.spec.volume_claim_templates.as_ref().is_none_or(Vec::is_empty) {
            return;
        }
        for (number, pod) in members.range(self.range()) {
            if pods::is_active(pod) && pods::phase(pod) == "Pending" {
                self.ensure_claims(*number, creations);
            }
        }
        let set_uid = self.owner.object.uid();
        for (key, object) in self.store.list(&CLAIMS, Some(&self.owner.key.namespace)) {
            let Some(number) = ordinal(self.owner, &key.name) else { continue };
            let Some(claim) = Claim::from_object(key, object) else { continue };
            let pod = members.get(&number);
            let (ours, mut owners): (Vec<_>, Vec<_>) =
                claim.metadata.owner_references.iter().flatten().partition(|owner| {
                    owner.uid == set_uid || pod.is_some_and(|pod| owner.uid == pod.object.uid())
                });
            if (pod.is_none() && ours.is_empty()) || owners.iter().any(|owner| owner.controller == Some(true))
            {
                continue;
            }
            let wanted = self.claim_owner(pod.filter(|_| !self.range().contains(&number)).map(|pod| &**pod));
            if ours.into_iter().ne(&wanted) {
                owners.extend(&wanted);
                self.plan
                    .write(claim.edit(|claim| set_list(claim, &["metadata", "ownerReferences"], &owners)));
            }
        }
    }

    /// The object that a claim is deleted with. `condemned`: the claim's pod, if it is being scaled away.
    fn claim_owner(&self, condemned: Option<&Pod>) -> Option<OwnerReference> {
        let policy = self.spec.persistent_volume_claim_retention_policy.as_ref()?;
        let deletes = |when: &Option<String>| when.as_deref() == Some("Delete");
        match condemned {
            Some(pod) if deletes(&policy.when_scaled) => Some(controller_reference(pod)),
            _ => deletes(&policy.when_deleted).then(|| controller_reference(&**self.owner)),
        }
    }
}
