//! Functions of lists.

use super::parameters::Rest;
use crate::expr::error::{Error, Result};
use crate::expr::printing::Style;
use crate::expr::value::{List, Value};
use crate::expr::{Env, STEP_COST};
use std::collections::BTreeSet;

functions! { env;
    "first" | "sprig.first" | "sprig.mustFirst"(list: List) => list.into_iter().next();
    "last" | "sprig.last" | "sprig.mustLast"(list: List) => list.into_iter().next_back();
    "take"(list: List, count: usize) => Value::from_iter(list.into_iter().take(count));
    "reverse" | "sprig.reverse" | "sprig.mustReverse"(list: List) => Value::from_iter(list.into_iter().rev());
    "concat" | "sprig.concat"(lists: Rest<List>) => Value::from_iter(lists.0.into_iter().flatten());
    "flatten"(list: List) => flatten(list);
    "uniq" | "sprig.uniq" | "sprig.mustUniq"(list: List) => unique(env, list)?;
    "join"(list: List, separator: Option<String>) => {
        let texts = list.iter().map(|element| element.printed(env)).collect::<Result<Vec<_>>>()?;
        join(env, &texts, &separator.unwrap_or_default())?
    };

    "sprig.list" | "sprig.tuple"(elements: Rest<Value>) => elements.0;
    "sprig.rest" | "sprig.mustRest"(list: List) => Value::from_iter(list.into_iter().skip(1));
    "sprig.initial" | "sprig.mustInitial"(list: List) => list[..list.len().saturating_sub(1)].to_vec();
    "sprig.append" | "sprig.mustAppend" | "sprig.push" | "sprig.mustPush"(list: List, element: Value) =>
        Value::from_iter(list.into_iter().chain([element]));
    "sprig.prepend" | "sprig.mustPrepend"(list: List, element: Value) =>
        Value::from_iter(Rest(list).after(element));
    "sprig.compact" | "sprig.mustCompact"(list: List) =>
        Value::from_iter(list.into_iter().filter(|element| !element.is_empty()));
    "sprig.without" | "sprig.mustWithout"(list: List, unwanted: Rest<Value>) => {
        env.spend_each(list.len(), unwanted.0.iter().map(Value::size).sum::<Result<usize>>()? / 8)?;
        Value::from_iter(list.into_iter().filter(|element| !unwanted.0.contains(element)))
    };
    "sprig.has" | "sprig.mustHas"(element: Value, list: Value) => match list.spelled() {
        Value::Nil => false,
        Value::List(list) => list.contains(&element),
        other => return Err(other.is_not("a list")),
    };
    "sprig.slice" | "sprig.mustSlice"(list: List, from: Option<usize>, to: Option<usize>) => {
        let part = list.get(from.unwrap_or(0)..to.unwrap_or(list.len()));
        part.ok_or(Error::OutOfRange("the slice"))?.to_vec()
    };
    "sprig.chunk" | "sprig.mustChunk"(size: usize, list: List) => match size {
        0 => return Err(Error::OutOfRange("a chunk size of 0")),
        _ => Value::from_iter(list.chunks(size).map(<[_]>::to_vec)),
    };
    "sprig.join"(separator: String, list: Value) => join(env, &texts(list), &separator)?;
    "sprig.toStrings"(list: Value) => Value::from_iter(texts(list));
    "sprig.sortAlpha"(list: Value) => {
        let mut texts = texts(list);
        texts.sort();
        Value::from_iter(texts)
    };

    "sprig.until"(stop: i64) => Value::from_iter(steps(env, 0, stop.into(), stop.signum())?);
    "sprig.untilStep"(start: i64, stop: i64, step: i64) => Value::from_iter(steps(env, start, stop.into(), step)?);
    "sprig.seq"(first: i64, second: Option<i64>, third: Option<i64>) => {
        let (start, step, end) = match (second, third) {
            (None, _) => (1, None, first),
            (Some(end), None) => (first, None, end),
            (step, Some(end)) => (first, step, end),
        };
        let direction = if end < start { -1 } else { 1 };
        let numbers = steps(env, start, i128::from(end) + i128::from(direction), step.unwrap_or(direction))?;
        numbers.map(|number| number.to_string()).collect::<Vec<_>>().join(" ")
    };
}

pub(super) fn flatten(list: List) -> List {
    fn collect(list: List, flat: &mut List) {
        for element in list {
            match element {
                Value::List(inner) => collect(inner, flat),
                Value::Item(item) if matches!(item.spelled, Value::List(_)) => {
                    collect(vec![item.spelled], flat)
                }
                other => flat.push(other),
            }
        }
    }
    let mut flat = List::new();
    collect(list, &mut flat);
    flat
}

fn unique(env: &Env, list: List) -> Result<List> {
    let mut seen = BTreeSet::new();
    let mut kept = List::new();
    for element in list {
        if seen.insert(element.json_text(env, Style::Raw)?) {
            kept.push(element);
        }
    }
    Ok(kept)
}

fn join(env: &Env, texts: &[String], separator: &str) -> Result<String> {
    env.spend_each(texts.len(), separator.len())?;
    Ok(texts.join(separator))
}

/// The elements as strings, without those that are nil. Sprig takes any other value as a list of one.
fn texts(list: Value) -> Vec<String> {
    let elements = match list.spelled() {
        Value::List(elements) => elements,
        _ => std::slice::from_ref(&list),
    };
    elements.iter().filter(|element| !element.is_nil()).map(Value::to_string).collect()
}

/// The numbers from `start` to before `stop`; none if the step leads away from it.
fn steps(env: &Env, start: i64, stop: i128, step: i64) -> Result<impl Iterator<Item = i64>> {
    let distance = (stop - i128::from(start)) * i128::from(step.signum());
    let count =
        u128::try_from(distance).map_or(0, |distance| distance.div_ceil(step.unsigned_abs().max(1).into()));
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    env.spend_each(count, STEP_COST)?;
    Ok(std::iter::successors(Some(start), move |number| number.checked_add(step)).take(count))
}
