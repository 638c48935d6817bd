//! The parts of retry strategies that are read from the JSON; see [`super::extras`].

use super::{Invalid, Object, Template, Text, decode};
use serde_json::Value;

schema! {
    struct RetryAffinity {
        node_anti_affinity: Option<Object>,
    }

    struct SetRetries {
        retries: Option<Text>,
        duration: Option<Text>,
    }
}

/// Whether the `retryStrategy` of a spec or a template asks for another node after a failure.
pub fn avoids_failed_nodes(owner: &str, json: &Value) -> Result<bool, Invalid> {
    let field = format!("{owner}.retryStrategy.affinity");
    let affinity: Option<RetryAffinity> = decode(&field, &json["retryStrategy"]["affinity"])?;
    Ok(affinity.is_some_and(|affinity| affinity.node_anti_affinity.is_some()))
}

/// A container set's own `retryStrategy`.
pub fn set_retries(template: &Template) -> Result<SetRetries, Invalid> {
    let field = format!("{}.containerSet.retryStrategy", template.field);
    decode::<Option<_>>(&field, &template.json["containerSet"]["retryStrategy"])
        .map(Option::unwrap_or_default)
}
