//! Functions of numbers, and conversions to them.

use super::lists::flatten;
use super::parameters::{Rest, typed};
use crate::expr::error::{Error, Result};
use crate::expr::value::{List, Value};
use rand::Rng;
use rust_decimal::{Decimal, RoundingStrategy};
use std::cmp::Ordering;

functions! { env;
    "int" | "asInt"(value: Numeral) => match value.0 {
        Value::Duration(nanoseconds) => nanoseconds,
        value => (value.truncated().or_else(|| value.text()?.trim().parse().ok()))
            .ok_or_else(|| value.is_not("an integer"))?,
    };
    "float" | "asFloat"(value: Numeral) => float(&value.0).ok_or_else(|| value.0.is_not("a number"))?;
    "abs"(number: Number) => match number.0.int() {
        Some(integer) => Value::from(checked(integer.checked_abs())?),
        None => number.0.float().map(f64::abs).into(),
    };
    "ceil"(number: f64) => number.ceil();
    "floor"(number: f64) => number.floor();
    "round"(number: f64) => number.round();
    "max"(first: Value, rest: Rest<Value>) => extreme(rest.after(first).collect(), Ordering::Greater)?;
    "min"(first: Value, rest: Rest<Value>) => extreme(rest.after(first).collect(), Ordering::Less)?;
    "mean"(first: Value, rest: Rest<Value>) => mean(&floats(rest.after(first).collect())?);
    "median"(first: Value, rest: Rest<Value>) => {
        let mut numbers = floats(rest.after(first).collect())?;
        numbers.sort_by(f64::total_cmp);
        let outer = numbers.len().saturating_sub(1) / 2;
        mean(&numbers[outer..numbers.len() - outer])
    };

    "bitand"(a: i64, b: i64) => a & b;
    "bitor"(a: i64, b: i64) => a | b;
    "bitxor"(a: i64, b: i64) => a ^ b;
    "bitnand"(a: i64, b: i64) => a & !b;
    "bitnot"(a: i64) => !a;
    "bitshl"(a: i64, bits: usize) => a.unbounded_shl(bits.min(64) as u32);
    "bitshr"(a: i64, bits: usize) => a.unbounded_shr(bits.min(64) as u32);
    "bitushr"(a: i64, bits: usize) => a.cast_unsigned().unbounded_shr(bits.min(64) as u32).cast_signed();

    "sprig.int" | "sprig.int64"(value: AsInt) => value.0;
    "sprig.float64"(value: AsFloat) => value.0;
    "sprig.atoi"(text: String) => text.parse::<i64>().unwrap_or(0);
    "sprig.toDecimal"(octal: Value) => i64::from_str_radix(&octal.to_string(), 8).unwrap_or(0);
    "sprig.add1"(a: AsInt) => checked(a.0.checked_add(1))?;
    "sprig.add"(terms: Rest<AsInt>) => checked(terms.0.iter().try_fold(0_i64, |sum, term| sum.checked_add(term.0)))?;
    "sprig.sub"(a: AsInt, b: AsInt) => checked(a.0.checked_sub(b.0))?;
    "sprig.mul"(a: AsInt, factors: Rest<AsInt>) =>
        checked(factors.0.iter().try_fold(a.0, |product, factor| product.checked_mul(factor.0)))?;
    "sprig.div"(a: AsInt, b: AsInt) => checked(a.0.checked_div(divisor(b.0)?))?;
    "sprig.mod"(a: AsInt, b: AsInt) => a.0.wrapping_rem(divisor(b.0)?);
    "sprig.max" | "sprig.biggest"(first: AsInt, rest: Rest<AsInt>) => rest.after(first).map(|a| a.0).max();
    "sprig.min"(first: AsInt, rest: Rest<AsInt>) => rest.after(first).map(|a| a.0).min();
    "sprig.randInt"(from: i64, before: i64) => match from < before {
        true => rand::rng().random_range(from..before),
        false => return Err(Error::OutOfRange("the upper bound of sprig.randInt")),
    };

    "sprig.add1f"(a: AsFloat) => add(a.0, 1.0);
    "sprig.addf"(terms: Rest<AsFloat>) => terms.0.iter().fold(0.0, |sum, term| add(sum, term.0));
    "sprig.subf"(a: AsFloat, terms: Rest<AsFloat>) => terms.0.iter().fold(a.0, |rest, term| add(rest, -term.0));
    "sprig.mulf"(a: AsFloat, factors: Rest<AsFloat>) => factors.0.iter().fold(a.0, |a, b| multiply(a, b.0));
    "sprig.divf"(a: AsFloat, divisors: Rest<AsFloat>) => divisors.0.iter().try_fold(a.0, |a, b| divide(a, b.0))?;
    "sprig.maxf"(first: AsFloat, rest: Rest<AsFloat>) => rest.0.iter().fold(first.0, |a, b| a.max(b.0));
    "sprig.minf"(first: AsFloat, rest: Rest<AsFloat>) => rest.0.iter().fold(first.0, |a, b| a.min(b.0));
    "sprig.ceil"(number: AsFloat) => number.0.ceil();
    "sprig.floor"(number: AsFloat) => number.0.floor();
    "sprig.round"(number: AsFloat, places: i64, threshold: Option<f64>) => {
        let scale = 10_f64.powf(places as f64);
        let scaled = number.0 * scale;
        (if scaled.fract() >= threshold.unwrap_or(0.5) { scaled.ceil() } else { scaled.floor() }) / scale
    };
}

