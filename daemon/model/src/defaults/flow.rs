//! FlowSchemas and PriorityLevelConfigurations.

use crate::value::{as_map, child, default_to, text};
use serde_json::Value;

pub(crate) fn schema(schema: &mut Value) {
    number(child(schema, "spec"), "matchingPrecedence", 1000);
}

pub(crate) fn level(level: &mut Value) {
    let spec = child(level, "spec");
    match text(spec, "/type") {
        "Exempt" => {
            let exempt = child(spec, "exempt");
            default_to(exempt, "nominalConcurrencyShares", 0);
            default_to(exempt, "lendablePercent", 0);
        }
        "Limited" if spec.get("limited").is_some_and(Value::is_object) => {
            let limited = child(spec, "limited");
            default_to(limited, "nominalConcurrencyShares", 30);
            default_to(limited, "lendablePercent", 0);
            let queuing = limited.pointer_mut("/limitResponse/queuing").filter(|queuing| queuing.is_object());
            if let Some(queuing) = queuing {
                number(queuing, "queues", 64);
                number(queuing, "handSize", 8);
                number(queuing, "queueLengthLimit", 50);
            }
        }
        _ => {}
    }
}

/// Sets a number that cannot be zero unless it is there.
fn number(parent: &mut Value, field: &str, default: i64) {
    let slot = as_map(parent).entry(field).or_insert(Value::Null);
    if slot.is_null() || slot.as_i64() == Some(0) {
        *slot = default.into();
    }
}
