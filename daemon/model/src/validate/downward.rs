//! References of the downward API: to fields of the pod, and to what its containers request and may use
//! (<https://kubernetes.io/docs/concepts/workloads/pods/downward-api/>).

use super::{Problems, names, quantity};
use crate::value::text;
use serde_json::Value;

/// What a variable can be told of its pod.
pub(super) const OF_VARIABLES: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
/// What a file can be told of it.
pub(super) const OF_FILES: [&str; 5] =
    ["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];
/// Fields that have a meaning and can be told of in neither way.
const OTHERS: [&str; 3] = ["spec.restartPolicy", "spec.schedulerName", "status.phase"];
const RESOURCES: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
const SIZES: [&str; 13] = ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

pub(super) fn field(at: &str, reference: &Value, allowed: &[&str], problems: &mut Problems) {
    let (path, at_path) = (text(reference, "/fieldPath"), format!("{at}.fieldPath"));
    let subscripted = path.strip_suffix("']").and_then(|path| path.split_once("['"));
    let unknown = |why: &str| format!("error converting fieldPath: field label {why}: {path}");
    match subscripted {
        _ if path.is_empty() => problems.required(&at_path, ""),
        Some(("metadata.annotations", key)) => problems.form(at, &key.to_lowercase(), names::qualified_name),
        Some(("metadata.labels", key)) => problems.form(at, key, names::qualified_name),
        Some(_) => problems.invalid(&at_path, &path.into(), &unknown("does not support subscript")),
        None if allowed.contains(&path) => {}
        None if OF_VARIABLES.contains(&path) || OF_FILES.contains(&path) || OTHERS.contains(&path) => {
            problems.unsupported(&at_path, path, allowed);
        }
        None => problems.invalid(&at_path, &path.into(), &unknown("not supported")),
    }
}

pub(super) fn resource(at: &str, reference: &Value, problems: &mut Problems) {
    let name = text(reference, "/resource");
    let huge_pages = name.starts_with("limits.hugepages-") || name.starts_with("requests.hugepages-");
    if name.is_empty() {
        problems.required(&format!("{at}.resource"), "");
    } else if !huge_pages {
        problems.one_of(&format!("{at}.resource"), name, &RESOURCES);
    }
    let Some(divisor) = quantity::milli(text(reference, "/divisor")).filter(|divisor| *divisor != 0) else {
        return;
    };
    let (allowed, of): (&[&str], _) = match name.split_once('.') {
        Some((_, "cpu")) => (&["1m", "1"], "cpu"),
        Some((_, "memory")) => (&SIZES, "memory"),
        Some((_, "ephemeral-storage")) => (&SIZES, "local ephemeral storage"),
        _ => (&SIZES, "hugepages"),
    };
    if !allowed.iter().any(|one| quantity::milli(one) == Some(divisor)) {
        let list = if of == "cpu" { "1m and 1".to_owned() } else { allowed.join(", ") };
        let why = format!("only divisor's values {list} are supported with the {of} resource");
        problems.invalid(&format!("{at}.divisor"), &name.into(), &why);
    }
}
