//! Volumes, claims and classes: of storage, and of runtimes.

use super::{Problems, metadata, names, pod, quantity, volume};
use crate::value::{int, is_set, items, remove, text};
use gaggle_sched::storage::{
    COPIES_ANNOTATION, DURABILITY_ANNOTATION, Durability, OptionError, parse_copies,
};
use serde_json::Value;
use std::collections::BTreeSet;

const ACCESS: [&str; 4] = ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];
const MODES: [&str; 2] = ["Block", "Filesystem"];
/// Fields of a volume's spec that are not where it is kept.
const NO_SOURCE: [&str; 9] = [
    "accessModes",
    "capacity",
    "claimRef",
    "mountOptions",
    "nodeAffinity",
    "persistentVolumeReclaimPolicy",
    "storageClassName",
    "volumeAttributesClassName",
    "volumeMode",
];

pub(crate) fn volume(object: &Value, problems: &mut Problems) {
    access("spec.accessModes", object, problems);
    match object.pointer("/spec/capacity/storage") {
        None => problems.required("spec.capacity", ""),
        Some(amount) => {
            quantity::check(problems, "spec.capacity[storage]", amount);
        }
    }
    let spec = &object["spec"];
    volume::source("spec", spec, problems);
    if is_set(spec, "/csi") && text(spec, "/csi/volumeHandle").is_empty() {
        problems.required("spec.csi.volumeHandle", "");
    }
    match spec.get("nodeAffinity") {
        Some(nodes) => pod::node_selector("spec.nodeAffinity.required", &nodes["required"], problems),
        None if is_set(spec, "/local") => {
            problems.required("spec.nodeAffinity", "Local volume requires node affinity")
        }
        None => {}
    }
    problems.one_of("spec.volumeMode", text(spec, "/volumeMode"), &MODES);
    match sources(object).count() {
        0 => problems.required("spec", "must specify a volume type"),
        1 => {}
        _ => problems.forbidden("spec", "may not specify more than 1 volume type"),
    }
    let policy = text(object, "/spec/persistentVolumeReclaimPolicy");
    problems.one_of("spec.persistentVolumeReclaimPolicy", policy, &["Delete", "Recycle", "Retain"]);
    metadata::reference("spec.storageClassName", text(object, "/spec/storageClassName"), problems);
}

/// The fields of a volume that say where it is kept.
fn sources(volume: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let fields = volume["spec"].as_object().into_iter().flatten();
    fields.filter(|(field, value)| !value.is_null() && !NO_SOURCE.contains(&field.as_str()))
}

/// Data stay where they are.
pub(crate) fn volume_update(new: &Value, old: &Value, problems: &mut Problems) {
    // What a driver needs to make the volume larger may come later.
    const LATER: &str = "controllerExpandSecretRef";
    let mut kept = new.clone();
    if let Some(csi) = kept.pointer_mut("/spec/csi").filter(|_| old["spec"]["csi"][LATER].is_null()) {
        remove(csi, LATER);
    }
    if sources(&kept).ne(sources(old)) {
        let why = "spec.persistentvolumesource is immutable after creation";
        problems.forbidden("spec.persistentvolumesource", why);
    }
    for name in ["volumeMode", "nodeAffinity"] {
        if let Some(had) = old["spec"].get(name) {
            problems.same(&format!("spec.{name}"), new["spec"].get(name), Some(had));
        }
    }
}

pub(crate) fn claim(object: &Value, problems: &mut Problems) {
    access("spec.accessModes", object, problems);
    match object.pointer("/spec/resources/requests/storage") {
        None => problems.required("spec.resources[storage]", ""),
        Some(amount) => {
            let field = "spec.resources[storage]";
            if quantity::check(problems, field, amount) == Some(0) {
                problems.invalid(field, amount, "must be greater than zero");
            }
        }
    }
    problems.one_of("spec.volumeMode", text(object, "/spec/volumeMode"), &MODES);
    metadata::label_selector("spec.selector", &object["spec"]["selector"], problems);
    data_source(&object["spec"], problems);
    metadata::reference("spec.storageClassName", text(object, "/spec/storageClassName"), problems);
    let mut option = |name: &str, check: fn(&str) -> Option<OptionError>| {
        let value = &object["metadata"]["annotations"][name];
        if let Some(error) = value.as_str().and_then(check) {
            problems.invalid(&format!("metadata.annotations[{name}]"), value, &error.to_string());
        }
    };
    option(COPIES_ANNOTATION, |text| parse_copies(text).err());
    option(DURABILITY_ANNOTATION, |text| text.parse::<Durability>().err());
}

