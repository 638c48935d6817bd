//! Spans of time, as short as kubectl shows them.

use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

pub(crate) use gaggle_client_base::text::span;

/// The span between a time of the API and now; `<unknown>` for no time.
pub(crate) fn since(time: &Value, now: Timestamp) -> String {
    match time.as_str().and_then(|text| text.parse::<Timestamp>().ok()) {
        Some(time) => span(now.as_second() - time.as_second()),
        None => "<unknown>".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_time_that_is_none_is_unknown() {
        let now = "2026-01-01T00:01:00Z".parse().unwrap();
        assert_eq!(since(&json!("2026-01-01T00:00:00Z"), now), "60s");
        assert_eq!(since(&json!(null), now), "<unknown>");
        assert_eq!(since(&json!("yesterday"), now), "<unknown>");
    }
}
