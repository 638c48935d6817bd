//! Lenient access to fields of JSON objects.

use serde_json::Value;

pub use gaggle_sched::strings::text;

/// The array, or an empty one for any other value.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
