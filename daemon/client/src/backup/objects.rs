//! Which objects a backup holds, and how they are created in another cluster. Pure.

use gaggle_sched::claims::{PROVISIONED_BY, SERVED_DRIVER};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// With `false` on a claim or a PersistentVolume, backups leave its files out.
pub(crate) const BACKUP_FILES: &str = "gaggle.dev/backup-files";
/// They describe the running cluster, whoever wrote them, or are not stored.
const TRANSIENT: [&str; 6] =
    ["Event", "Node", "Lease", "CertificateSigningRequest", "ComponentStatus", "LocalSubjectAccessReview"];
/// The role `edit` cannot write these, so they are not the data of a user who may not list them.
const ADMINISTRATORS: [&str; 5] = ["Namespace", "Role", "RoleBinding", "PodTemplate", "CSIStorageCapacity"];
const WORKLOADS: [&str; 10] = [
    "Pod",
    "ReplicationController",
    "ReplicaSet",
    "Deployment",
    "StatefulSet",
    "DaemonSet",
    "Job",
    "CronJob",
    "Workflow",
    "CronWorkflow",
];
/// The cluster creates some objects of these kinds itself, and does not record that a user has edited them.
const EDITED: [&str; 3] = ["Namespace", "ServiceAccount", "StorageClass"];
pub(crate) const CLAIM: &str = "PersistentVolumeClaim";
const VOLUME: &str = "PersistentVolume";

/// An object as the API showed it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Saved {
    /// The API path at which it is created.
    pub collection: String,
    pub object: Value,
}

/// The order of a restore. Volumes are filled before workloads start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Definitions,
    Configuration,
    Claims,
    Workloads,
    /// They would refuse other objects while their servers do not run.
    Admission,
}

/// Whether the objects of a kind are worth listing.
pub(crate) fn is_lasting(kind: &str) -> bool {
    !TRANSIENT.contains(&kind)
}

pub(crate) fn is_administrators(kind: &str) -> bool {
    ADMINISTRATORS.contains(&kind)
}

/// Whether a client has created the object.
pub(super) fn is_managed(object: &Value) -> bool {
    object["metadata"]["managedFields"].as_array().is_some_and(|managers| !managers.is_empty())
}

/// The namespace that all objects are in, or are. A whole cluster has several.
pub(crate) fn only_namespace(objects: &[Saved]) -> Option<&str> {
    let mut names = objects.iter().map(Saved::home);
    names.next().filter(|first| !first.is_empty() && names.all(|name| name == *first))
}

fn remove(object: &mut Value, pointer: &str, is_removed: impl Fn(&str) -> bool) {
    if let Some(fields) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        fields.retain(|name, _| !is_removed(name));
    }
}

/// The cluster may have added fields, and items at the end of a list.
fn contains(present: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Object(fields) => fields.iter().all(|(name, wanted)| contains(&present[name], wanted)),
        Value::Array(items) => {
            items.iter().enumerate().all(|(index, wanted)| contains(&present[index], wanted))
        }
        wanted => present == wanted,
    }
}

impl Saved {
    pub(super) fn kind(&self) -> &str {
        self.object["kind"].as_str().unwrap_or_default()
    }

    pub(super) fn name(&self) -> &str {
        self.object["metadata"]["name"].as_str().unwrap_or_default()
    }

    pub(super) fn namespace(&self) -> &str {
        self.object["metadata"]["namespace"].as_str().unwrap_or_default()
    }

    /// The namespace that the object is in, or is.
    pub(super) fn home(&self) -> &str {
        if self.kind() == "Namespace" { self.name() } else { self.namespace() }
    }

    /// `KIND [NAMESPACE/]NAME`, for messages.
    pub(super) fn describe(&self) -> String {
        let slash = if self.namespace().is_empty() { "" } else { "/" };
        format!("{} {}{slash}{}", self.kind(), self.namespace(), self.name())
    }

    /// Whether a new cluster would not get it from a controller. The claims of a StatefulSet count, for their files.
    pub(super) fn is_users(&self) -> bool {
        let metadata = &self.object["metadata"];
        let mut owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        match self.kind() {
            _ if metadata["deletionTimestamp"].is_string() => false,
            CLAIM => owners.all(|owner| owner["kind"] != "Pod"),
            VOLUME if metadata["annotations"][PROVISIONED_BY].is_string() => false,
            "Secret" if self.object["type"] == "kubernetes.io/service-account-token" => false,
            kind => (is_managed(&self.object) || EDITED.contains(&kind)) && owners.next().is_none(),
        }
    }

