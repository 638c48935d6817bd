//! JSON, read without losing sight of duplicate keys.

use super::{Document, Duplicate, Error, MAX_DUPLICATES, Path, scalar, too_deep};
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::fmt;

pub(super) fn read_one(bytes: &[u8]) -> serde_json::Result<Document> {
    serde_json::from_slice(bytes).map(|Read(document)| document)
}

pub(super) fn read_all(text: &str) -> Result<Vec<Document>, Error> {
    let documents = serde_json::Deserializer::from_str(text).into_iter().zip(1..).map(|(read, document)| {
        let Read(mut read) = read.map_err(|error| Error { document, format: "JSON", why: explain(error) })?;
        simplify_numbers(&mut read.value);
        Ok(read)
    });
    documents.collect()
}

pub(super) fn explain(error: serde_json::Error) -> String {
    let why = error.to_string();
    if why.starts_with("recursion limit") { too_deep() } else { why }
}

/// kubectl sends `2.0` as `2`.
fn simplify_numbers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            *value = number.as_f64().map(scalar::number).unwrap_or_default();
        }
        Value::Array(items) => items.iter_mut().for_each(simplify_numbers),
        Value::Object(fields) => fields.values_mut().for_each(simplify_numbers),
        _ => {}
    }
}

struct Read(Document);

impl<'de> Deserialize<'de> for Read {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut duplicates = Vec::new();
        let value = Node { path: Path::Root, duplicates: &mut duplicates }.deserialize(deserializer)?;
        Ok(Self(Document { value, duplicates }))
    }
}

struct Node<'a> {
    path: Path<'a>,
    duplicates: &'a mut Vec<Duplicate>,
}

impl<'de> DeserializeSeed<'de> for Node<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Node<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        loop {
            let node = Node { path: Path::Item(&self.path, list.len()), duplicates: self.duplicates };
            let Some(item) = items.next_element_seed(node)? else { return Ok(Value::Array(list)) };
            list.push(item);
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = fields.next_key::<String>()? {
            let path = Path::Field(&self.path, &key);
            if map.contains_key(&key) && self.duplicates.len() < MAX_DUPLICATES {
                self.duplicates.push(Duplicate { path: path.to_string(), line: None });
            }
            let value = fields.next_value_seed(Node { path, duplicates: self.duplicates })?;
            map.insert(key, value);
        }
        Ok(Value::Object(map))
    }
}
