//! Evaluation of parsed expressions. Every value that is produced is charged by its size.

use super::functions::{DURATION, PREDICATES, TIME};
use super::parser::{Expr, Operator};
use super::{Env, STEP_COST, clip, print};
use serde_json::{Value, json};
use std::cmp::Ordering;

pub type Evaluated = Result<Value, String>;

const REGEX_BYTES: usize = 256 << 10;
/// No variable's name has more parts.
const NAME_PARTS: usize = 8;

impl Env<'_> {
    pub(super) fn eval(&self, expr: &Expr, current: &Value) -> Evaluated {
        let eval = |expr| self.eval(expr, current);
        let all =
            |exprs: &[Expr]| exprs.iter().map(|expr| self.eval(expr, current)).collect::<Result<Vec<_>, _>>();
        let value = match expr {
            Expr::Literal(value) => Ok(value.clone()),
            Expr::Variable(name) => Ok(self.variable(name, &[])),
            Expr::Current => Ok(current.clone()),
            Expr::List(items) => all(items).map(Value::Array),
            Expr::Map(entries) => {
                entries.iter().map(|(key, value)| Ok((key.clone(), eval(value)?))).collect()
            }
            Expr::Not(operand) => Ok((!boolean(&eval(operand)?)?).into()),
            Expr::Chain(first, rest) => rest
                .iter()
                .try_fold(eval(first)?, |left, (operator, right)| self.link(left, operator, right, current)),
            Expr::Conditional(parts) => eval(&parts[if boolean(&eval(&parts[0])?)? { 1 } else { 2 }]),
            Expr::Members(base, keys) => match &**base {
                Expr::Variable(name) => Ok(self.variable(name, &all(keys)?)),
                base => Ok(all(keys)?.iter().fold(&eval(base)?, member).clone()),
            },
            Expr::Call(name, arguments) => match arguments.as_slice() {
                [list, body] if PREDICATES.contains(&name.as_str()) => {
                    self.predicate(name, eval(list)?, body)
                }
                _ => self.call(name, &all(arguments)?),
            },
        }?;
        self.charge(size(&value))?;
        Ok(value)
    }

    /// Looks up the longest dotted name that exists, and takes the remaining keys from its value.
    fn variable(&self, root: &str, keys: &[Value]) -> Value {
        let found = (0..=keys.len().min(NAME_PARTS)).rev().find_map(|length| {
            let name = keys[..length].iter().fold(root.to_owned(), |name, key| name + "." + &print(key));
            let value = (self.lookup)(&name)?;
            self.spent.set(self.spent.get() + size(&value));
            Some(keys[length..].iter().fold(&value, member).clone())
        });
        found.unwrap_or_default()
    }

    fn link(&self, left: Value, operator: &Operator, right: &Expr, current: &Value) -> Evaluated {
        let right = || self.eval(right, current);
        let value = match operator.name {
            "||" | "or" => (boolean(&left)? || boolean(&right()?)?).into(),
            "&&" | "and" => (boolean(&left)? && boolean(&right()?)?).into(),
            "??" if left.is_null() => right()?,
            "??" => left,
            name => self.operate(name, &left, &right()?)?,
        };
        self.charge(size(&value))?;
        Ok(if operator.negated { (!boolean(&value)?).into() } else { value })
    }

    pub(super) fn operate(&self, name: &str, left: &Value, right: &Value) -> Evaluated {
        use Value::{Array, Object, String as Text};
        let mismatch = || format!("cannot compute {} {name} {}", brief(left), brief(right));
        let order = || compare(left, right).ok_or_else(mismatch);
        Ok(match (name, left, right) {
            ("==", ..) => equal(left, right).into(),
            ("!=", ..) => (!equal(left, right)).into(),
            ("<", ..) => order()?.is_lt().into(),
            (">", ..) => order()?.is_gt().into(),
            ("<=", ..) => order()?.is_le().into(),
            (">=", ..) => order()?.is_ge().into(),
            ("in", _, Array(items)) => items.iter().any(|item| equal(left, item)).into(),
            ("in", Text(key), Object(map)) => map.contains_key(key).into(),
            ("contains", Text(a), Text(b)) => a.contains(b).into(),
            ("startsWith", Text(a), Text(b)) => a.starts_with(b).into(),
            ("endsWith", Text(a), Text(b)) => a.ends_with(b).into(),
            ("matches" | "=~" | "!~", Text(text), Text(pattern)) => {
                self.charge((text.len() + 256).saturating_mul(pattern.len() + 16))?;
                let regex = regex::RegexBuilder::new(pattern).size_limit(REGEX_BYTES).build();
                (regex.map_err(|error| error.to_string())?.is_match(text) != (name == "!~")).into()
            }
            ("+", Text(a), Text(b)) => format!("{a}{b}").into(),
            ("..", ..) => {
                let (from, to) = left.as_i64().zip(right.as_i64()).ok_or_else(mismatch)?;
                self.charge(usize::try_from(to.saturating_sub(from)).unwrap_or(0).saturating_mul(STEP_COST))?;
                (from..=to).collect()
            }
            ("+" | "-", Object(_), Object(_)) => {
                let forms = [(TIME, DURATION, TIME), (TIME, TIME, DURATION), (DURATION, DURATION, DURATION)];
                let apply = |(a, b, result): (&str, &str, &str)| {
                    Some(json!({result: arithmetic(name, &left[a], &right[b])?}))
                };
                forms.into_iter().find_map(apply).ok_or_else(mismatch)?
            }
            _ => arithmetic(name, left, right).ok_or_else(mismatch)?,
        })
    }

    fn predicate(&self, name: &str, list: Value, body: &Expr) -> Evaluated {
        let Value::Array(items) = list else {
            return Err(format!("{name} needs a list, not {}", brief(&list)));
        };
        if name == "map" {
            return items.iter().map(|item| self.eval(body, item)).collect();
        }
        let (total, mut kept) = (items.len(), Vec::new());
        for item in items {
            if boolean(&self.eval(body, &item)?)? {
                kept.push(item);
            }
        }
        Ok(match name {
            "all" => (kept.len() == total).into(),
            "any" => (!kept.is_empty()).into(),
            "none" => kept.is_empty().into(),
            "one" => (kept.len() == 1).into(),
            "count" => kept.len().into(),
            "find" => kept.into_iter().next().unwrap_or_default(),
            _ => kept.into(),
        })
    }
}

