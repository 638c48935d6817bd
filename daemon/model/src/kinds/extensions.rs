//! The kinds of the groups `apiextensions.k8s.io`, with whose objects people define kinds of their own, and
//! `apiregistration.k8s.io`, with whose objects they would have others serve them.

use super::{Entry, Strategy, Subresource};
use crate::value::set;
use crate::{defaults, table, validate};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use serde_json::{Value, json};

pub(super) const GROUP: &str = "apiextensions.k8s.io";
pub(super) const KIND: &str = "CustomResourceDefinition";

/// Groups are served by the desktops alone.
const REGISTERED: Strategy =
    Strategy::CONDITIONAL.unheeded("APIServices are stored, but requests are not forwarded to them");

pub(super) static KINDS: &[Entry] = &[
    Entry {
        short_names: &["crd", "crds"],
        categories: &["api-extensions"],
        strategy: Strategy::CONDITIONAL.counting("spec"),
        subresources: &[Subresource::Status],
        begin: |definition: &mut Value| set(definition, "status", nothing_accepted()),
        default: defaults::extensions::definition,
        validate: crate::definition::validate::definition,
        validate_update: crate::definition::validate::definition_update,
        ..Entry::of::<CustomResourceDefinition>(table::CREATED_AT)
    },
    Entry {
        categories: &["api-extensions"],
        strategy: REGISTERED,
        subresources: &[Subresource::Status],
        begin: |service: &mut Value| set(service, "status", json!({})),
        default: defaults::extensions::service,
        validate: validate::extensions::service,
        name: validate::path_segment,
        ..Entry::of::<APIService>(table::extensions::SERVICE)
    },
];

/// What the leader has not said yet.
fn nothing_accepted() -> Value {
    json!({"conditions": [], "acceptedNames": {"plural": "", "kind": ""}, "storedVersions": []})
}
