//! The kinds of the groups `policy` and `scheduling.k8s.io`.

use super::{Entry, Strategy, Subresource};
use crate::value::set;
use crate::{defaults, table, validate};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use serde_json::Value;

pub(super) static KINDS: &[Entry] = &[
    Entry {
        short_names: &["pdb"],
        strategy: Strategy::CONDITIONAL.counting("spec"),
        subresources: &[Subresource::Status],
        begin: |budget: &mut Value| set(budget, "status", validate::policy::nothing_counted()),
        validate: validate::policy::disruption_budget,
        ..Entry::of::<PodDisruptionBudget>(table::policy::DISRUPTION_BUDGET)
    },
    Entry {
        short_names: &["pc"],
        default: defaults::policy::priority_class,
        validate: validate::policy::priority_class,
        validate_update: validate::policy::priority_class_update,
        ..Entry::of::<PriorityClass>(table::policy::PRIORITY_CLASS)
    },
];
