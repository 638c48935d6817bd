//! The kinds of the group `flowcontrol.apiserver.k8s.io`: whose requests would go first. They are kept for who asks for
//! them.

use super::{Entry, Keeping, Scope, Strategy, Subresource, any_update, decode_as};
use crate::schema::describe;
use crate::value::set;
use crate::{defaults, table, validate};
use k8s_openapi::api::flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration};
use serde_json::{Value, json};

const GROUP: &str = "flowcontrol.apiserver.k8s.io";

pub(super) static KINDS: &[Entry] = &[
    Entry {
        group: GROUP,
        version: "v1",
        kind: "FlowSchema",
        plural: "flowschemas",
        singular: "flowschema",
        short_names: &[],
        categories: &[],
        scope: Scope::Cluster,
        keeping: Keeping::Intent,
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status],
        fields: &[],
        columns: table::flow::SCHEMA,
        cells: table::flow::schema,
        begin: |schema: &mut Value| set(schema, "status", json!({})),
        default: defaults::flow::schema,
        validate: validate::flow::schema,
        validate_update: any_update,
        name: validate::subdomain,
        schema: describe::<FlowSchema>,
        decode: decode_as::<FlowSchema>,
    },
    Entry {
        group: GROUP,
        version: "v1",
        kind: "PriorityLevelConfiguration",
        plural: "prioritylevelconfigurations",
        singular: "prioritylevelconfiguration",
        short_names: &[],
        categories: &[],
        scope: Scope::Cluster,
        keeping: Keeping::Intent,
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status],
        fields: &[],
        columns: table::flow::LEVEL,
        cells: table::flow::level,
        begin: |level: &mut Value| set(level, "status", json!({})),
        default: defaults::flow::level,
        validate: validate::flow::level,
        validate_update: any_update,
        name: validate::subdomain,
        schema: describe::<PriorityLevelConfiguration>,
        decode: decode_as::<PriorityLevelConfiguration>,
    },
];