/// The template of a claim at `field`.
pub(super) fn claim_template(field: &str, template: &Value, problems: &mut Problems) {
    let mut found = Problems::default();
    claim(template, &mut found);
    metadata::labels("metadata.labels", template, "/metadata/labels", &mut found);
    metadata::annotations("metadata.annotations", template, "/metadata/annotations", &mut found);
    for cause in found.into_causes() {
        problems.add(cause.reason, &format!("{field}.{}", cause.field), cause.message);
    }
}

/// What a claim's volume is filled from; by the defaults it stands under the newer of its two names in any case.
fn data_source(spec: &Value, problems: &mut Problems) {
    let Some(source) = spec.get("dataSourceRef") else { return };
    let at = "spec.dataSourceRef";
    problems.present(at, source, "name");
    problems.mandatory(at, source, "kind", |kind| match text(source, "/apiGroup") {
        "" if kind != "PersistentVolumeClaim" => {
            Err("must be 'PersistentVolumeClaim' when referencing the default apiGroup".into())
        }
        _ => Ok(()),
    });
    if let Some(older) = spec.get("dataSource").filter(|older| *older != source) {
        problems.invalid("spec.dataSource", older, "must match dataSourceRef");
    }
}

/// Of a claim only its size may change; a volume and a class can be named where none was.
pub(crate) fn claim_update(new: &Value, old: &Value, problems: &mut Problems) {
    let fixed = |claim: &Value| {
        let mut spec = claim.get("spec").cloned().unwrap_or_default();
        let open = ["volumeName", "storageClassName"].into_iter().filter(|name| old["spec"][name].is_null());
        for field in open.chain(["resources", "volumeAttributesClassName"]) {
            remove(&mut spec, field);
        }
        spec
    };
    if fixed(new) != fixed(old) {
        let why = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound \
                   claims";
        problems.forbidden("spec", why);
    }
}

fn access(field: &str, object: &Value, problems: &mut Problems) {
    let modes = items(object, "/spec/accessModes");
    if modes.is_empty() {
        problems.required(field, "at least 1 access mode is required");
    }
    for mode in modes.iter().filter_map(Value::as_str) {
        problems.one_of(field, mode, &ACCESS);
    }
    if modes.iter().any(|mode| mode == "ReadWriteOncePod") && modes.iter().any(|mode| *mode != modes[0]) {
        problems.forbidden(field, "may not use ReadWriteOncePod with other access modes");
    }
}

pub(crate) fn class(object: &Value, problems: &mut Problems) {
    match text(object, "/provisioner") {
        "" => problems.required("provisioner", ""),
        name => problems.form("provisioner", &name.to_lowercase(), names::qualified_name),
    }
    for (i, term) in items(object, "/allowedTopologies").iter().enumerate() {
        for (j, wanted) in items(term, "/matchLabelExpressions").iter().enumerate() {
            let at = format!("allowedTopologies[{i}].matchLabelExpressions[{j}]");
            problems.mandatory(&at, wanted, "key", names::qualified_name);
            if items(wanted, "/values").is_empty() {
                problems.required(&format!("{at}.values"), "");
            }
        }
    }
    problems.one_of("reclaimPolicy", text(object, "/reclaimPolicy"), &["Delete", "Retain"]);
    let mode = text(object, "/volumeBindingMode");
    problems.one_of("volumeBindingMode", mode, &["Immediate", "WaitForFirstConsumer"]);
}

pub(crate) fn class_update(new: &Value, old: &Value, problems: &mut Problems) {
    for field in ["provisioner", "parameters", "reclaimPolicy", "volumeBindingMode"] {
        if new.get(field) != old.get(field) {
            problems.forbidden(field, &format!("updates to {field} are forbidden."));
        }
    }
}

