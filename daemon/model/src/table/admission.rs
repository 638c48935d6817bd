//! Webhooks and admission policies.

use super::{Column, age, column, name, name_column, number, selector};
use crate::value::{is_set, items, text};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

pub(crate) const WEBHOOKS: &[Column] = &[name_column(), number("Webhooks"), column("Age")];

pub(crate) fn webhooks(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![name(object), items(object, "/webhooks").len().into(), age(object, now)]
}

pub(crate) const POLICY: &[Column] =
    &[name_column(), number("Validations"), column("ParamKind"), column("Age")];

pub(crate) fn policy(object: &Value, now: Timestamp) -> Vec<Value> {
    let kind = match is_set(object, "/spec/paramKind") {
        true => {
            format!("{}/{}", text(object, "/spec/paramKind/apiVersion"), text(object, "/spec/paramKind/kind"))
        }
        false => "<unset>".into(),
    };
    vec![name(object), items(object, "/spec/validations").len().into(), kind.into(), age(object, now)]
}

pub(crate) const BINDING: &[Column] =
    &[name_column(), column("PolicyName"), column("ParamRef"), column("Age")];

pub(crate) fn binding(object: &Value, now: Timestamp) -> Vec<Value> {
    let of = |field: &str| text(object, &format!("/spec/paramRef/{field}"));
    let parameters = match (of("namespace"), of("name")) {
        (_, "") if is_set(object, "/spec/paramRef/selector") => selector(object, "/spec/paramRef/selector"),
        (_, "") => "<unset>".into(),
        // Whether what is named is in a namespace is not known here.
        ("", name) => format!("*/{name}"),
        (namespace, name) => format!("{namespace}/{name}"),
    };
    vec![name(object), text(object, "/spec/policyName").into(), parameters.into(), age(object, now)]
}
