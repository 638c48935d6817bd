//! Loop items and aggregated outputs. Numbers keep the text that they were written with.

use crate::expr::{clip, print};
use crate::spec::items;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// How much of an item appears in its node's name.
const LABEL_BYTES: usize = 256;

#[derive(Clone, Default)]
pub(super) struct Item {
    /// The item, or each field of a map, is a string wherever its parsed value would print differently.
    value: Value,
    /// The JSON of a map with such a field.
    whole: Option<String>,
}

impl From<Value> for Item {
    fn from(value: Value) -> Self {
        Self { value, whole: None }
    }
}

impl Item {
    /// The items of a JSON list.
    pub(super) fn parse_list(json: &str) -> serde_json::Result<Vec<Self>> {
        serde_json::from_str::<Vec<&RawValue>>(json)?.into_iter().map(Self::parse).collect()
    }

    fn parse(raw: &RawValue) -> serde_json::Result<Self> {
        if !raw.get().starts_with('{') {
            return exact(raw).map(Self::from);
        }
        // Argo sorts the keys of an item, and not those of the maps inside it.
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(raw.get())?;
        let whole = without_spaces(&serde_json::to_string(&fields)?);
        let fields = fields.into_iter().map(|(key, raw)| Ok((key, exact(raw)?)));
        let value = fields.collect::<serde_json::Result<Value>>()?;
        Ok(Self { whole: (whole != print(&value)).then_some(whole), value })
    }

    /// `{{item}}`
    pub(super) fn text(&self) -> String {
        self.whole.clone().unwrap_or_else(|| print(&self.value))
    }

    /// `{{item.KEY}}`
    pub(super) fn field(&self, key: &str) -> Option<String> {
        self.value.get(key).map(print)
    }

    /// Its size in a JSON list.
    pub(super) fn bytes(&self) -> usize {
        1 + self.whole.as_ref().map_or_else(|| self.value.to_string().len(), String::len)
    }

    /// What the item adds to its task's name: `(0:value)` or `(0:key:value,…)`.
    pub(super) fn label(&self, index: usize) -> String {
        let text = match &self.value {
            Value::Object(map) => {
                let mut fields: Vec<_> =
                    map.iter().map(|(key, value)| format!("{key}:{}", print(value))).collect();
                fields.sort();
                fields.join(",")
            }
            other => print(other),
        };
        format!("({index}:{})", clip(&text, LABEL_BYTES).replace(['(', ')'], ""))
    }
}

/// The record of a loop's items.
pub(crate) fn to_record(list: Vec<Item>) -> Value {
    let mut texts = Map::new();
    let mut values = Vec::new();
    for (index, item) in list.into_iter().enumerate() {
        texts.extend(item.whole.map(|whole| (index.to_string(), whole.into())));
        values.push(item.value);
    }
    let mut record = json!({"items": values});
    if !texts.is_empty() {
        record["texts"] = texts.into();
    }
    record
}

pub(super) fn count(record: &Value) -> usize {
    items(&record["items"]).len()
}

pub(super) fn get(record: &Value, index: usize) -> Option<Item> {
    let whole = record["texts"][index.to_string()].as_str().map(Into::into);
    Some(Item { value: record["items"].get(index)?.clone(), whole })
}

/// A value that prints as the JSON is written.
fn exact(raw: &RawValue) -> serde_json::Result<Value> {
    if raw.get().starts_with('"') {
        return serde_json::from_str(raw.get());
    }
    let text = without_spaces(raw.get());
    let parsed = serde_json::from_str::<Value>(&text).ok();
    Ok(parsed.filter(|value| print(value) == text).unwrap_or(text.into()))
}

/// The text without the spaces between its tokens, if it is JSON.
pub(super) fn as_json(text: &str) -> Option<String> {
    serde_json::from_str::<&RawValue>(text).ok().map(|raw| without_spaces(raw.get()))
}

fn without_spaces(json: &str) -> String {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let keeps = |c: &char| {
        is_quoted ^= *c == '"' && !is_escaped;
        is_escaped = *c == '\\' && !is_escaped;
        is_quoted || !c.is_ascii_whitespace()
    };
    json.chars().filter(keeps).collect()
}
