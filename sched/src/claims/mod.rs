//! PersistentVolumeClaims and their volumes: lookups and binding rules that the controllers, the scheduler
//! and the agent share. Pure.

pub(crate) mod binding;
pub(crate) mod provision;
pub mod released;

pub use binding::keep_binding;

use crate::controller::{deletion, pods};
use crate::state::{Key, Object, Resource, Store, Write};
use crate::storage::Records;
use k8s_openapi::api::core::v1::{
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod, Volume,
};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use std::sync::Arc;

/// The resource of PersistentVolumeClaims.
pub const CLAIMS: Resource = Resource::fixed("persistentvolumeclaims");
/// The resource of PersistentVolumes.
pub const VOLUMES: Resource = Resource::fixed("persistentvolumes");
pub(crate) const CLASSES: Resource = Resource::fixed("storageclasses.storage.k8s.io");

/// The built-in class of volumes that any node can mount.
pub const SHARED_CLASS: &str = "shared";
/// Provisioner and CSI driver name of shared volumes.
pub const SHARED_DRIVER: &str = "shared.gaggle.dev";
/// The built-in class of volumes that are a directory on one node.
pub(crate) const LOCAL_CLASS: &str = "local";
/// Provisioner and CSI driver name of local volumes.
pub const LOCAL_DRIVER: &str = "local.gaggle.dev";
/// Class, provisioner and CSI driver name of served volumes. The class needs no StorageClass object.
pub const SERVED_DRIVER: &str = "served.gaggle.dev";
/// Node label, `true` on nodes that can mount shared volumes.
pub const SHARED_VOLUMES_LABEL: &str = "gaggle.dev/shared-volumes";
/// Annotation of a hostPath volume: the node that pods using its path go to. Empty turns the preference off.
pub(crate) const PREFERRED_NODE: &str = "gaggle.dev/preferred-node";
/// Annotation of a dynamically provisioned volume: its provisioner.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

pub(crate) const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
pub(crate) const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
pub(crate) const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
/// The deprecated spelling of `storageClassName`. It takes precedence, as in Kubernetes.
const BETA_CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// The entries of the pod's `spec.volumes`.
pub fn pod_volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten())
}

/// The claim behind a `persistentVolumeClaim` or `ephemeral` volume of a pod.
pub fn claim_key(pod: &Pod, volume: &Volume) -> Option<Key> {
    let name = match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(source), _) => source.claim_name.clone(),
        (None, Some(_)) => format!("{}-{}", pod.metadata.name.as_deref()?, volume.name),
        (None, None) => return None,
    };
    Some(Key::new(CLAIMS, pod.metadata.namespace.clone()?, name))
}

/// The keys of the claims that the pod's volumes use, whether they exist or not.
pub fn claim_keys(pod: &Pod) -> impl Iterator<Item = Key> {
    pod_volumes(pod).filter_map(|volume| claim_key(pod, volume))
}

/// As [`claim_key`], but a volume that the pod only reads may be one that another namespace shares.
pub fn resolved_key(records: Records<'_>, pod: &Pod, volume: &Volume) -> Option<Key> {
    let key = claim_key(pod, volume)?;
    let shared = records.shared_claim(&key);
    Some(shared.filter(|_| volume.ephemeral.is_none() && is_read_only(pod, volume)).unwrap_or(key))
}

/// Whether no container of the pod can write to the volume, or to what is mounted below it.
pub(crate) fn is_read_only(pod: &Pod, volume: &Volume) -> bool {
    let Some(spec) = &pod.spec else { return true };
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let debuggers = spec.ephemeral_containers.iter().flatten().map(|container| &container.volume_mounts);
    let mounts = containers.map(|container| &container.volume_mounts).chain(debuggers).flatten().flatten();
    let is_claimed =
        volume.persistent_volume_claim.as_ref().is_some_and(|source| source.read_only == Some(true));
    mounts.filter(|mount| mount.name == volume.name).all(|mount| {
        (is_claimed || mount.read_only == Some(true))
            && mount.recursive_read_only.as_deref() != Some("Disabled")
    })
}

