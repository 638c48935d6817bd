//! Workflow variables in expressions. The lookup knows them by dotted names; expressions see nested maps.

use super::error::Result;
use super::operators::member;
use super::value::{Map, Value};
use super::{Env, print};
use crate::time::Millis;
use k8s_openapi::jiff::{Timestamp, tz::TimeZone};
use serde_json::{Value as Json, json};

/// No variable's name has more parts.
const NAME_PARTS: usize = 8;
/// The lookup gives a time as a map with this key and a number of milliseconds.
const TIME: &str = "$time";

/// What a name such as `inputs.parameters` stands for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    /// The map of its members.
    Whole,
    /// The JSON text that a tag prints, where only a string can be used.
    Text,
}

/// A time, as a lookup gives it.
pub(crate) fn time_value(at: Millis) -> Json {
    json!({TIME: at})
}

impl Env<'_> {
    /// Looks up the longest dotted name that exists, and takes the remaining keys from its value.
    pub(super) fn variable(&self, root: &str, keys: &[Value], form: Form) -> Result<Value> {
        if let ("$env", [root, keys @ ..]) = (root, keys) {
            return self.dotted(&root.key()?, keys, form);
        }
        self.dotted(root, keys, form)
    }

    fn dotted(&self, root: &str, keys: &[Value], form: Form) -> Result<Value> {
        let mut names = vec![root.to_owned()];
        for key in keys.iter().take(NAME_PARTS).map_while(|key| key.key().ok()) {
            names.push(format!("{}.{key}", names[names.len() - 1]));
        }
        for (length, name) in names.iter().enumerate().rev() {
            let rest = &keys[length..];
            let whole = if rest.is_empty() && form == Form::Whole { self.whole(name)? } else { None };
            if let Some(map) = whole {
                return Ok(map);
            }
            if let Some(value) = self.named(name)? {
                return Ok(if rest.is_empty() { value } else { member(&value, rest) });
            }
        }
        Ok(Value::Nil)
    }

    fn named(&self, name: &str) -> Result<Option<Value>> {
        let Some(json) = (self.lookup)(name) else { return Ok(None) };
        let value = match json[TIME].as_i64().and_then(|at| Timestamp::from_millisecond(at).ok()) {
            _ if name == "item" || name.starts_with("item.") => Value::item(print(&json)),
            Some(at) => at.to_zoned(TimeZone::UTC).into(),
            None => json.into(),
        };
        self.spend(value.size()?)?;
        Ok(Some(value))
    }

    /// The members of a name that has some. Those of an item are its fields, as in Argo.
    fn whole(&self, name: &str) -> Result<Option<Value>> {
        if name != "item" {
            return self.named(&format!("{name}.*"));
        }
        let Some(Value::Item(item)) = self.named(name)? else { return Ok(None) };
        let Value::Map(spelled) = item.spelled else { return Ok(None) };
        let mut fields = Map::new();
        for key in spelled.into_keys() {
            self.spend(item.text.len())?;
            // A string that holds a JSON map has no fields.
            let Some(field) = self.named(&format!("item.{key}"))? else { return Ok(None) };
            fields.insert(key, field);
        }
        Ok(Some(fields.into()))
    }
}
