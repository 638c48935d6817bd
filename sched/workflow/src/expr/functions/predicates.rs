//! Functions that evaluate a predicate for the elements of a list, and sorting.

use super::parameters::{Predicate, typed};
use crate::expr::error::{Error, Result};
use crate::expr::operators::Operator;
use crate::expr::value::{List, Map, Value};
use std::collections::BTreeMap;

functions! { env;
    "all"(list: List, test: Predicate) => position(&list, 0..list.len(), &test, false)?.is_none();
    "any"(list: List, test: Predicate) => position(&list, 0..list.len(), &test, true)?.is_some();
    "none"(list: List, test: Predicate) => position(&list, 0..list.len(), &test, true)?.is_none();
    "one"(list: List, test: Predicate) => count(list, Some(test))? == 1;
    "count"(list: List, test: Option<Predicate>) => count(list, test)?;
    "find"(list: List, test: Predicate) =>
        position(&list, 0..list.len(), &test, true)?.map(|index| list[index].clone());
    "findLast"(list: List, test: Predicate) =>
        position(&list, (0..list.len()).rev(), &test, true)?.map(|index| list[index].clone());
    "findIndex"(list: List, test: Predicate) => position(&list, 0..list.len(), &test, true)?;
    "findLastIndex"(list: List, test: Predicate) => position(&list, (0..list.len()).rev(), &test, true)?;
    "filter"(list: List, test: Predicate) => filter(list, &test)?;
    "map"(list: List, result: Predicate) => map(list, Some(result))?;
    "sum"(list: List, term: Option<Predicate>) =>
        map(list, term)?.iter().try_fold(Value::Int(0), |sum, term| Operator::Add.apply(env, &sum, term))?;
    "reduce"(list: List, step: Predicate<3>, initial: Option<Value>) => reduce(list, &step, initial)?;
    "groupBy"(list: List, key: Predicate) => group(list, key)?;
    "sort"(list: List, order: Option<Order>) => sort(list, None, order)?;
    "sortBy"(list: List, key: Predicate, order: Option<Order>) => sort(list, Some(key), order)?;
}

#[derive(PartialEq)]
enum Order {
    Ascending,
    Descending,
}

typed! {
    Order, "'asc' or 'desc'", |value| match value.text()? {
        "asc" => Some(Order::Ascending),
        "desc" => Some(Order::Descending),
        _ => None,
    };
}

/// The first of `indices` at which the test gives `wanted`.
fn position(
    list: &[Value],
    indices: impl Iterator<Item = usize>,
    test: &Predicate,
    wanted: bool,
) -> Result<Option<usize>> {
    for index in indices {
        if test.apply([list[index].clone(), index.into()])?.boolean()? == wanted {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

fn map(list: List, result: Option<Predicate>) -> Result<List> {
    let Some(result) = result else { return Ok(list) };
    list.into_iter().enumerate().map(|(index, element)| result.apply([element, index.into()])).collect()
}

fn count(list: List, test: Option<Predicate>) -> Result<usize> {
    map(list, test)?.iter().map(|result| result.boolean().map(usize::from)).sum()
}

fn filter(list: List, test: &Predicate) -> Result<List> {
    let mut kept = List::new();
    for (index, element) in list.into_iter().enumerate() {
        if test.apply([element.clone(), index.into()])?.boolean()? {
            kept.push(element);
        }
    }
    Ok(kept)
}

fn reduce(list: List, step: &Predicate<3>, initial: Option<Value>) -> Result<Value> {
    let mut elements = list.into_iter().enumerate();
    let first = initial.or_else(|| Some(elements.next()?.1));
    let empty =
        || Error::Type { expected: "an initial value for reduce", found: "only an empty list".into() };
    elements
        .try_fold(first.ok_or_else(empty)?, |sum, (index, element)| step.apply([element, index.into(), sum]))
}

fn group(list: List, key: Predicate) -> Result<Map> {
    let mut groups = BTreeMap::<_, List>::new();
    for (key, element) in map(list.clone(), Some(key))?.iter().zip(list) {
        groups.entry(key.key()?).or_default().push(element);
    }
    Ok(groups.into_iter().map(|(key, group)| (key, group.into())).collect())
}

fn sort(list: List, key: Option<Predicate>, order: Option<Order>) -> Result<Value> {
    let keys = map(list.clone(), key)?;
    // The standard library's sort may panic unless the order is total, so the keys must be of one kind.
    let as_text = keys.iter().all(|key| key.text().is_some());
    let keys: List = if as_text { keys } else { keys.into_iter().map(Value::into_spelled).collect() };
    if let Some(odd) = keys.iter().find(|key| keys.len() > 1 && key.compare(&keys[0]).is_none()) {
        return Err(odd.is_not("only strings, only numbers, only times or only durations to sort"));
    }
    let mut pairs: Vec<_> = keys.into_iter().zip(list).collect();
    let as_floats = !as_text && pairs.iter().any(|(key, _)| key.float().is_some() && key.int().is_none());
    pairs.sort_by(|(a, _), (b, _)| {
        let ascending = if as_floats { a.float().partial_cmp(&b.float()) } else { a.compare(b) };
        let ascending = ascending.unwrap_or(std::cmp::Ordering::Equal);
        if order == Some(Order::Descending) { ascending.reverse() } else { ascending }
    });
    Ok(pairs.into_iter().map(|(_, element)| element).collect())
}
