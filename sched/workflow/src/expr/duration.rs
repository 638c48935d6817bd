//! Durations in Go's notation, such as `-1h30m0.5s`. They count nanoseconds.

pub(super) const SECOND: i64 = 1_000_000_000;
pub(super) const MINUTE: i64 = 60 * SECOND;
pub(super) const HOUR: i64 = 60 * MINUTE;

const UNITS: [(&str, i64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", SECOND),
    ("m", MINUTE),
    ("h", HOUR),
];

/// Also reads what a workflow's own fields accept, such as a plain number of seconds.
pub(super) fn parse(text: &str) -> Option<i64> {
    strict(text).or_else(|| crate::time::parse_duration(text).ok()?.checked_mul(1_000_000))
}

fn strict(text: &str) -> Option<i64> {
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    let mut total = 0_i64;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (name, unit) = UNITS.into_iter().find(|(name, _)| tail.starts_with(name))?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        number.parse::<f64>().ok()?;
        let whole = format!("0{whole}").parse::<i64>().ok()?.checked_mul(unit)?;
        let digits = super::clip(fraction, 18);
        let fraction = format!("0{digits}").parse::<i128>().ok()? * i128::from(unit);
        total =
            total.checked_add(whole)?.checked_add((fraction / 10_i128.pow(digits.len() as u32)) as i64)?;
        rest = &tail[name.len()..];
        if rest.is_empty() {
            return Some(if text.starts_with('-') { -total } else { total });
        }
    }
}

pub(super) fn format(nanoseconds: i64) -> String {
    let sign = if nanoseconds < 0 { "-" } else { "" };
    let length = nanoseconds.unsigned_abs();
    let [hour, minute] = [HOUR, MINUTE].map(i64::unsigned_abs);
    let seconds = (length % minute) as f64 / 1e9;
    match length {
        0 => "0s".into(),
        1..1_000 => format!("{nanoseconds}ns"),
        1_000..1_000_000 => format!("{}µs", nanoseconds as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{}ms", nanoseconds as f64 / 1e6),
        _ if length < minute => format!("{sign}{seconds}s"),
        _ if length < hour => format!("{sign}{}m{seconds}s", length / minute),
        _ => format!("{sign}{}h{}m{seconds}s", length / hour, length % hour / minute),
    }
}