    /// The files of a served volume are not the cluster's: they stay with their source.
    pub(crate) fn is_claim_with_files(&self) -> bool {
        self.kind() == CLAIM
            && self.object["status"]["phase"] == "Bound"
            && self.object["spec"]["storageClassName"] != SERVED_DRIVER
    }

    /// Whether it is a volume whose files have outlived their claim, and are not about to be deleted.
    pub(crate) fn is_unclaimed_volume(&self) -> bool {
        let metadata = &self.object["metadata"];
        let has_files = match self.object["status"]["phase"].as_str() {
            Some("Released") => self.object["spec"]["persistentVolumeReclaimPolicy"] != "Delete",
            Some("Failed") => true,
            Some("Available") => metadata["annotations"][PROVISIONED_BY].is_string(),
            _ => false,
        };
        self.kind() == VOLUME && has_files && metadata["deletionTimestamp"].is_null()
    }

    pub(crate) fn is_excluded(&self) -> bool {
        self.object["metadata"]["annotations"][BACKUP_FILES] == "false"
    }

    /// Whether an object in the cluster has all that a restore would give it, apart from metadata.
    pub(crate) fn is_contained_in(&self, present: &Value, all: &[Self]) -> bool {
        let mut wanted = self.for_new_cluster(all);
        remove(&mut wanted, "", |name| name == "metadata");
        contains(present, &wanted)
    }

    /// Creating it again would repeat its work, and overwrite its results.
    pub(super) fn is_finished(&self) -> bool {
        let status = &self.object["status"];
        let is_final = |condition: &Value| {
            condition["status"] == "True" && matches!(condition["type"].as_str(), Some("Complete" | "Failed"))
        };
        match self.kind() {
            "Pod" | "Workflow" => matches!(status["phase"].as_str(), Some("Succeeded" | "Failed" | "Error")),
            "Job" => status["conditions"].as_array().into_iter().flatten().any(is_final),
            _ => false,
        }
    }

    pub(super) fn stage(&self) -> Stage {
        match self.kind() {
            "CustomResourceDefinition" | "Namespace" => Stage::Definitions,
            CLAIM => Stage::Claims,
            kind if WORKLOADS.contains(&kind) => Stage::Workloads,
            kind if kind.contains("WebhookConfiguration") || kind.contains("AdmissionPolicy") => {
                Stage::Admission
            }
            _ => Stage::Configuration,
        }
    }

