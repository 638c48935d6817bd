//! Webhooks and admission policies.

use super::Cell::{Len, Of, Text};
use super::{AGE, Column, NAME, column, number, selector};
use crate::value::{is_set, text};
use serde_json::Value;

pub(crate) const WEBHOOKS: &[Column] = &[NAME, number("Webhooks", Len("/webhooks")), AGE];

pub(crate) const POLICY: &[Column] =
    &[NAME, number("Validations", Len("/spec/validations")), column("ParamKind", Of(param_kind)), AGE];

fn param_kind(policy: &Value) -> Value {
    if !is_set(policy, "/spec/paramKind") {
        return "<unset>".into();
    }
    format!("{}/{}", text(policy, "/spec/paramKind/apiVersion"), text(policy, "/spec/paramKind/kind")).into()
}

pub(crate) const BINDING: &[Column] =
    &[NAME, column("PolicyName", Text("/spec/policyName")), column("ParamRef", Of(param_ref)), AGE];

fn param_ref(object: &Value) -> Value {
    let of = |field: &str| text(object, &format!("/spec/paramRef/{field}"));
    let parameters = match (of("namespace"), of("name")) {
        (_, "") if is_set(object, "/spec/paramRef/selector") => selector(object, "/spec/paramRef/selector"),
        (_, "") => "<unset>".into(),
        // Whether what is named is in a namespace is not known here.
        ("", name) => format!("*/{name}"),
        (namespace, name) => format!("{namespace}/{name}"),
    };
    parameters.into()
}
