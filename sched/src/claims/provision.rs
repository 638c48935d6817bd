//! The built-in provisioners. Provisioning only creates the PersistentVolume object: storage is allocated
//! when a pod first writes.

use super::binding::{Claim, link, request};
use super::released::EPHEMERAL;
use super::{LOCAL_DRIVER, PROVISIONED_BY, SERVED_DRIVER, SHARED_DRIVER, VOLUMES, class_of, handle};
use crate::controller::names::Origin;
use crate::state::{Expect, Key, Store, Write};
use crate::storage::Records;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

pub(crate) fn is_built_in(provisioner: &str) -> bool {
    [SHARED_DRIVER, LOCAL_DRIVER, SERVED_DRIVER].contains(&provisioner)
}

/// Why the built-in provisioner of `class` cannot serve the claim.
pub(crate) fn refusal(claim: &PersistentVolumeClaim, class: &StorageClass) -> Option<&'static str> {
    let spec = claim.spec.as_ref()?;
    let is_immediate = class.volume_binding_mode.as_deref() != Some("WaitForFirstConsumer");
    let has_options = class.parameters.iter().flatten().next().is_some()
        || class.mount_options.iter().flatten().next().is_some()
        || class.allowed_topologies.iter().flatten().next().is_some();
    if spec.volume_mode.as_deref() == Some("Block") {
        Some("volumeMode Block is not supported; use Filesystem")
    } else if spec.selector.is_some() {
        Some("a claim with a selector binds only to an existing volume; create one or remove the selector")
    } else if spec.data_source.is_some() || spec.data_source_ref.is_some() {
        Some("dataSource is not supported; create an empty claim and copy the files into it")
    } else if has_options {
        Some("parameters, mountOptions and allowedTopologies are not supported; remove them from the class")
    } else if class.provisioner == LOCAL_DRIVER && is_immediate {
        Some("local volumes need a class with volumeBindingMode WaitForFirstConsumer")
    } else {
        None
    }
}

/// The transaction that creates a volume and binds the claim to it. A local volume is pinned to `node`.
pub(crate) fn provision(
    store: &Store,
    claim: &Claim,
    class: &StorageClass,
    node: Option<&str>,
    now: &Time,
) -> Vec<Write> {
    create(store, claim, class, format!("pvc-{}", claim.object.uid()), node, now)
}

/// The transaction that brings back the deleted shared volume `name` and binds the claim to it.
pub(crate) fn undelete(store: &Store, claim: &Claim, name: &str, now: &Time) -> Option<Vec<Write>> {
    let undeletion = Records(store.objects()).undeletion(name, &claim.key.namespace)?;
    let class = class_of(store, claim).filter(|class| class.provisioner == SHARED_DRIVER)?;
    let mut writes = create(store, claim, &class, name.to_owned(), None, now);
    writes.push(undeletion);
    Some(writes)
}

fn create(
    store: &Store,
    claim: &Claim,
    class: &StorageClass,
    name: String,
    node: Option<&str>,
    now: &Time,
) -> Vec<Write> {
    let owner_uid = claim.object.uid();
    let uid = Origin::of(store, owner_uid, "volume").uid();
    let mut volume = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {
            "name": name, "uid": uid, "creationTimestamp": now,
            "annotations": {PROVISIONED_BY: class.provisioner},
        },
        "spec": {
            "accessModes": claim.object.value()["spec"]["accessModes"],
            "capacity": {"storage": request(claim)},
            "csi": {"driver": class.provisioner, "volumeHandle": name},
            "persistentVolumeReclaimPolicy": class.reclaim_policy.as_deref().unwrap_or("Delete"),
            "storageClassName": class.metadata.name,
            "volumeMode": "Filesystem",
        },
    });
    if let Some(node) = node.filter(|_| class.provisioner == LOCAL_DRIVER) {
        let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
        volume["spec"]["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [term]}});
        if claim.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "Pod") {
            volume["metadata"]["annotations"][EPHEMERAL] = json!("true");
        }
    }
    if class.provisioner == SERVED_DRIVER {
        volume["spec"]["csi"]["readOnly"] = json!(true);
    }
    let bound = claim.edit(|claim| link(claim, &mut volume));
    let key = Key::new(VOLUMES, "", name);
    vec![Write::put(key, volume, Expect::Absent), bound]
}

/// The node that holds a provisioned local volume.
pub(crate) fn local_node(volume: &PersistentVolume) -> Option<&str> {
    handle(volume, LOCAL_DRIVER)?;
    let terms = &volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms;
    terms.first()?.match_fields.as_ref()?.first()?.values.as_ref()?.first().map(String::as_str)
}
