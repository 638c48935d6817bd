//! Volumes, claims and classes: of storage, and of runtimes.

use super::{Column, age, column, name, name_column, number, or_none, truth, wide};
use crate::value::{flag, items, text};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

pub(crate) const VOLUME: &[Column] = &[
    name_column(),
    column("Capacity"),
    column("Access Modes"),
    column("Reclaim Policy"),
    column("Status"),
    column("Claim"),
    column("StorageClass"),
    column("VolumeAttributesClass"),
    column("Reason"),
    column("Age"),
    wide("VolumeMode"),
];

pub(crate) fn volume(object: &Value, now: Timestamp) -> Vec<Value> {
    let claim = match text(object, "/spec/claimRef/name") {
        "" => String::new(),
        name => format!("{}/{name}", text(object, "/spec/claimRef/namespace")),
    };
    vec![
        name(object),
        text(object, "/spec/capacity/storage").into(),
        modes(object, "/spec/accessModes").into(),
        text(object, "/spec/persistentVolumeReclaimPolicy").into(),
        status(object),
        claim.into(),
        text(object, "/spec/storageClassName").into(),
        or_unset(text(object, "/spec/volumeAttributesClassName")),
        text(object, "/status/reason").into(),
        age(object, now),
        or_unset(text(object, "/spec/volumeMode")),
    ]
}

pub(crate) const CLAIM: &[Column] = &[
    name_column(),
    column("Status"),
    column("Volume"),
    column("Capacity"),
    column("Access Modes"),
    column("StorageClass"),
    column("VolumeAttributesClass"),
    column("Age"),
    wide("VolumeMode"),
];

pub(crate) fn claim(object: &Value, now: Timestamp) -> Vec<Value> {
    // What was asked for is not what there is: that is told once there is a volume.
    let bound = !text(object, "/spec/volumeName").is_empty();
    let (capacity, access) = match bound {
        true => (text(object, "/status/capacity/storage"), modes(object, "/status/accessModes")),
        false => ("", String::new()),
    };
    vec![
        name(object),
        status(object),
        text(object, "/spec/volumeName").into(),
        capacity.into(),
        access.into(),
        text(object, "/spec/storageClassName").into(),
        or_unset(text(object, "/spec/volumeAttributesClassName")),
        age(object, now),
        or_unset(text(object, "/spec/volumeMode")),
    ]
}

pub(crate) const CLASS: &[Column] = &[
    name_column(),
    column("Provisioner"),
    column("ReclaimPolicy"),
    column("VolumeBindingMode"),
    truth("AllowVolumeExpansion"),
    column("Age"),
];

pub(crate) fn class(object: &Value, now: Timestamp) -> Vec<Value> {
    let annotations = object.pointer("/metadata/annotations");
    let is_default = annotations.and_then(|all| all.get(DEFAULT_CLASS)).is_some_and(|value| value == "true");
    let named = match is_default {
        true => format!("{} (default)", text(object, "/metadata/name")).into(),
        false => name(object),
    };
    vec![
        named,
        text(object, "/provisioner").into(),
        text(object, "/reclaimPolicy").into(),
        text(object, "/volumeBindingMode").into(),
        flag(object, "/allowVolumeExpansion").into(),
        age(object, now),
    ]
}

pub(crate) const DRIVER: &[Column] = &[
    name_column(),
    truth("AttachRequired"),
    truth("PodInfoOnMount"),
    truth("StorageCapacity"),
    column("TokenRequests"),
    truth("RequiresRepublish"),
    column("Modes"),
    column("Age"),
];

pub(crate) fn driver(object: &Value, now: Timestamp) -> Vec<Value> {
    let audiences = items(object, "/spec/tokenRequests").iter().map(|request| text(request, "/audience"));
    let modes = items(object, "/spec/volumeLifecycleModes").iter().filter_map(Value::as_str);
    let audiences = match audiences.len() {
        0 => "<unset>".to_owned(),
        _ => audiences.collect::<Vec<_>>().join(","),
    };
    vec![
        name(object),
        flag(object, "/spec/attachRequired").into(),
        flag(object, "/spec/podInfoOnMount").into(),
        flag(object, "/spec/storageCapacity").into(),
        audiences.into(),
        flag(object, "/spec/requiresRepublish").into(),
        or_none(&modes.collect::<Vec<_>>().join(",")),
        age(object, now),
    ]
}

pub(crate) const NODE: &[Column] = &[name_column(), number("Drivers"), column("Age")];

pub(crate) fn node(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![name(object), items(object, "/spec/drivers").len().into(), age(object, now)]
}

pub(crate) const ATTACHMENT: &[Column] =
    &[name_column(), column("Attacher"), column("PV"), column("Node"), truth("Attached"), column("Age")];

pub(crate) fn attachment(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![
        name(object),
        text(object, "/spec/attacher").into(),
        text(object, "/spec/source/persistentVolumeName").into(),
        text(object, "/spec/nodeName").into(),
        flag(object, "/status/attached").into(),
        age(object, now),
    ]
}

pub(crate) const CAPACITY: &[Column] = &[name_column(), column("StorageClassName"), column("Capacity")];

pub(crate) fn capacity(object: &Value, _: Timestamp) -> Vec<Value> {
    vec![name(object), text(object, "/storageClassName").into(), or_unset(text(object, "/capacity"))]
}

pub(crate) const RUNTIME_CLASS: &[Column] = &[name_column(), column("Handler"), column("Age")];

pub(crate) fn runtime_class(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![name(object), text(object, "/handler").into(), age(object, now)]
}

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

fn or_unset(text: &str) -> Value {
    if text.is_empty() { "<unset>".into() } else { text.into() }
}
