//! Matching claims to volumes, and the transaction that binds a pair
//! (<https://kubernetes.io/docs/concepts/storage/persistent-volumes/#binding>).

use super::{
    BETA_CLASS, CLAIM_PROTECTION, CLAIMS, PREFERRED_NODE, VOLUME_PROTECTION, VOLUMES, annotation, claim_ref,
    class_name, class_of, volume_name,
};
use crate::controller::loaded::{Loaded, set};
use crate::controller::selector;
use crate::scheduler::quantity;
use crate::state::{Key, Store, Write};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Value, json};

pub(crate) const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

pub(crate) type Claim = Loaded<PersistentVolumeClaim>;
pub(crate) type Volume = Loaded<PersistentVolume>;

pub(crate) fn volumes(store: &Store) -> impl Iterator<Item = Volume> {
    store.list(&VOLUMES, None).filter_map(|(key, object)| Loaded::from_object(key, object))
}

pub(crate) fn request(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")
}

pub(super) fn capacity_bytes(volume: &PersistentVolume) -> i64 {
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
    capacity.map_or(0, |capacity| quantity::amount("storage", capacity))
}

pub(crate) fn is_too_small(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    request(claim).is_some_and(|request| capacity_bytes(volume) < quantity::amount("storage", request))
}

/// Whether the claim is bound only once a pod that mounts it has a node.
pub(crate) fn waits_for_consumer(store: &Store, claim: &PersistentVolumeClaim) -> bool {
    volume_name(claim).is_none()
        && class_of(store, claim)
            .is_some_and(|class| class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"))
}

/// Whether the volume's `claimRef` names this claim.
pub(crate) fn is_reserved_for(volume: &PersistentVolume, claim: &Claim) -> bool {
    let Some(spec) = &volume.spec else { return false };
    let uid = spec.claim_ref.as_ref().and_then(|reference| reference.uid.as_deref()).unwrap_or_default();
    (uid.is_empty() || uid == claim.object.uid()) && claim_ref(spec).as_ref() == Some(&claim.key)
}

/// Why the volume cannot be bound to the claim. The selector is not checked: `volumeName` overrides it.
pub(crate) fn mismatch(volume: &Volume, claim: &Claim) -> Option<&'static str> {
    let (Some(offered), Some(wanted)) = (&volume.spec, &claim.spec) else { return Some("it has no spec") };
    let reserved = is_reserved_for(volume, claim);
    let class = annotation(&volume.metadata, BETA_CLASS).or(offered.storage_class_name.as_deref());
    let is_block = |mode: &Option<String>| mode.as_deref() == Some("Block");
    let modes = offered.access_modes.as_deref().unwrap_or_default();
    if offered.claim_ref.is_some() && !reserved {
        Some("it is already bound to a different claim")
    } else if volume.object.is_terminating() {
        Some("the volume is marked for deletion")
    } else if is_too_small(volume, claim) {
        Some("requested PV is too small")
    } else if !reserved && class.unwrap_or_default() != class_name(claim).unwrap_or_default() {
        Some("storageClassName does not match")
    } else if is_block(&offered.volume_mode) != is_block(&wanted.volume_mode) {
        Some("incompatible volumeMode")
    } else if !wanted.access_modes.iter().flatten().all(|mode| modes.contains(mode)) {
        Some("incompatible accessMode")
    } else {
        None
    }
}

/// The volumes that can be bound to the claim, best first: fewest access modes, then smallest. A volume
/// reserved for the claim is the only candidate.
pub(crate) fn candidates(store: &Store, claim: &Claim) -> Vec<Volume> {
    let mut found: Vec<_> = volumes(store).filter(|volume| mismatch(volume, claim).is_none()).collect();
    if let Some(reserved) = found.iter().find(|volume| is_reserved_for(volume, claim)) {
        return vec![reserved.clone()];
    }
    if let Some(wanted) = claim.spec.as_ref().and_then(|spec| spec.selector.as_ref()) {
        found.retain(|volume| selector::matches(wanted, &volume.metadata.labels.clone().unwrap_or_default()));
    }
    found.sort_by_cached_key(|volume| {
        let modes = volume.spec.as_ref().and_then(|spec| spec.access_modes.as_ref());
        (modes.map(Vec::len), capacity_bytes(volume))
    });
    found
}

/// The transaction that binds the pair; empty if both objects already say so.
pub(crate) fn bind(claim: &Claim, volume: &Volume) -> Vec<Write> {
    let (mut new_claim, mut new_volume) = (claim.object.value().clone(), volume.object.value().clone());
    link(&mut new_claim, &mut new_volume);
    if new_claim == *claim.object.value() && new_volume == *volume.object.value() {
        return Vec::new();
    }
    vec![volume.edit(|value| *value = new_volume), claim.edit(|value| *value = new_claim)]
}

/// Makes a claim and a volume name each other.
pub(crate) fn link(claim: &mut Value, volume: &mut Value) {
    let metadata = &claim["metadata"];
    if volume["spec"]["claimRef"].is_null() {
        set(volume, &["metadata", "annotations", BOUND_BY_CONTROLLER], json!("yes"));
    }
    if volume["spec"]["claimRef"]["uid"] != metadata["uid"] {
        let reference = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"]});
        set(volume, &["spec", "claimRef"], reference);
    }
    if volume["status"]["phase"] != "Bound" {
        set(volume, &["status"], json!({"phase": "Bound"}));
    }
    protect(volume, VOLUME_PROTECTION);

    if claim["spec"]["volumeName"] != volume["metadata"]["name"] {
        set(claim, &["spec", "volumeName"], volume["metadata"]["name"].clone());
        set(claim, &["metadata", "annotations", BOUND_BY_CONTROLLER], json!("yes"));
    }
    set(claim, &["metadata", "annotations", BIND_COMPLETED], json!("yes"));
    set(claim, &["status", "phase"], json!("Bound"));
    for field in ["accessModes", "capacity"] {
        set(claim, &["status", field], volume["spec"][field].clone());
    }
    protect(claim, CLAIM_PROTECTION);
}

/// Adds a finalizer, unless the object has it or is being deleted.
pub(crate) fn protect(object: &mut Value, finalizer: &str) {
    let mut finalizers = object["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
    if object["metadata"]["deletionTimestamp"].is_null() && !finalizers.contains(&json!(finalizer)) {
        finalizers.push(json!(finalizer));
        set(object, &["metadata", "finalizers"], json!(finalizers));
    }
}

/// Copies the binding of a claim or volume into the version that an offline write produced. Desired-state
/// documents do not record what controllers write, so committing one as it is would unbind the pair.
pub fn keep_binding(key: &Key, current: &Value, desired: &mut Value) {
    let (fields, annotation, finalizer): (&[&str], _, _) = if key.resource == CLAIMS {
        (&["volumeName", "storageClassName"], BIND_COMPLETED, CLAIM_PROTECTION)
    } else if key.resource == VOLUMES {
        (&["claimRef"], PREFERRED_NODE, VOLUME_PROTECTION)
    } else {
        return;
    };
    for field in fields {
        if let Some(value) = current["spec"].get(field) {
            set(desired, &["spec", field], value.clone());
        }
    }
    if let Some(value) = current["metadata"]["annotations"].get(annotation)
        && desired["metadata"]["annotations"][annotation].is_null()
    {
        set(desired, &["metadata", "annotations", annotation], value.clone());
    }
    protect(desired, finalizer);
}
