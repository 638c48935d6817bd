//! Durations in flags: Go's, as kubectl takes them, and also days and bare seconds.

use anyhow::{Context, ensure};
use k8s_openapi::jiff::SignedDuration;
use std::time::Duration;

/// A longer one would overflow the clocks that it is added to.
const LONGEST: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Parses `500ms`, `1.5h`, `1h30m`, `7d` or `30`. Anything above a century counts as a century.
pub fn parse(text: &str) -> anyhow::Result<Duration> {
    let parsed = text.parse().ok().map(Duration::from_secs).or_else(|| sum_of_parts(text));
    let parsed = parsed
        .with_context(|| format!("\"{text}\" is not a duration: write 500ms, 30s, 1.5h, 1h30m or 7d"))?;
    Ok(parsed.min(LONGEST))
}

/// As [`parse`], but a bare number is refused: `--for 2` hardly means seconds.
pub fn parse_with_unit(text: &str) -> anyhow::Result<Duration> {
    ensure!(text.parse::<u64>().is_err(), "add a unit: {text}m, {text}h or {text}d");
    parse(text)
}

/// For fields of the API that take whole seconds. Rounds up, as kubectl does.
pub fn whole_seconds(duration: Duration) -> u64 {
    duration.as_secs() + u64::from(duration.subsec_nanos() > 0)
}

/// Go takes the parts in any order and a fraction in each, and jiff does not, so each is parsed alone.
fn sum_of_parts(mut text: &str) -> Option<Duration> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut total = Duration::ZERO;
    loop {
        let (number, rest) = text.split_at(text.find(|c| !is_numeric(c))?);
        let (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
        let (unit, factor) = match unit {
            _ if matches!(number, "" | ".") => return None,
            "d" => ("h", 24),
            "ns" | "us" | "µs" | "ms" | "s" | "m" | "h" => (unit, 1),
            _ => return None,
        };
        let part: SignedDuration =
            format!("0{}{unit}", number.strip_suffix('.').unwrap_or(number)).parse().ok()?;
        total = total.checked_add(part.unsigned_abs().checked_mul(factor)?)?;
        if rest.is_empty() {
            return Some(total);
        }
        text = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn go_durations_days_and_bare_seconds_are_taken() {
        for (text, millis) in [
            ("30", 30_000),
            ("0s", 0),
            ("500ms", 500),
            ("1.5h", 5_400_000),
            (".5h", 1_800_000),
            ("1.m", 60_000),
            ("1h30m", 5_400_000),
            ("30m1h", 5_400_000),
            ("1.5m0.5s", 90_500),
            ("2000us", 2),
            ("7d", 7 * 86_400_000),
            ("1.5d12h", 2 * 86_400_000),
        ] {
            assert_eq!(parse(text).unwrap().as_millis(), millis, "{text}");
        }
        assert_eq!(parse(&u64::MAX.to_string()).unwrap(), LONGEST);
    }

    #[test]
    fn anything_else_is_refused_with_examples() {
        for text in [
            "",
            "s",
            ".s",
            "5x",
            "m5",
            "5m3",
            "1.5",
            "1.2.3s",
            "-5s",
            "1 h",
            "1,5h",
            "ä",
            "99999999999999999999s",
        ] {
            assert!(parse(text).unwrap_err().to_string().contains("1h30m"), "{text:?}");
        }
        assert!(parse_with_unit("2").unwrap_err().to_string().contains("2h"));
    }

    #[test]
    fn a_fraction_of_a_second_is_not_dropped() {
        let seconds = ["0s", "500ms", "1s", "1.1s"].map(|text| whole_seconds(parse(text).unwrap()));
        assert_eq!(seconds, [0, 1, 1, 2]);
    }
}
