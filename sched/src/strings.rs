//! Borrowing strings from JSON values and from longer strings.

use serde_json::Value;

/// The string in `value`, or an empty one if it holds anything else.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The longest prefix of `text` that has at most `max_bytes` and ends on a character boundary.
pub fn clip(text: &str, max_bytes: usize) -> &str {
    &text[..text.floor_char_boundary(max_bytes)]
}
