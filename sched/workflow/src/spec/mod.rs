//! The supported part of Argo's schema. Decoding refuses every other field by name.
//!
//! Kubernetes types stay JSON here, because tags may stand in any of their strings.

/// Declares structs whose fields are all public, optional and in camel case.
macro_rules! schema {
    ($($(#[$meta:meta])* struct $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$meta])*
        #[derive(Default, serde::Deserialize)]
        #[serde(default, rename_all = "camelCase", deny_unknown_fields)]
        #[allow(missing_docs, unreachable_pub, reason = "these are Argo's types, and some serve only this crate")]
        pub struct $name { $($(#[$attribute])* pub $field: $type,)* }
    )*};
}

mod bucket;
pub(crate) mod extras;
pub(crate) mod git;
mod graph;
pub(crate) mod logs;
mod metric;
mod program;
mod template;
mod workflow;

pub use bucket::*;
pub(crate) use gaggle_sched::strings::text;
pub use graph::Graph;
pub(crate) use graph::{depends_terms, topological_order};
pub use metric::*;
pub(crate) use program::overlay;
pub use program::{Program, Source, TemplateId};
pub use template::*;
pub use workflow::*;

use serde::de::{Deserialize, DeserializeOwned, Deserializer};
use serde_json::Value;

/// A field of a manifest, and what is wrong with it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
pub struct Invalid {
    /// The field's path in the manifest.
    pub field: String,
    /// What is wrong, for the user.
    pub message: String,
}

impl Invalid {
    pub(crate) fn new(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self { field: field.into(), message: message.into() }
    }
}

/// A string that a manifest may also write as a number or any other value.
#[derive(Clone, Default)]
pub struct Text(pub String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(crate::expr::print(&Value::deserialize(deserializer)?)))
    }
}

impl std::ops::Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

pub(crate) fn decode<T: DeserializeOwned>(field: &str, value: &Value) -> Result<T, Invalid> {
    serde_path_to_error::deserialize(&without_nulls(value)).map_err(|error| {
        let path = error.path().to_string();
        let message = match error.inner().to_string() {
            message if message.starts_with("unknown field") => {
                "this field is unknown or not supported by gaggle: correct or remove it".into()
            }
            message => message,
        };
        Invalid::new(format!("{field}.{path}").trim_end_matches('.'), message)
    })
}

/// Removes null fields, which YAML gives for a key without a value. Users' data keeps them.
pub(crate) fn without_nulls(value: &Value) -> Value {
    let field = |(key, value): (&String, &Value)| match key.as_str() {
        "withItems" | "value" => (key.clone(), value.clone()),
        _ => (key.clone(), without_nulls(value)),
    };
    match value {
        Value::Array(items) => items.iter().map(without_nulls).collect(),
        Value::Object(map) => map.iter().filter(|(_, value)| !value.is_null()).map(field).collect(),
        other => other.clone(),
    }
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