/// The claim of a pod's volume; `None` for a volume of another type.
///
/// # Errors
/// The claim does not exist, or has the name of an ephemeral volume's claim but belongs to something else.
pub fn claim_of(
    store: &Store,
    pod: &Pod,
    volume: &Volume,
) -> Result<Option<Arc<PersistentVolumeClaim>>, String> {
    let records = Records(store.objects());
    let Some(key) = resolved_key(records, pod, volume) else { return Ok(None) };
    let missing = || {
        let hint = records.shared_claim(&key).map(|shared| {
            format!(
                "; to use the one that the namespace {} shares, mount it with readOnly: true",
                shared.namespace
            )
        });
        format!("persistentvolumeclaim \"{}\" not found{}", key.name, hint.unwrap_or_default())
    };
    let object = store.get(&key).ok_or_else(missing)?;
    if volume.ephemeral.is_some() && !object.owner_uids().any(|uid| Some(uid) == pod.metadata.uid.as_deref())
    {
        let (namespace, claim, pod) = (&key.namespace, &key.name, name(&pod.metadata));
        return Err(format!(
            "PVC {namespace}/{claim} was not created for pod {namespace}/{pod} (pod is not owner)"
        ));
    }
    object.typed().map(Some).ok_or_else(missing)
}

/// The volume that a claim is bound to: each names the other.
pub fn bound_volume(store: &Store, claim: &PersistentVolumeClaim) -> Option<Arc<PersistentVolume>> {
    let volume = store.get_as::<PersistentVolume>("", volume_name(claim)?)?;
    (volume.spec.as_ref()?.claim_ref.as_ref()?.uid == claim.metadata.uid).then_some(volume)
}

/// The volume's handle, if it is a CSI volume of `driver`.
pub fn handle<'a>(volume: &'a PersistentVolume, driver: &str) -> Option<&'a str> {
    let csi = volume.spec.as_ref()?.csi.as_ref()?;
    (csi.driver == driver).then_some(csi.volume_handle.as_str())
}

/// Gives the default class to a claim that names no class. Among several defaults the newest wins, and any
/// wins over the built-in one.
pub fn apply_default_class(store: &Store, claim: &mut PersistentVolumeClaim) {
    if class_name(claim).is_some() {
        return;
    }
    let classes = store.list_as::<StorageClass>(None);
    let defaults = classes.iter().map(|class| &class.metadata);
    let defaults = defaults.filter(|class| annotation(class, DEFAULT_CLASS) == Some("true"));
    let best = defaults.max_by_key(|class| (name(class) != SHARED_CLASS, &class.creation_timestamp));
    claim.spec.get_or_insert_default().storage_class_name = best.and_then(|class| class.name.clone());
}

/// The node that keeps and then removes the directory of a [`released`] `local` volume.
pub(crate) fn reclaiming_node(volume: &PersistentVolume) -> Option<&str> {
    let policy = volume.spec.as_ref()?.persistent_volume_reclaim_policy.as_deref();
    provision::local_node(volume).filter(|_| phase(volume) == "Released" && policy == Some("Delete"))
}

/// Deletes a released volume and lifts its protection; `None` if only other finalizers still hold it.
pub(crate) fn delete_volume(key: &Key, volume: &Object, now: &Time) -> Option<Write> {
    deletion::delete_without(key, volume, VOLUME_PROTECTION, deletion::Grace::AsSpecified, now)
        .or_else(|| deletion::without_finalizer(key, volume, VOLUME_PROTECTION))
}

/// The scheduled, unfinished pods that mount a claim.
pub(crate) fn users<'a>(store: &'a Store, claim: &'a Key) -> impl Iterator<Item = Arc<Pod>> + 'a {
    let all = store.list(&Resource::fixed("pods"), Some(&claim.namespace));
    all.filter_map(|(_, pod)| pod.typed::<Pod>()).filter(move |pod| {
        pods::node_of(pod).is_some() && !pods::is_finished(pod) && claim_keys(pod).any(|key| key == *claim)
    })
}

/// The claim that a volume is bound to or reserved for.
pub(crate) fn claim_ref(spec: &PersistentVolumeSpec) -> Option<Key> {
    let reference = spec.claim_ref.as_ref()?;
    Some(Key::new(CLAIMS, reference.namespace.clone()?, reference.name.clone()?))
}

pub(crate) fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}

pub(crate) fn class_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    annotation(&claim.metadata, BETA_CLASS).or_else(|| claim.spec.as_ref()?.storage_class_name.as_deref())
}

pub(crate) fn class_of(store: &Store, claim: &PersistentVolumeClaim) -> Option<Arc<StorageClass>> {
    let name = class_name(claim)?;
    store.get_as("", name).or_else(|| {
        let metadata = ObjectMeta { name: Some(name.into()), ..ObjectMeta::default() };
        (name == SERVED_DRIVER)
            .then(|| StorageClass { metadata, provisioner: name.into(), ..Default::default() }.into())
    })
}

pub(crate) fn phase(volume: &PersistentVolume) -> &str {
    volume.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending")
}

pub(crate) fn name(metadata: &ObjectMeta) -> &str {
    metadata.name.as_deref().unwrap_or_default()
}

fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}
