//! Binary operators, members and slices.

use super::error::{Error, Result};
use super::pattern::Pattern;
use super::value::{Value, nanoseconds};
use super::{Env, STEP_COST};
use k8s_openapi::jiff::{SignedDuration, Zoned};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Operator {
    Or,
    And,
    Equal,
    Unequal,
    Less,
    Greater,
    AtMost,
    AtLeast,
    In,
    Matches,
    Mismatches,
    Contains,
    StartsWith,
    EndsWith,
    Range,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
    Coalesce,
}

use Operator::*;

/// The precedences at which the operands of `!` and of a sign end.
pub(crate) const PRODUCT: u8 = 6;
pub(super) const POWER: u8 = 7;

const PRECEDENCE: &[(u8, &[(&str, Operator)])] = &[
    (1, &[("||", Or), ("or", Or)]),
    (2, &[("&&", And), ("and", And)]),
    (3, &[("==", Equal), ("!=", Unequal), ("<", Less), (">", Greater), ("<=", AtMost), (">=", AtLeast)]),
    (3, &[("in", In), ("matches", Matches), ("=~", Matches), ("!~", Mismatches)]),
    (3, &[("contains", Contains), ("startsWith", StartsWith), ("endsWith", EndsWith)]),
    (4, &[("..", Range)]),
    (5, &[("+", Add), ("-", Subtract)]),
    (PRODUCT, &[("*", Multiply), ("/", Divide), ("%", Remainder)]),
    (POWER, &[("**", Power), ("^", Power)]),
    (8, &[("??", Coalesce)]),
];

impl Operator {
    /// The operator with this symbol, and its precedence.
    pub(super) fn find(symbol: &str) -> Option<(Self, u8)> {
        PRECEDENCE.iter().find_map(|(level, operators)| {
            operators.iter().find(|(known, _)| *known == symbol).map(|(_, operator)| (*operator, *level))
        })
    }

    /// Whether it can be chained, as in `1 < x <= 3`.
    pub(crate) fn is_ordering(self) -> bool {
        matches!(self, Less | Greater | AtMost | AtLeast)
    }

    pub(crate) fn takes_text(self) -> bool {
        matches!(self, Add | Matches | Mismatches | Contains | StartsWith | EndsWith)
    }

    fn mismatch(self, left: &Value, right: &Value) -> Error {
        let mut all = PRECEDENCE.iter().flat_map(|(_, operators)| *operators);
        let operator = all.find(|(_, operator)| *operator == self).map_or("", |(symbol, _)| symbol);
        Error::Operands { left: left.brief(), operator, right: right.brief() }
    }

    /// Applies an operator that needs both of its operands.
    pub(super) fn apply(self, env: &Env, left: &Value, right: &Value) -> Result<Value> {
        let mismatch = || self.mismatch(left, right);
        let holds = |test: fn(std::cmp::Ordering) -> bool| match left.compare(right) {
            Some(order) => Ok(test(order)),
            // One of them is NaN.
            None => left.float().and(right.float()).map(|_| false).ok_or_else(mismatch),
        };
        Ok(match (self, left.text().zip(right.text())) {
            (Equal, _) => (left == right).into(),
            (Unequal, _) => (left != right).into(),
            (Less, _) => holds(|order| order.is_lt())?.into(),
            (Greater, _) => holds(|order| order.is_gt())?.into(),
            (AtMost, _) => holds(|order| order.is_le())?.into(),
            (AtLeast, _) => holds(|order| order.is_ge())?.into(),
            (In, _) => match right.spelled() {
                Value::List(items) => items.contains(left).into(),
                Value::Map(map) => map.contains_key(&left.key()?).into(),
                _ => return Err(mismatch()),
            },
            (Contains, Some((text, part))) => text.contains(part).into(),
            (StartsWith, Some((text, part))) => text.starts_with(part).into(),
            (EndsWith, Some((text, part))) => text.ends_with(part).into(),
            (Matches | Mismatches, Some((text, pattern))) => {
                (Pattern::new(env, pattern, text)?.is_match() == (self == Matches)).into()
            }
            (Add, Some((a, b))) => [a, b].concat().into(),
            (Range, _) => {
                let (from, to) = left.whole().zip(right.whole()).ok_or_else(mismatch)?;
                env.spend_each(usize::try_from(to.saturating_sub(from)).unwrap_or(0), STEP_COST)?;
                (from..=to).collect()
            }
            _ => arithmetic(self, left, right)?,
        })
    }
}

