//! Volumes, claims and classes: of storage, and of runtimes.

use super::Cell::{Len, Of, Text, TextOr};
use super::{AGE, Column, NAME, column, number, or_none, truth, wide};
use crate::value::{items, text};
use serde_json::Value;

const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

pub(crate) const VOLUME: &[Column] = &[
    NAME,
    column("Capacity", Text("/spec/capacity/storage")),
    column("Access Modes", Of(|volume| modes(volume, "/spec/accessModes").into())),
    column("Reclaim Policy", Text("/spec/persistentVolumeReclaimPolicy")),
    column("Status", Of(status)),
    column("Claim", Of(claim)),
    column("StorageClass", Text("/spec/storageClassName")),
    column("VolumeAttributesClass", TextOr("/spec/volumeAttributesClassName", "<unset>")),
    column("Reason", Text("/status/reason")),
    AGE,
    wide("VolumeMode", TextOr("/spec/volumeMode", "<unset>")),
];

fn claim(volume: &Value) -> Value {
    match text(volume, "/spec/claimRef/name") {
        "" => "".into(),
        name => format!("{}/{name}", text(volume, "/spec/claimRef/namespace")).into(),
    }
}

pub(crate) const CLAIM: &[Column] = &[
    NAME,
    column("Status", Of(status)),
    column("Volume", Text("/spec/volumeName")),
    column("Capacity", Of(|claim| if_bound(claim, text(claim, "/status/capacity/storage")))),
    column("Access Modes", Of(|claim| if_bound(claim, &modes(claim, "/status/accessModes")))),
    column("StorageClass", Text("/spec/storageClassName")),
    column("VolumeAttributesClass", TextOr("/spec/volumeAttributesClassName", "<unset>")),
    AGE,
    wide("VolumeMode", TextOr("/spec/volumeMode", "<unset>")),
];

/// What was asked for is not what there is: that is told once there is a volume.
fn if_bound(claim: &Value, cell: &str) -> Value {
    Value::from(if text(claim, "/spec/volumeName").is_empty() { "" } else { cell })
}

pub(crate) const CLASS: &[Column] = &[
    Column { cell: Of(class_name), ..NAME },
    column("Provisioner", Text("/provisioner")),
    column("ReclaimPolicy", Text("/reclaimPolicy")),
    column("VolumeBindingMode", Text("/volumeBindingMode")),
    truth("AllowVolumeExpansion", "/allowVolumeExpansion"),
    AGE,
];

fn class_name(class: &Value) -> Value {
    let mark = if class["metadata"]["annotations"][DEFAULT_CLASS] == "true" { " (default)" } else { "" };
    format!("{}{mark}", text(class, "/metadata/name")).into()
}

pub(crate) const DRIVER: &[Column] = &[
    NAME,
    truth("AttachRequired", "/spec/attachRequired"),
    truth("PodInfoOnMount", "/spec/podInfoOnMount"),
    truth("StorageCapacity", "/spec/storageCapacity"),
    column("TokenRequests", Of(audiences)),
    truth("RequiresRepublish", "/spec/requiresRepublish"),
    column("Modes", Of(lifecycle_modes)),
    AGE,
];

fn audiences(driver: &Value) -> Value {
    let requests = items(driver, "/spec/tokenRequests").iter();
    let audiences: Vec<&str> = requests.map(|request| text(request, "/audience")).collect();
    if audiences.is_empty() { "<unset>".into() } else { audiences.join(",").into() }
}

fn lifecycle_modes(driver: &Value) -> Value {
    let modes = items(driver, "/spec/volumeLifecycleModes").iter().filter_map(Value::as_str);
    or_none(&modes.collect::<Vec<_>>().join(","))
}

pub(crate) const NODE: &[Column] = &[NAME, number("Drivers", Len("/spec/drivers")), AGE];

pub(crate) const ATTACHMENT: &[Column] = &[
    NAME,
    column("Attacher", Text("/spec/attacher")),
    column("PV", Text("/spec/source/persistentVolumeName")),
    column("Node", Text("/spec/nodeName")),
    truth("Attached", "/status/attached"),
    AGE,
];

pub(crate) const CAPACITY: &[Column] = &[
    NAME,
    column("StorageClassName", Text("/storageClassName")),
    column("Capacity", TextOr("/capacity", "<unset>")),
];

pub(crate) const RUNTIME_CLASS: &[Column] = &[NAME, column("Handler", Text("/handler")), AGE];

fn status(object: &Value) -> Value {
    match crate::value::is_set(object, "/metadata/deletionTimestamp") {
        true => "Terminating".into(),
        false => text(object, "/status/phase").into(),
    }
}

/// `RWO,ROX`, in a fixed order.
fn modes(object: &Value, pointer: &str) -> String {
    let given = items(object, pointer);
    let short = [
        ("ReadWriteOnce", "RWO"),
        ("ReadOnlyMany", "ROX"),
        ("ReadWriteMany", "RWX"),
        ("ReadWriteOncePod", "RWOP"),
    ];
    let there = short.iter().filter(|(mode, _)| given.iter().any(|one| one == mode));
    there.map(|(_, short)| *short).collect::<Vec<_>>().join(",")
}
