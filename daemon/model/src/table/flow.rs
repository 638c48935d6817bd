//! FlowSchemas and PriorityLevelConfigurations.

use super::{Column, age, column, name, name_column, or_none};
use crate::value::{items, text};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

pub(crate) const SCHEMA: &[Column] = &[
    name_column(),
    column("PriorityLevel"),
    column("MatchingPrecedence"),
    column("DistinguisherMethod"),
    column("Age"),
    column("MissingPL"),
];

pub(crate) fn schema(object: &Value, now: Timestamp) -> Vec<Value> {
    let conditions = items(object, "/status/conditions");
    let dangling = conditions.iter().find(|condition| text(condition, "/type") == "Dangling");
    vec![
        name(object),
        text(object, "/spec/priorityLevelConfiguration/name").into(),
        or_nothing(object, "/spec/matchingPrecedence"),
        or_none(text(object, "/spec/distinguisherMethod/type")),
        age(object, now),
        dangling.map_or("?", |condition| text(condition, "/status")).into(),
    ]
}

pub(crate) const LEVEL: &[Column] = &[
    name_column(),
    column("Type"),
    column("NominalConcurrencyShares"),
    column("Queues"),
    column("HandSize"),
    column("QueueLengthLimit"),
    column("Age"),
];

pub(crate) fn level(object: &Value, now: Timestamp) -> Vec<Value> {
    let queuing = |field: &str| or_nothing(object, &format!("/spec/limited/limitResponse/queuing/{field}"));
    vec![
        name(object),
        text(object, "/spec/type").into(),
        or_nothing(object, "/spec/limited/nominalConcurrencyShares"),
        queuing("queues"),
        queuing("handSize"),
        queuing("queueLengthLimit"),
        age(object, now),
    ]
}

/// The number there, in words where there is none.
fn or_nothing(object: &Value, pointer: &str) -> Value {
    object.pointer(pointer).filter(|number| number.is_number()).cloned().unwrap_or_else(|| "<none>".into())
}
