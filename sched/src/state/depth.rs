//! How deep objects may be nested: to read, copy or drop one takes stack for each level, and a log that nobody reads back is lost.

use super::{Txn, Write};
use serde_json::Value;

/// How deep an object of a transaction may be nested. Clients' bodies are read to 128 levels, controllers add few of their own, and
/// what is kept on disk is read to 1024.
pub(crate) const MAX_DEPTH: usize = 256;

/// How many levels `value` has: 0 for one that holds no other.
pub fn levels(value: &Value) -> usize {
    let below = match value {
        Value::Object(fields) => fields.values().map(levels).max(),
        Value::Array(items) => items.iter().map(levels).max(),
        _ => None,
    };
    below.map_or(0, |below| below + 1)
}

impl Txn {
    /// Whether none of its objects is nested deeper than [`MAX_DEPTH`].
    pub(crate) fn is_shallow(&self) -> bool {
        self.writes.iter().all(|write| match write {
            Write::Put { value, .. } | Write::Status { status: value, .. } => levels(value) <= MAX_DEPTH,
            Write::Delete { .. } => true,
        })
    }
}
