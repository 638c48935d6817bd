//! The kinds of the group `flowcontrol.apiserver.k8s.io`: whose requests would go first. They are kept for who asks for
//! them.

use super::{Entry, Strategy, Subresource};
use crate::value::set;
use crate::{defaults, table, validate};
use k8s_openapi::api::flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration};
use serde_json::{Value, json};

pub(super) static KINDS: &[Entry] = &[
    Entry {
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status],
        begin: |schema: &mut Value| set(schema, "status", json!({})),
        default: defaults::flow::schema,
        validate: validate::flow::schema,
        ..Entry::of::<FlowSchema>(table::flow::SCHEMA)
    },
    Entry {
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status],
        begin: |level: &mut Value| set(level, "status", json!({})),
        default: defaults::flow::level,
        validate: validate::flow::level,
        ..Entry::of::<PriorityLevelConfiguration>(table::flow::LEVEL)
    },
];
