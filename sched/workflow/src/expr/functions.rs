//! Built-in functions of the expression language, Argo's helpers, and a subset of Sprig.

use super::eval::{Evaluated, brief, member, size};
use super::{Env, STEP_COST, print};
use crate::limits::MAX_COST;
use crate::time::{self, Millis};
use base64::prelude::{BASE64_STANDARD, Engine};
use jsonpath_rust::JsonPath;
use serde_json::Value::{self, Array, Number, Object, String as Text};
use serde_json::json;

/// Times and durations are maps with one of these keys and a number of milliseconds.
pub const TIME: &str = "$time";
pub const DURATION: &str = "$duration";

pub const PREDICATES: &[&str] = &["all", "any", "none", "one", "count", "find", "filter", "map"];
const FUNCTIONS: &str = "asInt int asFloat float string toJson toJSON fromJSON jsonpath len abs ceil floor round \
    min max sum first last get keys values reverse concat sort join split trim trimPrefix trimSuffix upper lower \
    replace repeat hasPrefix hasSuffix indexOf toBase64 fromBase64 now date duration .Format .Unix .Seconds \
    .Minutes .Hours sprig.upper sprig.lower sprig.trim sprig.replace sprig.add sprig.min sprig.max sprig.int \
    sprig.b64enc sprig.b64dec sprig.date sprig.default sprig.trunc";

pub fn exists(name: &str) -> bool {
    PREDICATES.contains(&name) || FUNCTIONS.split(' ').any(|known| known == name)
}

pub fn time_value(at: Millis) -> Value {
    json!({TIME: at})
}

impl Env<'_> {
    pub(super) fn call(&self, name: &str, arguments: &[Value]) -> Evaluated {
        self.charge(growth(name, arguments))?;
        let value = match (name, arguments) {
            ("now", []) => Some(time_value(self.now)),
            ("jsonpath", [Text(json), Text(path)]) => Some(jsonpath(
                &serde_json::from_str(json).map_err(|error| format!("jsonpath: {error}"))?,
                path,
            )?),
            ("sum", [Array(items)]) => {
                Some(items.iter().try_fold(0.into(), |sum, item| self.operate("+", &sum, item))?)
            }
            _ => [numeric, textual, collection, temporal].iter().find_map(|group| group(name, arguments)),
        };
        value.ok_or_else(|| {
            format!("cannot compute {name}({})", arguments.iter().map(brief).collect::<Vec<_>>().join(", "))
        })
    }
}

/// A bound on results that can be much larger than their arguments, to charge before allocating them.
fn growth(name: &str, arguments: &[Value]) -> usize {
    match (name, arguments) {
        ("repeat", [Text(text), times]) => text.len().saturating_mul(times.as_u64().unwrap_or(0) as usize),
        ("replace", [Text(text), Text(old), Text(new)])
        | ("sprig.replace", [Text(old), Text(new), Text(text)]) => {
            text.matches(old).count().saturating_mul(new.len())
        }
        ("join", [Array(items), Text(glue)]) => items.len().saturating_mul(glue.len()),
        ("split", [Text(text), Text(mark)]) => text.matches(mark).count() * STEP_COST,
        ("fromJSON" | "jsonpath", [Text(text), ..]) => text.len() * 8,
        _ => 0,
    }
}

fn integer(value: &Value) -> Option<i64> {
    match value {
        Text(text) => text.trim().parse().ok(),
        _ => value.as_i64().or_else(|| Some(value.as_f64()? as i64)),
    }
}

fn numeric(name: &str, arguments: &[Value]) -> Option<Value> {
    let integers = || arguments.iter().map(|value| integer(value).unwrap_or(0));
    Some(match (name, arguments) {
        ("asInt" | "int", [value]) => integer(value)?.into(),
        ("asFloat" | "float", [value]) => print(value).trim().parse::<f64>().ok()?.into(),
        ("abs", [Number(n)]) if n.is_i64() => n.as_i64()?.checked_abs()?.into(),
        ("abs", [n]) => n.as_f64()?.abs().into(),
        ("ceil", [n]) => n.as_f64()?.ceil().into(),
        ("floor", [n]) => n.as_f64()?.floor().into(),
        ("round", [n]) => n.as_f64()?.round().into(),
        ("min" | "max", [Array(items)]) => numeric(name, items)?,
        ("min", _) => sorted(arguments)?.into_iter().next()?,
        ("max", _) => sorted(arguments)?.pop()?,
        ("sprig.int", [_]) | ("sprig.add", _) => integers().try_fold(0, i64::checked_add)?.into(),
        ("sprig.min", _) => integers().min()?.into(),
        ("sprig.max", _) => integers().max()?.into(),
        _ => return None,
    })
}

