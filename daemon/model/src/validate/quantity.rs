//! Resource quantities: `500m`, `1Gi`, `2e3`.

use gaggle_sched::scheduler::quantity;
use serde_json::Value;

/// Kubernetes' error message for a malformed quantity.
pub const FORM: &str =
    "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'";

/// The amount in thousandths of its unit; `None` for what is not a quantity.
pub(super) fn milli(text: &str) -> Option<i128> {
    quantity::millis(text).ok()
}

/// Checks a quantity that must not be negative, and returns its amount.
pub(super) fn check(problems: &mut super::Problems, field: &str, value: &Value) -> Option<i128> {
    match milli(value.as_str().unwrap_or_default()) {
        None => problems.invalid(field, value, FORM),
        Some(amount) if amount < 0 => problems.invalid(field, value, "must be greater than or equal to 0"),
        amount => return amount,
    }
    None
}