struct Number(Value);
/// What `int` and `float` convert.
struct Numeral(Value);
/// Sprig's conversions, which give 0 for anything that is not a number.
struct AsInt(i64);
struct AsFloat(f64);

typed! {
    Number, "number", |value| value.float().map(|_| Number(value.clone()));
    Numeral, "number or string", |value| {
        let is_numeral = value.float().is_some() || value.text().is_some() || matches!(value, Value::Duration(_));
        is_numeral.then(|| Numeral(value.clone()))
    };
    AsInt, "any", |value| Some(AsInt(lenient_int(value).unwrap_or(0)));
    AsFloat, "any", |value| Some(AsFloat(float(value).or(lenient_int(value).map(|a| a as f64)).unwrap_or(0.0)));
}

fn float(value: &Value) -> Option<f64> {
    value.float().or_else(|| value.text()?.trim().parse().ok())
}

fn lenient_int(value: &Value) -> Option<i64> {
    match value.spelled() {
        Value::Bool(value) => Some((*value).into()),
        Value::Duration(nanoseconds) => Some(*nanoseconds),
        Value::Text(text) => {
            let text = text.trim();
            let decimal =
                text.split_once('.').filter(|(_, fraction)| fraction.bytes().all(|b| b.is_ascii_digit()));
            match text.split_at_checked(2) {
                Some(("0x" | "0X", digits)) => i64::from_str_radix(digits, 16).ok(),
                Some(("0o" | "0O", digits)) => i64::from_str_radix(digits, 8).ok(),
                Some(("0b" | "0B", digits)) => i64::from_str_radix(digits, 2).ok(),
                _ => decimal.map_or(text, |(whole, _)| whole).parse().ok(),
            }
        }
        number => number.truncated(),
    }
}

fn checked(result: Option<i64>) -> Result<i64> {
    result.ok_or(Error::OutOfRange("the integer"))
}

fn divisor(number: i64) -> Result<i64> {
    if number == 0 { Err(Error::DivisionByZero) } else { Ok(number) }
}

/// The value that has the order `wanted` to all others, which may be in nested lists.
fn extreme(values: List, wanted: Ordering) -> Result<Value> {
    let mut values = flatten(values).into_iter().map(Value::into_spelled);
    let first = values.next().unwrap_or_default();
    values.try_fold(first, |best, value| match value.compare(&best) {
        Some(order) => Ok(if order == wanted { value } else { best }),
        None => Err(Error::Operands { left: best.brief(), operator: "<", right: value.brief() }),
    })
}

fn floats(values: List) -> Result<Vec<f64>> {
    flatten(values).iter().map(|value| value.float().ok_or_else(|| value.is_not("a number"))).collect()
}

fn mean(numbers: &[f64]) -> f64 {
    numbers.iter().fold(0.0, |sum, number| sum + number) / numbers.len().max(1) as f64
}

/// Sprig computes in decimal, so that 0.1 + 0.2 is 0.3. `None` for numbers that need more than 28 digits.
fn in_decimal(a: f64, b: f64, compute: fn(Decimal, Decimal) -> Option<Decimal>) -> Option<f64> {
    let decimal = |number: f64| {
        let fits = number == 0.0 || (1e-28..1e28).contains(&number.abs());
        fits.then(|| Decimal::from_str_exact(&number.to_string()).ok())?
    };
    compute(decimal(a)?, decimal(b)?)?.to_string().parse().ok()
}

fn add(a: f64, b: f64) -> f64 {
    in_decimal(a, b, Decimal::checked_add).unwrap_or(a + b)
}

fn multiply(a: f64, b: f64) -> f64 {
    let exact =
        |a: Decimal, b: Decimal| a.checked_mul(b).filter(|_| a.scale() + b.scale() <= Decimal::MAX_SCALE);
    in_decimal(a, b, exact).unwrap_or(a * b)
}

fn divide(a: f64, b: f64) -> Result<f64> {
    let rounded = |a: Decimal, b| {
        Some(a.checked_div(b)?.round_dp_with_strategy(16, RoundingStrategy::MidpointAwayFromZero))
    };
    if b == 0.0 { Err(Error::DivisionByZero) } else { Ok(in_decimal(a, b, rounded).unwrap_or(a / b)) }
}
