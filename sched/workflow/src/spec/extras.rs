//! Argo's fields that the typed structs lack: those of the pod, and those without an effect. They are removed before decoding.

use super::POD_FIELDS;
use serde_json::Value;

/// The field that holds it (empty in a spec or a template), and its name.
type Place = (&'static str, &'static str);

const NO_COLLECTOR: &str = "no pod collects artifacts";

/// Fields that change no result, and why they have no effect.
const IGNORED: [(Place, &str); 7] = [
    (("", "executor"), "pods have no executor container"),
    (("", "progress"), "progress counts whole steps"),
    (("artifactGC", "forceFinalizerRemoval"), NO_COLLECTOR),
    (("artifactGC", "podMetadata"), NO_COLLECTOR),
    (("artifactGC", "podSpecPatch"), NO_COLLECTOR),
    (("artifactGC", "serviceAccountName"), NO_COLLECTOR),
    (("s3", "createBucketIfNotPresent"), "the bucket must exist"),
];

/// Users' data, and templates that are decoded on their own.
const OPAQUE: [&str; 6] = ["withItems", "value", "default", "templates", "templateDefaults", "inline"];

/// A spec or a template, divided by what becomes of its fields.
pub(crate) struct Split {
    /// What the typed struct decodes.
    pub typed: Value,
    /// The path of each field that has no effect, and the reason.
    pub ignored: Vec<(String, &'static str)>,
}

pub(crate) fn split(json: &Value) -> Split {
    let mut typed = json.clone();
    let mut ignored = Vec::new();
    if let Some(fields) = typed.as_object_mut() {
        fields.retain(|name, _| !POD_FIELDS.contains(&name.as_str()));
    }
    remove(&mut typed, "", "", &mut ignored);
    Split { typed, ignored }
}

fn remove(json: &mut Value, holder: &str, path: &str, ignored: &mut Vec<(String, &'static str)>) {
    match json {
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                remove(item, holder, &format!("{path}[{index}]"), ignored);
            }
        }
        Value::Object(fields) => fields.retain(|name, value| {
            let place = (holder, name.as_str());
            if let Some((_, why)) = IGNORED.iter().find(|(known, _)| *known == place) {
                ignored.push((format!("{path}.{name}"), why));
                return false;
            }
            if !OPAQUE.contains(&name.as_str()) {
                remove(value, name, &format!("{path}.{name}"), ignored);
            }
            true
        }),
        _ => {}
    }
}