fn textual(name: &str, arguments: &[Value]) -> Option<Value> {
    Some(match (name, arguments) {
        ("string", [value]) if !value.is_null() => print(value).into(),
        ("toJson" | "toJSON", [value]) => value.to_string().into(),
        ("fromJSON", [Text(text)]) => serde_json::from_str(text).ok()?,
        ("len", [Text(text)]) => text.chars().count().into(),
        ("upper" | "sprig.upper", [Text(text)]) => text.to_uppercase().into(),
        ("lower" | "sprig.lower", [Text(text)]) => text.to_lowercase().into(),
        ("trim" | "sprig.trim", [Text(text)]) => text.trim().into(),
        ("trim", [Text(text), Text(set)]) if set.len() <= 256 => {
            text.trim_matches(|c| set.contains(c)).into()
        }
        ("trimPrefix", [Text(text), Text(part)]) => text.strip_prefix(part).unwrap_or(text).into(),
        ("trimSuffix", [Text(text), Text(part)]) => text.strip_suffix(part).unwrap_or(text).into(),
        ("hasPrefix", [Text(text), Text(part)]) => text.starts_with(part).into(),
        ("hasSuffix", [Text(text), Text(part)]) => text.ends_with(part).into(),
        ("indexOf", [Text(text), Text(part)]) => text.find(part).map_or(-1, |at| at as i64).into(),
        ("split", [Text(text), Text(mark)]) if mark.is_empty() => text.chars().map(String::from).collect(),
        ("split", [Text(text), Text(mark)]) => text.split(mark).collect(),
        ("repeat", [Text(text), times]) => {
            text.repeat(times.as_u64().filter(|n| *n <= MAX_COST as u64)? as usize).into()
        }
        ("replace", [Text(text), Text(old), Text(new)])
        | ("sprig.replace", [Text(old), Text(new), Text(text)]) => text.replace(old, new).into(),
        ("toBase64" | "sprig.b64enc", [Text(text)]) => BASE64_STANDARD.encode(text).into(),
        ("fromBase64" | "sprig.b64dec", [Text(text)]) => {
            String::from_utf8(BASE64_STANDARD.decode(text).ok()?).ok()?.into()
        }
        ("[:]", [Text(text), from, to]) => substring(text, from.as_i64()?, to.as_i64()?),
        ("sprig.trunc", [length, Text(text)]) => match length.as_i64()? {
            length @ 0.. => substring(text, 0, length),
            length => substring(text, length, i64::MAX),
        },
        _ => return None,
    })
}

fn collection(name: &str, arguments: &[Value]) -> Option<Value> {
    Some(match (name, arguments) {
        ("len", [Array(items)]) => items.len().into(),
        ("len", [Object(map)]) => map.len().into(),
        ("first", [Array(items)]) => items.first().cloned().unwrap_or_default(),
        ("last", [Array(items)]) => items.last().cloned().unwrap_or_default(),
        ("get", [of, key]) => member(of, key).clone(),
        ("keys", [Object(map)]) => map.keys().cloned().collect(),
        ("values", [Object(map)]) => map.values().cloned().collect(),
        ("reverse", [Array(items)]) => items.iter().rev().cloned().collect(),
        ("sort", [Array(items)]) => sorted(items)?.into(),
        ("concat", _) => {
            arguments.iter().map(|list| list.as_array().cloned()).collect::<Option<Vec<_>>>()?.concat().into()
        }
        ("join", [Array(items)]) => items.iter().map(print).collect::<String>().into(),
        ("join", [Array(items), Text(glue)]) => items.iter().map(print).collect::<Vec<_>>().join(glue).into(),
        ("[:]", [Array(items), from, to]) => slice(items, from.as_i64()?, to.as_i64()?).into(),
        ("sprig.default", [default, value]) => {
            let empty = [Value::Null, json!(""), json!(0), json!(false), json!([]), json!({})];
            if empty.contains(value) { default.clone() } else { value.clone() }
        }
        _ => return None,
    })
}

