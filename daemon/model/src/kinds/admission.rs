//! The kinds of the group `admissionregistration.k8s.io`: who else would have a say in what is written. Charts bring them;
//! here nobody is asked, which whoever writes one is told.

use super::{Entry, Strategy, Subresource};
use crate::value::set;
use crate::{defaults, table, validate};
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
    ValidatingWebhookConfiguration,
};
use serde_json::{Value, json};

const WEBHOOKS: Strategy = Strategy::CONDITIONAL
    .counting("webhooks")
    .unheeded("webhooks are stored but not called: objects are accepted as they are sent");
const POLICIES: Strategy = Strategy::CONDITIONAL
    .counting("spec")
    .unheeded("admission policies are stored but not evaluated: objects that break them are accepted");

pub(super) static KINDS: &[Entry] = &[
    Entry {
        categories: &["api-extensions"],
        strategy: WEBHOOKS,
        default: defaults::admission::mutating_webhooks,
        validate: validate::admission::webhooks,
        ..Entry::of::<MutatingWebhookConfiguration>(table::admission::WEBHOOKS)
    },
    Entry {
        categories: &["api-extensions"],
        strategy: WEBHOOKS,
        default: defaults::admission::webhooks,
        validate: validate::admission::webhooks,
        ..Entry::of::<ValidatingWebhookConfiguration>(table::admission::WEBHOOKS)
    },
    Entry {
        categories: &["api-extensions"],
        strategy: POLICIES,
        subresources: &[Subresource::Status],
        begin: |policy: &mut Value| set(policy, "status", json!({})),
        default: defaults::admission::policy,
        validate: validate::admission::policy,
        ..Entry::of::<ValidatingAdmissionPolicy>(table::admission::POLICY)
    },
    Entry {
        categories: &["api-extensions"],
        strategy: POLICIES,
        default: defaults::admission::binding,
        validate: validate::admission::binding,
        ..Entry::of::<ValidatingAdmissionPolicyBinding>(table::admission::BINDING)
    },
];
