//! The kinds of the group `autoscaling`. Autoscalers are kept in the newer of their forms.

use super::{Entry, Strategy, Subresource, Twin};
use crate::value::set;
use crate::{autoscaling_v1, defaults, table, validate};
use k8s_openapi::api::autoscaling::{v1, v2};
use serde_json::{Value, json};

pub(super) static KINDS: &[Entry] = &[Entry {
    short_names: &["hpa"],
    categories: &["all"],
    strategy: Strategy::USUAL.counting("spec"),
    subresources: &[Subresource::Status],
    begin: |scaler: &mut Value| set(scaler, "status", json!({"currentMetrics": null, "desiredReplicas": 0})),
    default: defaults::autoscaler,
    validate: validate::autoscaler::autoscaler,
    ..Entry::of::<v2::HorizontalPodAutoscaler>(table::workload::AUTOSCALER)
}];

pub(super) static TWINS: &[Twin] = &[Twin {
    entry: Entry {
        short_names: &["hpa"],
        categories: &["all"],
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status],
        begin: autoscaling_v1::begin,
        default: autoscaling_v1::default,
        validate: autoscaling_v1::validate,
        ..Entry::of::<v1::HorizontalPodAutoscaler>(table::workload::AUTOSCALER)
    },
    kept_in: "autoscaling",
    shown: autoscaling_v1::to_v1,
    stored: autoscaling_v1::to_v2,
    validate_new: |_, _| {},
}];