fn arithmetic(name: &str, left: &Value, right: &Value) -> Option<Value> {
    let (a, b) = (left.as_f64()?, right.as_f64()?);
    let value: Value = match (name, left.as_i64().zip(right.as_i64())) {
        ("+", Some((a, b))) => a.checked_add(b)?.into(),
        ("-", Some((a, b))) => a.checked_sub(b)?.into(),
        ("*", Some((a, b))) => a.checked_mul(b)?.into(),
        ("%", Some((a, b))) => a.checked_rem(b)?.into(),
        ("+", _) => (a + b).into(),
        ("-", _) => (a - b).into(),
        ("*", _) => (a * b).into(),
        ("/", _) => (a / b).into(),
        ("**" | "^", _) => a.powf(b).into(),
        _ => return None,
    };
    // JSON has no infinity.
    (!value.is_null()).then_some(value)
}

pub fn member<'a>(of: &'a Value, key: &Value) -> &'a Value {
    match (of, key.as_i64()) {
        (Value::Array(items), Some(index)) => {
            let index = if index < 0 { index + items.len() as i64 } else { index };
            &of[usize::try_from(index).unwrap_or(usize::MAX)]
        }
        _ => &of[print(key)],
    }
}

pub fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
        (Value::Object(a), Value::Object(b)) => {
            [TIME, DURATION].into_iter().find_map(|unit| compare(a.get(unit)?, b.get(unit)?))
        }
        _ if left.is_i64() && right.is_i64() => Some(left.as_i64().cmp(&right.as_i64())),
        _ => left.as_f64()?.partial_cmp(&right.as_f64()?),
    }
}

fn equal(left: &Value, right: &Value) -> bool {
    compare(left, right).map_or_else(|| left == right, Ordering::is_eq)
}

pub fn boolean(value: &Value) -> Result<bool, String> {
    value.as_bool().ok_or_else(|| format!("expected true or false, got {}", brief(value)))
}

pub fn brief(value: &Value) -> String {
    if value.is_null() { "nil".into() } else { clip(&value.to_string(), 60).into() }
}

pub fn size(value: &Value) -> usize {
    STEP_COST
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(size).sum(),
            Value::Object(map) => map.iter().map(|(key, value)| key.len() + size(value)).sum(),
            _ => 0,
        }
}