/// Computes with numbers, times and durations. An overflow is an error.
pub(crate) fn arithmetic(operator: Operator, left: &Value, right: &Value) -> Result<Value> {
    use Value::{Duration, Float, Int, Time};
    let mismatch = || operator.mismatch(left, right);
    let checked = |result: Option<i64>| result.ok_or_else(mismatch);
    Ok(match (operator, left.spelled(), right.spelled()) {
        (Add, Time(time), Duration(by)) | (Add, Duration(by), Time(time)) => shift(time, *by)?.into(),
        (Subtract, Time(time), Duration(by)) => shift(time, checked(by.checked_neg())?)?.into(),
        (Subtract, Time(a), Time(b)) => Duration(nanoseconds(a.duration_since(b))?),
        (Add, Duration(a), Duration(b)) => Duration(checked(a.checked_add(*b))?),
        (Subtract, Duration(a), Duration(b)) => Duration(checked(a.checked_sub(*b))?),
        (Multiply, Duration(a), Int(b)) | (Multiply, Int(b), Duration(a)) => {
            Duration(checked(a.checked_mul(*b))?)
        }
        (Multiply, Duration(a), Float(b)) | (Multiply, Float(b), Duration(a)) => Float(*a as f64 * b),
        _ => {
            let (x, y) = left.float().zip(right.float()).ok_or_else(mismatch)?;
            match (operator, left.int().zip(right.int())) {
                (Add, Some((a, b))) => Int(checked(a.checked_add(b))?),
                (Subtract, Some((a, b))) => Int(checked(a.checked_sub(b))?),
                (Multiply, Some((a, b))) => Int(checked(a.checked_mul(b))?),
                (Remainder, Some((a, b))) => Int(checked(a.checked_rem(b))?),
                (Add, _) => Float(x + y),
                (Subtract, _) => Float(x - y),
                (Multiply, _) => Float(x * y),
                (Divide, _) => Float(x / y),
                (Power, _) => Float(x.powf(y)),
                _ => return Err(mismatch()),
            }
        }
    })
}

pub(super) fn shift(time: &Zoned, nanoseconds: i64) -> Result<Zoned> {
    time.checked_add(SignedDuration::from_nanos(nanoseconds)).map_err(|_| Error::OutOfRange("the time"))
}

/// The member that a path of keys leads to. It is nil if any of them is missing.
pub(super) fn member(of: &Value, keys: &[Value]) -> Value {
    let found = keys.iter().try_fold(of, |of, key| match of.spelled() {
        Value::List(items) => items.get(usize::try_from(from_end(key.truncated()?, items.len())).ok()?),
        Value::Map(map) => map.get(&key.key().ok()?),
        _ => None,
    });
    found.cloned().unwrap_or_default()
}

fn from_end(index: i64, length: usize) -> i64 {
    if index < 0 { index + length as i64 } else { index }
}

/// Part of a list, or of a string's bytes. Negative bounds count from the end.
pub(super) fn slice(of: &Value, from: i64, to: i64) -> Result<Value> {
    let bounds = |length| [from, to].map(|bound| from_end(bound, length).clamp(0, length as i64) as usize);
    if let Value::List(items) = of.spelled() {
        let [from, to] = bounds(items.len());
        return Ok(items.get(from..to).unwrap_or_default().to_vec().into());
    }
    let text = of.text().ok_or_else(|| of.is_not("a list or a string to slice"))?;
    let [from, to] = bounds(text.len());
    Ok(bytes(text, from, to).into())
}

/// The characters that lie wholly between two byte positions.
pub(super) fn bytes(text: &str, from: usize, to: usize) -> &str {
    text.get(text.ceil_char_boundary(from)..text.floor_char_boundary(to)).unwrap_or_default()
}