    /// The object without what the old cluster assigned. `all` are the backup's objects.
    pub(crate) fn for_new_cluster(&self, all: &[Self]) -> Value {
        let mut object = self.object.clone();
        remove(&mut object, "", |name| name == "status");
        remove(&mut object, "/metadata", |name| {
            !["name", "namespace", "labels", "annotations"].contains(&name)
        });
        let spec = &self.object["spec"];
        match self.kind() {
            CLAIM => {
                let keeps_volume =
                    all.iter().any(|other| other.kind() == VOLUME && spec["volumeName"] == other.name());
                remove(&mut object, "/spec", |name| name == "volumeName" && !keeps_volume);
                remove(&mut object, "/metadata/annotations", |name| {
                    name.starts_with("pv.kubernetes.io/") || name.starts_with("volume.kubernetes.io/")
                });
            }
            VOLUME => {
                remove(&mut object, "/spec/claimRef", |name| name == "uid" || name == "resourceVersion")
            }
            "Service" if spec["clusterIP"] != "None" => {
                remove(&mut object, "/spec", |name| name.starts_with("clusterIP"))
            }
            "Pod" => {
                // The scheduler's choice of a node has no field manager.
                let mut managers = self.object["metadata"]["managedFields"].as_array().into_iter().flatten();
                let is_pinned =
                    managers.any(|manager| manager["fieldsV1"]["f:spec"]["f:nodeName"].is_object());
                remove(&mut object, "/spec", |name| {
                    (name == "nodeName" && !is_pinned) || name == "ephemeralContainers"
                });
            }
            "Job" if spec["manualSelector"] != true => {
                remove(&mut object, "/spec", |name| name == "selector");
                for labels in ["/metadata/labels", "/spec/template/metadata/labels"] {
                    remove(&mut object, labels, |name| name.ends_with("controller-uid"));
                }
            }
            "Workflow" => remove(&mut object, "/metadata/labels", |name| {
                ["workflows.argoproj.io/phase", "workflows.argoproj.io/completed"].contains(&name)
            }),
            _ => {}
        }
        object
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn saved(kind: &str, rest: Value) -> Saved {
        let mut object = json!({"kind": kind, "metadata": {"name": "x", "uid": "1", "managedFields": [{}]}});
        json_patch::merge(&mut object, &rest);
        Saved { collection: String::new(), object }
    }

    #[test]
    fn what_controllers_make_is_left_out_except_claims() {
        let owned = |kind| json!({"metadata": {"managedFields": null, "ownerReferences": [{"kind": kind}]}});
        assert!(saved("ConfigMap", json!({})).is_users());
        assert!(saved("ServiceAccount", json!({"metadata": {"managedFields": null}})).is_users());
        assert!(saved(CLAIM, owned("StatefulSet")).is_users());
        for (kind, rest) in [
            ("ConfigMap", json!({"metadata": {"managedFields": null}})),
            ("Pod", json!({"metadata": {"ownerReferences": [{"kind": "Job"}]}})),
            (CLAIM, owned("Pod")),
            (VOLUME, json!({"metadata": {"annotations": {PROVISIONED_BY: "shared.gaggle.dev"}}})),
        ] {
            assert!(!saved(kind, rest).is_users(), "{kind}");
        }
    }

    #[test]
    fn a_volume_without_a_claim_has_files_unless_it_is_new_or_about_to_be_deleted() {
        for (phase, policy, provisioner, has_files) in [
            ("Released", "Retain", None, true),
            ("Failed", "Recycle", None, true),
            ("Available", "Retain", Some("shared.gaggle.dev"), true),
            ("Available", "Retain", None, false),
            ("Released", "Delete", Some("local.gaggle.dev"), false),
            ("Bound", "Retain", None, false),
        ] {
            let volume = json!({"metadata": {"annotations": {PROVISIONED_BY: provisioner}},
                "spec": {"persistentVolumeReclaimPolicy": policy}, "status": {"phase": phase}});
            assert_eq!(saved(VOLUME, volume).is_unclaimed_volume(), has_files, "{phase} {policy}");
        }
    }

    #[test]
    fn an_object_differs_only_in_what_a_restore_would_write() {
        let service =
            |ip, port| saved("Service", json!({"spec": {"clusterIP": ip, "ports": [{"port": port}]}}));
        assert!(service("10.96.0.7", 80).is_contained_in(&service("10.96.0.8", 80).object, &[]));
        assert!(!service("10.96.0.7", 80).is_contained_in(&service("10.96.0.7", 81).object, &[]));
    }

    #[test]
    fn a_claim_keeps_only_a_volume_that_the_backup_has() {
        let claim = saved(CLAIM, json!({"spec": {"volumeName": "x"}, "status": {"phase": "Bound"}}));
        assert_eq!(claim.for_new_cluster(&[]), json!({"kind": CLAIM, "metadata": {"name": "x"}, "spec": {}}));
        assert_eq!(claim.for_new_cluster(&[saved(VOLUME, json!({}))])["spec"]["volumeName"], "x");
    }

    #[test]
    fn a_pod_keeps_only_a_node_that_its_user_chose() {
        let node = |fields| {
            let pod = json!({"metadata": {"managedFields": [{"fieldsV1": {"f:spec": fields}}]}, "spec": {"nodeName": "d1"}});
            saved("Pod", pod).for_new_cluster(&[])["spec"]["nodeName"].take()
        };
        assert_eq!([node(json!({"f:nodeName": {}})), node(json!({}))], [json!("d1"), Value::Null]);
    }

    #[test]
    fn a_headless_service_stays_headless() {
        let address =
            |ip| saved("Service", json!({"spec": {"clusterIP": ip}})).for_new_cluster(&[])["spec"].take();
        assert_eq!([address("None"), address("10.96.0.7")], [json!({"clusterIP": "None"}), json!({})]);
    }
}
