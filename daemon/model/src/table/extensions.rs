//! CustomResourceDefinitions and APIServices.

use super::Cell::Of;
use super::{AGE, Column, NAME, column, condition};
use crate::value::{is_set, text};
use serde_json::Value;

pub(crate) const SERVICE: &[Column] =
    &[NAME, column("Service", Of(service)), column("Available", Of(available)), AGE];

fn service(object: &Value) -> Value {
    if !is_set(object, "/spec/service") {
        return "Local".into();
    }
    format!("{}/{}", text(object, "/spec/service/namespace"), text(object, "/spec/service/name")).into()
}

fn available(object: &Value) -> Value {
    match condition(object, "Available").map(|found| (text(found, "/status"), text(found, "/reason"))) {
        None => "Unknown".into(),
        Some(("True", _)) => "True".into(),
        Some((status, reason)) => format!("{status} ({reason})").into(),
    }
}
