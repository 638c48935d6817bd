//! The kinds of the group `admissionregistration.k8s.io`: who else would have a say in what is written. Charts bring them;
//! here nobody is asked, which whoever writes one is told.

use super::{Entry, Keeping, Scope, Strategy, Subresource, any_update, decode_as, nothing};
use crate::schema::describe;
use crate::value::set;
use crate::{defaults, table, validate};
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
    ValidatingWebhookConfiguration,
};
use serde_json::{Value, json};

const GROUP: &str = "admissionregistration.k8s.io";
const WEBHOOKS: Strategy = Strategy::CONDITIONAL
    .counting("webhooks")
    .unheeded("webhooks are stored but not called: objects are accepted as they are sent");
const POLICIES: Strategy = Strategy::CONDITIONAL
    .counting("spec")
    .unheeded("admission policies are stored but not evaluated: objects that break them are accepted");

pub(super) static KINDS: &[Entry] = &[
    Entry {
        group: GROUP,
        version: "v1",
        kind: "MutatingWebhookConfiguration",
        plural: "mutatingwebhookconfigurations",
        singular: "mutatingwebhookconfiguration",
        short_names: &[],
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        keeping: Keeping::Intent,
        strategy: WEBHOOKS,
        subresources: &[],
        fields: &[],
        columns: table::admission::WEBHOOKS,
        cells: table::admission::webhooks,
        begin: nothing,
        default: defaults::admission::mutating_webhooks,
        validate: validate::admission::webhooks,
        validate_update: any_update,
        name: validate::subdomain,
        schema: describe::<MutatingWebhookConfiguration>,
        decode: decode_as::<MutatingWebhookConfiguration>,
    },
    Entry {
        group: GROUP,
        version: "v1",
        kind: "ValidatingWebhookConfiguration",
        plural: "validatingwebhookconfigurations",
        singular: "validatingwebhookconfiguration",
        short_names: &[],
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        keeping: Keeping::Intent,
        strategy: WEBHOOKS,
        subresources: &[],
        fields: &[],
        columns: table::admission::WEBHOOKS,
        cells: table::admission::webhooks,
        begin: nothing,
        default: defaults::admission::webhooks,
        validate: validate::admission::webhooks,
        validate_update: any_update,
        name: validate::subdomain,
        schema: describe::<ValidatingWebhookConfiguration>,
        decode: decode_as::<ValidatingWebhookConfiguration>,
    },
    Entry {
        group: GROUP,
        version: "v1",
        kind: "ValidatingAdmissionPolicy",
        plural: "validatingadmissionpolicies",
        singular: "validatingadmissionpolicy",
        short_names: &[],
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        keeping: Keeping::Intent,
        strategy: POLICIES,
        subresources: &[Subresource::Status],
        fields: &[],
        columns: table::admission::POLICY,
        cells: table::admission::policy,
        begin: |policy: &mut Value| set(policy, "status", json!({})),
        default: defaults::admission::policy,
        validate: validate::admission::policy,
        validate_update: any_update,
        name: validate::subdomain,
        schema: describe::<ValidatingAdmissionPolicy>,
        decode: decode_as::<ValidatingAdmissionPolicy>,
    },
    Entry {
        group: GROUP,
        version: "v1",
        kind: "ValidatingAdmissionPolicyBinding",
        plural: "validatingadmissionpolicybindings",
        singular: "validatingadmissionpolicybinding",
        short_names: &[],
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        keeping: Keeping::Intent,
        strategy: POLICIES,
        subresources: &[],
        fields: &[],
        columns: table::admission::BINDING,
        cells: table::admission::binding,
        begin: nothing,
        default: defaults::admission::binding,
        validate: validate::admission::binding,
        validate_update: any_update,
        name: validate::subdomain,
        schema: describe::<ValidatingAdmissionPolicyBinding>,
        decode: decode_as::<ValidatingAdmissionPolicyBinding>,
    },
];
