//! Roles and their bindings.

use super::Cell::Of;
use super::{AGE, Column, NAME, column, wide};
use crate::value::{items, text};
use serde_json::Value;

pub(crate) const BINDING: &[Column] = &[
    NAME,
    column("Role", Of(role)),
    AGE,
    wide("Users", Of(|binding| subjects(binding, "User"))),
    wide("Groups", Of(|binding| subjects(binding, "Group"))),
    wide("ServiceAccounts", Of(|binding| subjects(binding, "ServiceAccount"))),
];

fn role(binding: &Value) -> Value {
    format!("{}/{}", text(binding, "/roleRef/kind"), text(binding, "/roleRef/name")).into()
}

fn subjects(binding: &Value, kind: &str) -> Value {
    let of_kind = items(binding, "/subjects").iter().filter(|subject| text(subject, "/kind") == kind);
    let names = of_kind.map(|subject| match text(subject, "/namespace") {
        "" => text(subject, "/name").to_owned(),
        namespace => format!("{namespace}/{}", text(subject, "/name")),
    });
    names.collect::<Vec<_>>().join(", ").into()
}
