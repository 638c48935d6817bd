//! The kinds of the groups `apiextensions.k8s.io`, with whose objects people define kinds of their own, and
//! `apiregistration.k8s.io`, with whose objects they would have others serve them.

use super::{Entry, Keeping, Scope, Strategy, Subresource, any_update, decode_as};
use crate::schema::describe;
use crate::value::set;
use crate::{defaults, table, validate};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use serde_json::{Value, json};

pub const GROUP: &str = "apiextensions.k8s.io";
pub const KIND: &str = "CustomResourceDefinition";

/// Groups are served by the desktops alone.
const REGISTERED: Strategy =
    Strategy::CONDITIONAL.unheeded("APIServices are stored, but requests are not forwarded to them");

pub(super) static KINDS: &[Entry] = &[
    Entry {
        group: GROUP,
        version: "v1",
        kind: KIND,
        plural: "customresourcedefinitions",
        singular: "customresourcedefinition",
        short_names: &["crd", "crds"],
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        keeping: Keeping::Intent,
        strategy: Strategy::CONDITIONAL.counting("spec"),
        subresources: &[Subresource::Status],
        fields: &[],
        columns: table::extensions::DEFINITION,
        cells: table::extensions::definition,
        begin: |definition: &mut Value| set(definition, "status", nothing_accepted()),
        default: defaults::extensions::definition,
        validate: crate::definition::validate::definition,
        validate_update: crate::definition::validate::definition_update,
        name: validate::subdomain,
        schema: describe::<CustomResourceDefinition>,
        decode: decode_as::<CustomResourceDefinition>,
    },
    Entry {
        group: "apiregistration.k8s.io",
        version: "v1",
        kind: "APIService",
        plural: "apiservices",
        singular: "apiservice",
        short_names: &[],
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        keeping: Keeping::Intent,
        strategy: REGISTERED,
        subresources: &[Subresource::Status],
        fields: &[],
        columns: table::extensions::SERVICE,
        cells: table::extensions::service,
        begin: |service: &mut Value| set(service, "status", json!({})),
        default: defaults::extensions::service,
        validate: validate::extensions::service,
        validate_update: any_update,
        name: validate::path_segment,
        schema: describe::<APIService>,
        decode: decode_as::<APIService>,
    },
];

/// What the leader has not said yet.
fn nothing_accepted() -> Value {
    json!({"conditions": [], "acceptedNames": {"plural": "", "kind": ""}, "storedVersions": []})
}
