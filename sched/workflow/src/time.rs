//! Instants and durations, both in milliseconds.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use std::time::Duration;

pub(crate) type Millis = i64;

const CENTURY: Millis = 100 * 365 * 86_400_000;

/// Parses a number of seconds or a duration such as `1h30m`, to milliseconds.
pub(crate) fn parse_duration(text: &str) -> Result<Millis, String> {
    let seconds = text.trim().parse().map(SignedDuration::from_secs);
    let duration = seconds.or_else(|_| text.trim().parse()).ok().filter(|duration| !duration.is_negative());
    let duration = duration.ok_or_else(|| format!("{text:?} is not a duration: write 30, 30s or 1h30m"))?;
    Ok(duration.as_millis().min(CENTURY.into()) as Millis)
}

pub(crate) fn timestamp(at: Millis) -> Timestamp {
    Timestamp::from_second(at.div_euclid(1000)).unwrap_or_default()
}

pub(crate) fn format(at: Millis) -> String {
    timestamp(at).to_string()
}

pub(crate) fn parse(value: &Value) -> Option<Millis> {
    Some(value.as_str()?.parse::<Timestamp>().ok()?.as_millisecond())
}

/// The wait until `at`, if that is in the future. At most a minute, because the clock may be set meanwhile.
pub(crate) fn until(now: Millis, at: Millis) -> Option<Duration> {
    (at > now).then(|| Duration::from_millis(at.abs_diff(now).min(60_000)))
}
