//! Kubernetes quantities as exact numbers: `250m`, `1.5Gi`, `2e3`
//! (<https://kubernetes.io/docs/reference/kubernetes-api/common-definitions/quantity/>).

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// A text that is no quantity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a quantity: write a number with an optional suffix like m, k, M, Gi or e3")]
pub struct InvalidQuantity(pub String);

/// Longer texts are refused: no sensible amount needs them, and digits must fit in the arithmetic.
const LENGTH_LIMIT: usize = 32;
/// Powers of ten beyond this do not fit (quantities end at 2^63).
const EXPONENT_LIMIT: i32 = 21;
/// Decimal places of what is counted in thousandths, and of the smallest amount that there is.
const MILLI: i32 = 3;
const NANO: i32 = 9;

/// Units of a quantity, each so many times the one before it.
const DECIMAL: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
const BINARY: [&str; 7] = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/// What a quantity is written in: it is written again in the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Powers of 1000: `500m`, `2G`.
    Decimal,
    /// Powers of 1024: `1Gi`.
    Binary,
    /// `2e3`
    Exponent,
}

impl Format {
    /// The notation that a quantity's text uses, judged by its suffix.
    pub fn of(text: &str) -> Self {
        match text.find(['e', 'E']) {
            _ if text.ends_with('i') => Self::Binary,
            Some(at) if at + 1 < text.len() => Self::Exponent,
            _ => Self::Decimal,
        }
    }
}

/// The quantity in thousandths, rounded up as Kubernetes rounds.
pub fn millis(text: &str) -> Result<i128, InvalidQuantity> {
    parse(text, MILLI)
}

/// The quantity in billionths, the finest precision that Kubernetes keeps, rounded up.
pub fn nanos(text: &str) -> Result<i128, InvalidQuantity> {
    parse(text, NANO)
}

/// The quantity as Kubernetes writes it again: `0.5` as `500m`, `1024Mi` as `1Gi`.
pub fn canonical(text: &str) -> Result<String, InvalidQuantity> {
    parse(text, NANO).map(|nanos| written(nanos, Format::of(text)))
}

/// So many billionths as a whole number of the largest unit that leaves one.
pub fn written(nanos: i128, format: Format) -> String {
    let one = 10_i128.pow(NANO.unsigned_abs());
    // Less than 1024, and what is no whole number, has no unit among the powers of 1024.
    if format == Format::Binary && nanos % one == 0 && (nanos / one).unsigned_abs() >= 1024 {
        let (number, power) = reduced(nanos / one, 1024, BINARY.len());
        return format!("{number}{}", BINARY[power]);
    }
    let (number, power) = reduced(nanos, 1000, DECIMAL.len());
    match (number, format, DECIMAL[power]) {
        (0, ..) => "0".into(),
        (number, Format::Exponent, unit) if !unit.is_empty() => {
            format!("{number}e{}", i32::try_from(power * 3).unwrap_or_default() - NANO)
        }
        (number, _, unit) => format!("{number}{unit}"),
    }
}

/// The number without as many whole powers of `base` as it has, but fewer than `limit`; and how many.
fn reduced(mut number: i128, base: i128, limit: usize) -> (i128, usize) {
    let mut power = 0;
    while number != 0 && number % base == 0 && power + 1 < limit {
        number /= base;
        power += 1;
    }
    (number, power)
}

/// The quantity in whole units, rounded up.
pub fn units(text: &str) -> Result<i128, InvalidQuantity> {
    millis(text).map(|millis| ceil(millis, 1000))
}

/// As the scheduler counts a resource: CPUs in thousandths, everything else in units. What is no
/// quantity counts as nothing (the API refuses such objects; another version's may still be stored).
pub fn amount(name: &str, quantity: &Quantity) -> i64 {
    let parsed = if name == "cpu" { millis(&quantity.0) } else { units(&quantity.0) };
    parsed.map_or(0, |amount| i64::try_from(amount).unwrap_or(i64::MAX))
}

/// The quantity in units of which 10^`places` are one, rounded up.
fn parse(text: &str, places: i32) -> Result<i128, InvalidQuantity> {
    amount_of(text, places).ok_or_else(|| InvalidQuantity(text.chars().take(LENGTH_LIMIT).collect()))
}

