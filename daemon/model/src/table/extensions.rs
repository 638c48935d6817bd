//! CustomResourceDefinitions and APIServices.

use super::{Column, age, column, name, name_column};
use crate::value::{is_set, items, text};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

pub(crate) const DEFINITION: &[Column] = &[name_column(), column("Created At")];

pub(crate) fn definition(object: &Value, _: Timestamp) -> Vec<Value> {
    vec![name(object), text(object, "/metadata/creationTimestamp").into()]
}

pub(crate) const SERVICE: &[Column] = &[name_column(), column("Service"), column("Available"), column("Age")];

pub(crate) fn service(object: &Value, now: Timestamp) -> Vec<Value> {
    let named = match is_set(object, "/spec/service") {
        true => {
            format!("{}/{}", text(object, "/spec/service/namespace"), text(object, "/spec/service/name"))
        }
        false => "Local".into(),
    };
    let conditions = items(object, "/status/conditions");
    let available = conditions.iter().find(|condition| text(condition, "/type") == "Available");
    let available = match available.map(|condition| (text(condition, "/status"), text(condition, "/reason")))
    {
        None => "Unknown".to_owned(),
        Some(("True", _)) => "True".into(),
        Some((status, reason)) => format!("{status} ({reason})"),
    };
    vec![name(object), named.into(), available.into(), age(object, now)]
}
