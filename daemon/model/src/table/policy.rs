//! LimitRanges, ResourceQuotas, PodDisruptionBudgets and PriorityClasses.

use super::Cell::{Int, Of, Text};
use super::{AGE, Column, NAME, column, number, truth};
use crate::value::pairs;
use serde_json::Value;

pub(crate) const RESOURCE_QUOTA: &[Column] = &[
    NAME,
    column("Request", Of(|quota| usage(quota, |resource| !resource.starts_with("limits.")))),
    column("Limit", Of(|quota| usage(quota, |resource| resource.starts_with("limits.")))),
    AGE,
];

fn usage(quota: &Value, is_shown: fn(&str) -> bool) -> Value {
    let mut lines = Vec::new();
    for (resource, hard) in pairs(quota, "/status/hard").filter(|(resource, _)| is_shown(resource)) {
        let used = quota["status"]["used"][resource].as_str().unwrap_or("0");
        lines.push(format!("{resource}: {used}/{hard}"));
    }
    lines.sort();
    lines.join(", ").into()
}

pub(crate) const DISRUPTION_BUDGET: &[Column] = &[
    NAME,
    column("Min Available", Of(|budget| bound(budget, "minAvailable"))),
    column("Max Unavailable", Of(|budget| bound(budget, "maxUnavailable"))),
    number("Allowed Disruptions", Int("/status/disruptionsAllowed")),
    AGE,
];

fn bound(budget: &Value, field: &str) -> Value {
    match &budget["spec"][field] {
        Value::String(percent) => percent.as_str().into(),
        Value::Number(count) => count.to_string().into(),
        _ => "N/A".into(),
    }
}

pub(crate) const PRIORITY_CLASS: &[Column] = &[
    NAME,
    number("Value", Int("/value")),
    truth("Global-Default", "/globalDefault"),
    AGE,
    column("PreemptionPolicy", Text("/preemptionPolicy")),
];