fn amount_of(text: &str, places: i32) -> Option<i128> {
    if text.len() > LENGTH_LIMIT {
        return None;
    }
    let (negative, unsigned) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let end = unsigned.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(unsigned.len());
    let (number, suffix) = unsigned.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
        return None;
    }
    let digits: i128 = format!("0{whole}{fraction}").parse().ok()?;
    let (factor, exponent) = scale(suffix)?;
    let scaled = digits.checked_mul(factor)?;
    let power = exponent + places - i32::try_from(fraction.len()).ok()?;
    let size = 10_i128.checked_pow(power.unsigned_abs())?;
    let magnitude = if power >= 0 { scaled.checked_mul(size)? } else { ceil(scaled, size) };
    Some(if negative { -magnitude } else { magnitude })
}

/// A suffix as a factor and a power of ten.
fn scale(suffix: &str) -> Option<(i128, i32)> {
    Some(match suffix {
        "n" => (1, -9),
        "u" => (1, -6),
        "m" => (1, -3),
        "" => (1, 0),
        "k" => (1, 3),
        "M" => (1, 6),
        "G" => (1, 9),
        "T" => (1, 12),
        "P" => (1, 15),
        "E" => (1, 18),
        "Ki" => (1 << 10, 0),
        "Mi" => (1 << 20, 0),
        "Gi" => (1 << 30, 0),
        "Ti" => (1 << 40, 0),
        "Pi" => (1 << 50, 0),
        "Ei" => (1 << 60, 0),
        _ => {
            let exponent: i32 = suffix.strip_prefix(['e', 'E'])?.parse().ok()?;
            (1, Some(exponent).filter(|exponent| exponent.abs() <= EXPONENT_LIMIT)?)
        }
    })
}

fn ceil(number: i128, divisor: i128) -> i128 {
    number.div_euclid(divisor) + i128::from(number.rem_euclid(divisor) != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn quantities_mean_what_kubernetes_says() {
        let cases = [
            ("0", 0),
            ("1", 1000),
            ("250m", 250),
            ("1.5", 1500),
            (".5", 500),
            ("0.0001", 1),
            ("100n", 1),
            ("2k", 2_000_000),
            ("2e3", 2_000_000),
            ("1E3", 1_000_000),
            ("1Ki", 1_024_000),
            ("1.5Gi", 1_610_612_736_000),
            ("-1", -1000),
            ("1E", 1_000_000_000_000_000_000_000),
        ];
        for (text, expected) in cases {
            assert_eq!(millis(text), Ok(expected), "{text}");
        }
        for text in ["", ".", "m", "1.2.3", "1x", "1ki", "1e", "1e99", "--1", "1 ", &"9".repeat(40)] {
            assert!(millis(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn quantities_are_written_as_kubernetes_writes_them() {
        for (text, expected) in [
            ("0.5", "500m"),
            ("1000m", "1"),
            ("1024Mi", "1Gi"),
            ("1.5Gi", "1536Mi"),
            ("1000Mi", "1000Mi"),
            ("0.5Ki", "512"),
            ("1.1Ki", "1126400m"),
            ("2000000", "2M"),
            ("1e3", "1e3"),
            ("1.5e6", "1500e3"),
            ("5e2", "500"),
            ("5e-1", "500e-3"),
            ("1E", "1E"),
            ("0.1m", "100u"),
            ("0.1n", "1n"),
            ("-1.5", "-1500m"),
            ("+5", "5"),
            ("0Gi", "0"),
        ] {
            assert_eq!(canonical(text).as_deref(), Ok(expected), "{text}");
            assert_eq!(canonical(expected).as_deref(), Ok(expected), "it is written the same again");
        }
        assert!(canonical("much").is_err());
    }

    proptest! {
        #[test]
        fn nothing_makes_it_panic(text in "\\PC{0,40}") {
            let _ = (millis(&text), canonical(&text));
        }

        #[test]
        fn another_form_is_no_other_amount(number in 0..1_000_000_000_u64, unit in 0..17_usize) {
            let text = format!("{number}{}", DECIMAL.iter().chain(&BINARY).nth(unit).unwrap());
            prop_assert_eq!(parse(&canonical(&text).unwrap(), NANO), parse(&text, NANO));
        }

        #[test]
        fn whole_numbers_are_exact(number in 0..i64::MAX) {
            prop_assert_eq!(units(&number.to_string()), Ok(i128::from(number)));
        }
    }
}
