//! FlowSchemas and PriorityLevelConfigurations.

use super::Cell::{Of, Text, TextOr};
use super::{AGE, Column, NAME, column, condition};
use crate::value::text;
use serde_json::Value;

pub(crate) const SCHEMA: &[Column] = &[
    NAME,
    column("PriorityLevel", Text("/spec/priorityLevelConfiguration/name")),
    column("MatchingPrecedence", Of(|schema| or_nothing(schema, "/spec/matchingPrecedence"))),
    column("DistinguisherMethod", TextOr("/spec/distinguisherMethod/type", "<none>")),
    AGE,
    column("MissingPL", Of(dangling)),
];

fn dangling(schema: &Value) -> Value {
    condition(schema, "Dangling").map_or("?", |found| text(found, "/status")).into()
}

pub(crate) const LEVEL: &[Column] = &[
    NAME,
    column("Type", Text("/spec/type")),
    column("NominalConcurrencyShares", Of(|it| or_nothing(it, "/spec/limited/nominalConcurrencyShares"))),
    column("Queues", Of(|level| queuing(level, "queues"))),
    column("HandSize", Of(|level| queuing(level, "handSize"))),
    column("QueueLengthLimit", Of(|level| queuing(level, "queueLengthLimit"))),
    AGE,
];

fn queuing(level: &Value, field: &str) -> Value {
    or_nothing(level, &format!("/spec/limited/limitResponse/queuing/{field}"))
}

/// The number there, in words where there is none.
fn or_nothing(object: &Value, pointer: &str) -> Value {
    object.pointer(pointer).filter(|number| number.is_number()).cloned().unwrap_or_else(|| "<none>".into())
}
