//! Volumes, claims and their classes.

use crate::value::{as_map, child, default_to, items, pairs, remove, set};
use serde_json::{Value, json};

pub(crate) fn volume(volume: &mut Value) {
    let spec = child(volume, "spec");
    default_to(spec, "persistentVolumeReclaimPolicy", "Retain");
    default_to(spec, "volumeMode", "Filesystem");
    if let Some(path) = spec.get_mut("hostPath").filter(|path| path.is_object()) {
        as_map(path).entry("type").or_insert_with(|| json!(""));
    }
}

pub(crate) fn claim(claim: &mut Value) {
    let spec = child(claim, "spec");
    default_to(spec, "volumeMode", "Filesystem");
    // As charts write it where nothing was chosen.
    if pairs(spec, "/dataSource").all(|(_, value)| value.is_empty()) {
        remove(spec, "dataSource");
    }
    // The older and the newer name of one thing; only the newer can lead into another namespace.
    for (from, to) in [("dataSource", "dataSourceRef"), ("dataSourceRef", "dataSource")] {
        if let Some(source) = spec.get(from).filter(|source| source.get("namespace").is_none()).cloned() {
            default_to(spec, to, source);
        }
    }
}

pub(crate) fn class(class: &mut Value) {
    default_to(class, "reclaimPolicy", "Delete");
    default_to(class, "volumeBindingMode", "Immediate");
}

pub(crate) fn driver(driver: &mut Value) {
    let spec = child(driver, "spec");
    default_to(spec, "attachRequired", true);
    default_to(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
    for field in ["podInfoOnMount", "requiresRepublish", "seLinuxMount", "storageCapacity"] {
        default_to(spec, field, false);
    }
    if items(spec, "/volumeLifecycleModes").is_empty() {
        set(spec, "volumeLifecycleModes", json!(["Persistent"]));
    }
}