fn temporal(name: &str, arguments: &[Value]) -> Option<Value> {
    let instant = |value: &Value| value[TIME].as_i64().or_else(|| time::parse(value));
    Some(match (name, arguments) {
        ("date", [at @ Text(day)]) => {
            time_value(instant(at).or_else(|| instant(&format!("{day}T00:00:00Z").into()))?)
        }
        ("duration", [Text(text)]) => json!({DURATION: time::parse_duration(text).ok()?}),
        (".Format", [at, Text(layout)]) | ("sprig.date", [Text(layout), at]) => {
            format_time(instant(at)?, layout).into()
        }
        (".Unix", [at]) => (instant(at)? / 1000).into(),
        (".Seconds", [span]) => (span[DURATION].as_f64()? / 1e3).into(),
        (".Minutes", [span]) => (span[DURATION].as_f64()? / 60e3).into(),
        (".Hours", [span]) => (span[DURATION].as_f64()? / 3600e3).into(),
        _ => return None,
    })
}

/// Sorts strings or numbers; `None` for anything else.
fn sorted(items: &[Value]) -> Option<Vec<Value>> {
    let mut items = items.to_vec();
    let number = |value: &Value| value.as_f64().unwrap_or_default();
    items.sort_by(|a, b| a.as_str().cmp(&b.as_str()).then(number(a).total_cmp(&number(b))));
    (items.iter().all(Value::is_string) || items.iter().all(Value::is_number)).then_some(items)
}

fn slice<T>(items: &[T], from: i64, to: i64) -> &[T] {
    let length = items.len() as i64;
    let at = |index: i64| (if index < 0 { index + length } else { index }).clamp(0, length) as usize;
    items.get(at(from)..at(to)).unwrap_or_default()
}

fn substring(text: &str, from: i64, to: i64) -> Value {
    slice(&text.chars().collect::<Vec<_>>(), from, to).iter().collect::<String>().into()
}

/// Formats a time in UTC by a Go layout.
fn format_time(at: Millis, mut layout: &str) -> String {
    const PARTS: &str = "2006=%Y January=%B Jan=%b Monday=%A Mon=%a MST=UTC Z07:00=Z -07:00=+00:00 -0700=+0000 \
        002=%j 01=%m 02=%d 03=%I 04=%M 05=%S 06=%y 15=%H PM=%p 1=%-m 2=%-d 3=%-I 4=%-M 5=%-S";
    let parts: Vec<_> = PARTS.split(' ').filter_map(|part| part.split_once('=')).collect();
    let mut text = String::new();
    while let Some(first) = layout.chars().next() {
        let part = parts.iter().find(|(go, _)| layout.starts_with(go));
        match part {
            Some((_, format)) => text += &time::timestamp(at).strftime(format).to_string(),
            None => text.push(first),
        }
        layout = &layout[part.map_or(first.len_utf8(), |(go, _)| go.len())..];
    }
    text
}

/// Queries a document. A path that can match several values gives a list.
pub fn jsonpath(document: &Value, path: &str) -> Evaluated {
    // Each of these multiplies the time to parse or to match.
    let limits = [("..", 1), ("?", 1), ("$", 1), ("(", 2), (",", 3), ("[", 8)];
    if path.len() > 256 || limits.iter().any(|(mark, most)| path.matches(mark).count() > *most) {
        return Err(
            "the JSONPath exceeds the limit of 256 bytes, 8 brackets, 3 commas, one filter and one '..'"
                .into(),
        );
    }
    let found = document.query(path).map_err(|_| format!("{path:?} is not a valid JSONPath"))?;
    let fits = found.iter().try_fold(MAX_COST, |left, value| left.checked_sub(size(value)));
    fits.ok_or_else(|| format!("the matches of {path} exceed the limit of {} MiB", MAX_COST >> 20))?;
    match found.first() {
        _ if path.contains(['*', '?', ',', ':']) || path.contains("..") => {
            Ok(found.into_iter().cloned().collect())
        }
        Some(value) => Ok((*value).clone()),
        None => Err(format!("{path} matches nothing")),
    }
}