pub(crate) fn runtime_class(object: &Value, problems: &mut Problems) {
    match text(object, "/handler") {
        "" => problems.required("handler", ""),
        handler => problems.form("handler", handler, names::label),
    }
    metadata::labels("scheduling.nodeSelector", object, "/scheduling/nodeSelector", problems);
}

pub(crate) fn runtime_class_update(new: &Value, old: &Value, problems: &mut Problems) {
    problems.same("handler", new.get("handler"), old.get("handler"));
}

pub(crate) fn driver(object: &Value, problems: &mut Problems) {
    let policies = ["File", "None", "ReadWriteOnceWithFSType"];
    problems.one_of("spec.fsGroupPolicy", text(object, "/spec/fsGroupPolicy"), &policies);
    for mode in items(object, "/spec/volumeLifecycleModes").iter().filter_map(Value::as_str) {
        problems.one_of("spec.volumeLifecycleModes", mode, &["Persistent", "Ephemeral"]);
    }
    let mut seen = BTreeSet::new();
    for (i, request) in items(object, "/spec/tokenRequests").iter().enumerate() {
        let at = format!("spec.tokenRequests[{i}]");
        if !seen.insert(text(request, "/audience")) {
            problems.duplicate(&format!("{at}.audience"), text(request, "/audience"));
        }
        if let Some(seconds) = int(request, "/expirationSeconds").filter(|seconds| *seconds < 600) {
            let why = "may not specify a duration less than 10 minutes";
            problems.invalid(&format!("{at}.expirationSeconds"), &seconds.into(), why);
        }
    }
}

pub(crate) fn driver_update(new: &Value, old: &Value, problems: &mut Problems) {
    problems.same_in_spec(new, old, &["attachRequired", "volumeLifecycleModes"]);
}

pub(crate) fn node(object: &Value, problems: &mut Problems) {
    let mut seen = BTreeSet::new();
    for (i, driver) in items(object, "/spec/drivers").iter().enumerate() {
        let at = format!("spec.drivers[{i}]");
        problems.mandatory(&at, driver, "name", names::driver);
        if !seen.insert(text(driver, "/name")) {
            problems.duplicate(&format!("{at}.name"), text(driver, "/name"));
        }
        problems.present(&at, driver, "nodeID");
        problems.not_negative(&format!("{at}.allocatable.count"), driver.pointer("/allocatable/count"));
    }
}

/// A driver may come and go, and is what it is while it is there.
pub(crate) fn node_update(new: &Value, old: &Value, problems: &mut Problems) {
    for driver in items(new, "/spec/drivers") {
        let before =
            items(old, "/spec/drivers").iter().find(|before| before.get("name") == driver.get("name"));
        if before.is_some_and(|before| before != driver) {
            problems.invalid("CSINodeDriver", driver, "field is immutable");
        }
    }
}

pub(crate) fn attachment(object: &Value, problems: &mut Problems) {
    problems.mandatory("spec", &object["spec"], "attacher", names::driver);
    let is_given = |field: &str| is_set(object, &format!("/spec/source/{field}"));
    let why = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
    match (is_given("inlineVolumeSpec"), is_given("persistentVolumeName")) {
        (false, false) => problems.required("spec.source", why),
        (true, true) => problems.forbidden("spec.source", why),
        _ => {}
    }
    problems.form("spec.nodeName", text(object, "/spec/nodeName"), names::subdomain);
}

pub(crate) fn attachment_update(new: &Value, old: &Value, problems: &mut Problems) {
    problems.same("spec", new.get("spec"), old.get("spec"));
}

pub(crate) fn capacity(object: &Value, problems: &mut Problems) {
    metadata::label_selector("nodeTopology", &object["nodeTopology"], problems);
    problems.form("storageClassName", text(object, "/storageClassName"), names::subdomain);
    for field in ["capacity", "maximumVolumeSize"] {
        if let Some(amount) = object.get(field).filter(|amount| !amount.is_null()) {
            quantity::check(problems, field, amount);
        }
    }
}

/// What a driver was asked does not change, only what it answered.
pub(crate) fn capacity_update(new: &Value, old: &Value, problems: &mut Problems) {
    for field in ["nodeTopology", "storageClassName"] {
        problems.same(field, new.get(field), old.get(field));
    }
}
