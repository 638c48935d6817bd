//! Where a container has the pod's volumes.

use super::super::Problems;
use super::super::volume::{Volumes, relative_path};
use crate::value::{flag, is_set, items, text};
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) fn check(field: &str, container: &Value, volumes: &Volumes<'_>, problems: &mut Problems) {
    let mut seen = BTreeSet::new();
    for (i, mount) in items(container, "/volumeMounts").iter().enumerate() {
        let field = format!("{field}.volumeMounts[{i}]");
        known(&field, mount, volumes, problems);
        match text(mount, "/mountPath") {
            "" => problems.required(&format!("{field}.mountPath"), ""),
            path if !seen.insert(path) => {
                problems.invalid(&format!("{field}.mountPath"), &path.into(), "must be unique");
            }
            _ => {}
        }
        let (inside, expanded) = (text(mount, "/subPath"), text(mount, "/subPathExpr"));
        relative_path(&format!("{field}.subPath"), inside, problems);
        relative_path(&format!("{field}.subPathExpr"), expanded, problems);
        if !inside.is_empty() && !expanded.is_empty() {
            let why = "subPathExpr and subPath are mutually exclusive";
            problems.invalid(&format!("{field}.subPathExpr"), &expanded.into(), why);
        }
        propagation(&field, mount, flag(container, "/securityContext/privileged"), problems);
    }
    for (i, device) in items(container, "/volumeDevices").iter().enumerate() {
        let field = format!("{field}.volumeDevices[{i}]");
        known(&field, device, volumes, problems);
        problems.present(&field, device, "devicePath");
    }
}

fn known(field: &str, mount: &Value, volumes: &Volumes<'_>, problems: &mut Problems) {
    match text(mount, "/name") {
        "" => problems.required(&format!("{field}.name"), ""),
        name if !volumes.contains(name) => problems.unknown(&format!("{field}.name"), name),
        _ => {}
    }
}

fn propagation(field: &str, mount: &Value, is_privileged: bool, problems: &mut Problems) {
    if is_set(mount, "/mountPropagation") {
        let (at, mode) = (format!("{field}.mountPropagation"), text(mount, "/mountPropagation"));
        problems.one_of(&at, mode, &["Bidirectional", "HostToContainer", "None"]);
        if mode == "Bidirectional" && !is_privileged {
            let why = "Bidirectional mount propagation is available only to privileged containers";
            problems.forbidden(&at, why);
        }
    }
    if is_set(mount, "/recursiveReadOnly") {
        let (at, mode) = (format!("{field}.recursiveReadOnly"), text(mount, "/recursiveReadOnly"));
        problems.one_of(&at, mode, &["Disabled", "Enabled", "IfPossible"]);
        if mode != "Disabled" && !flag(mount, "/readOnly") {
            problems.forbidden(&at, "may only be specified when readOnly is true");
        }
    }
}
