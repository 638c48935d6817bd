//! Functions of maps. Values are immutable: `sprig.set` and the like give a changed copy.

use super::parameters::{Rest, Typed};
use crate::expr::error::Result;
use crate::expr::operators::member;
use crate::expr::value::{List, Map, Value};
use std::collections::BTreeSet;

functions! { env;
    "get"(container: Value, key: Value) => member(&container, &[key]);
    "keys"(map: Map) => Value::from_iter(map.into_keys());
    "values" | "sprig.values"(map: Map) => Value::from_iter(map.into_values());
    "toPairs"(map: Map) => Value::from_iter(map.into_iter().map(|(key, value)| vec![key.into(), value]));
    "fromPairs"(pairs: List) => pairs.iter().map(entry).collect::<Result<Map>>()?;

    "sprig.dict"(keys_and_values: Rest<Value>) => {
        let entry = |pair: &[Value]| (pair[0].to_string(), pair.get(1).cloned().unwrap_or("".into()));
        Map::from_iter(keys_and_values.0.chunks(2).map(entry))
    };
    "sprig.get"(map: Map, key: String) => map.get(&key).cloned().unwrap_or("".into());
    "sprig.hasKey"(map: Map, key: String) => map.contains_key(&key);
    "sprig.set"(map: Map, key: String, value: Value) => Map::from_iter(map.into_iter().chain([(key, value)]));
    "sprig.unset"(map: Map, key: String) => omit(map, vec![key]);
    "sprig.omit"(map: Map, keys: Rest<String>) => omit(map, keys.0);
    "sprig.pick"(map: Map, keys: Rest<String>) => {
        let keys = BTreeSet::from_iter(keys.0);
        Map::from_iter(map.into_iter().filter(|(key, _)| keys.contains(key)))
    };
    "sprig.keys"(maps: Rest<Map>) => Value::from_iter(maps.0.into_iter().flat_map(Map::into_keys));
    "sprig.pluck"(key: String, maps: Rest<Map>) =>
        Value::from_iter(maps.0.into_iter().filter_map(|mut map| map.remove(&key)));
    "sprig.merge" | "sprig.mustMerge"(map: Map, others: Rest<Map>) =>
        others.0.into_iter().fold(map, |map, other| merge(map, other, Winner::First));
    "sprig.mergeOverwrite" | "sprig.mustMergeOverwrite"(map: Map, others: Rest<Map>) =>
        others.0.into_iter().fold(map, |map, other| merge(map, other, Winner::Last));
    "sprig.dig"(key: String, key_or_default: Value, default_or_map: Value, rest: Rest<Value>) =>
        dig([key.into(), key_or_default, default_or_map].into_iter().chain(rest.0).collect())?;
}

fn entry(pair: &Value) -> Result<(String, Value)> {
    match pair.spelled() {
        Value::List(pair) if pair.len() == 2 => Ok((pair[0].key()?, pair[1].clone())),
        other => Err(other.is_not("a list of a key and a value")),
    }
}

fn omit(mut map: Map, keys: Vec<String>) -> Map {
    for key in keys {
        map.remove(&key);
    }
    map
}

#[derive(Clone, Copy, PartialEq)]
enum Winner {
    /// Unless its value is empty.
    First,
    Last,
}

fn merge(mut map: Map, other: Map, winner: Winner) -> Map {
    for (key, new) in other {
        let merged = match (map.remove(&key), new) {
            (Some(Value::Map(old)), Value::Map(new)) => merge(old, new, winner).into(),
            (None, Value::Nil) if winner == Winner::First => continue,
            (Some(old), new) if winner == Winner::First && (!old.is_empty() || new.is_nil()) => old,
            (_, new) => new,
        };
        map.insert(key, merged);
    }
    map
}

/// The arguments are keys, a default and a map.
fn dig(mut arguments: List) -> Result<Value> {
    let mut found = arguments.pop().unwrap_or_default();
    let default = arguments.pop().unwrap_or_default();
    for key in arguments {
        let mut map = Map::convert(found).map_err(|other| other.is_not("a map to dig in"))?;
        let Some(inner) = map.remove(&key.key()?) else { return Ok(default) };
        found = inner;
    }
    Ok(found)
}
