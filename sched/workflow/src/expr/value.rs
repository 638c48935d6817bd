//! The values of expressions, their equality and their order.

use super::STEP_COST;
use super::error::{Error, Result};
use k8s_openapi::jiff::{SignedDuration, Zoned, tz::TimeZone};
use serde_json::Value as Json;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// As deep as JSON is read. Every walk over a value recurses.
const MAX_DEPTH: usize = 128;

pub(super) type List = Vec<Value>;
pub(super) type Map = BTreeMap<String, Value>;

#[derive(Clone, Debug, Default)]
pub(super) enum Value {
    #[default]
    Nil,
    Bool(bool),
    Int(i64),
    /// An integer from JSON above `i64::MAX`. It computes as a float, but keeps its digits.
    Large(u64),
    Float(f64),
    /// A month or a weekday: a number that `string` prints by its name.
    Named(i8, &'static str),
    Text(String),
    Item(Box<Item>),
    List(List),
    Map(Map),
    Time(Box<Zoned>),
    /// Nanoseconds.
    Duration(i64),
    Zone(TimeZone),
}

/// A loop's item or one of its fields. It is a string, and where a string would fail or never match, the JSON
/// value that the string spells.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub text: String,
    pub spelled: Value,
}

impl Value {
    pub(super) fn item(text: String) -> Self {
        match serde_json::from_str(&text) {
            Ok(Json::String(_)) | Err(_) => Self::Text(text),
            Ok(json) => Self::Item(Box::new(Item { text, spelled: json.into() })),
        }
    }

    /// The value that an item spells, and any other value itself.
    pub(super) fn spelled(&self) -> &Self {
        if let Self::Item(item) = self { &item.spelled } else { self }
    }

    pub(crate) fn into_spelled(self) -> Self {
        if let Self::Item(item) = self { item.spelled } else { self }
    }

    pub(crate) fn is_nil(&self) -> bool {
        matches!(self, Self::Nil)
    }

    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Item(item) => Some(&item.text),
            _ => None,
        }
    }

    pub(super) fn int(&self) -> Option<i64> {
        match *self.spelled() {
            Self::Int(number) => Some(number),
            Self::Named(number, _) => Some(number.into()),
            _ => None,
        }
    }

    /// Any number, as a float.
    pub(super) fn float(&self) -> Option<f64> {
        match *self.spelled() {
            Self::Float(number) => Some(number),
            Self::Large(number) => Some(number as f64),
            _ => self.int().map(|number| number as f64),
        }
    }

    /// Any number in the range of integers, without its fraction.
    pub(super) fn truncated(&self) -> Option<i64> {
        let fits = |number: &f64| number.abs() < i64::MAX as f64;
        self.int().or_else(|| Some(self.float().filter(fits)? as i64))
    }

    /// An integer, or a float without a fraction, such as the result of `4 / 2`.
    pub(super) fn whole(&self) -> Option<i64> {
        self.truncated().filter(|_| self.float().is_some_and(|number| number.fract() == 0.0))
    }

    pub(super) fn boolean(&self) -> Result<bool> {
        match self.spelled() {
            Self::Bool(value) => Ok(*value),
            _ => Err(self.is_not("true or false")),
        }
    }

    pub(crate) fn is_not(&self, expected: &'static str) -> Error {
        Error::Type { expected, found: self.brief() }
    }

    /// Whether Sprig takes the value as absent.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Nil | Self::Bool(false) | Self::Duration(0) => true,
            Self::Text(text) => text.is_empty(),
            Self::Item(_) => false,
            Self::List(items) => items.is_empty(),
            Self::Map(map) => map.is_empty(),
            other => other.float() == Some(0.0),
        }
    }

    /// The name that `type` gives.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Bool(_) => "bool",
            Self::Int(_) | Self::Named(..) => "int",
            Self::Float(_) | Self::Large(_) => "float",
            Self::Text(_) | Self::Item(_) => "string",
            Self::List(_) => "array",
            Self::Map(_) => "map",
            Self::Time(_) => "time.Time",
            Self::Duration(_) => "time.Duration",
            Self::Zone(_) => "time.Location",
        }
    }

    /// The cost of producing the value. Fails if the value is nested too deeply.
    pub(super) fn size(&self) -> Result<usize> {
        self.size_within(MAX_DEPTH).ok_or(Error::Limit { limit: MAX_DEPTH, unit: "nested lists and maps" })
    }

    fn size_within(&self, levels: usize) -> Option<usize> {
        let inner = |value: &Self| value.size_within(levels.checked_sub(1)?);
        let content = match self {
            Self::Text(text) => text.len(),
            Self::Item(item) => item.text.len() + item.spelled.size_within(levels)?,
            Self::List(items) => items.iter().map(inner).sum::<Option<_>>()?,
            Self::Map(map) => {
                map.iter().map(|(key, value)| Some(key.len() + inner(value)?)).sum::<Option<_>>()?
            }
            _ => 0,
        };
        Some(STEP_COST + content)
    }

    /// The order of two strings, numbers, times or durations.
    pub(super) fn compare(&self, other: &Self) -> Option<Ordering> {
        if let Some((a, b)) = self.text().zip(other.text()) {
            return Some(a.cmp(b));
        }
        match (self.spelled(), other.spelled()) {
            (Self::Time(a), Self::Time(b)) => Some(a.cmp(b)),
            (Self::Duration(a), Self::Duration(b)) => Some(a.cmp(b)),
            (Self::Large(a), Self::Large(b)) => Some(a.cmp(b)),
            _ => match self.int().zip(other.int()) {
                Some((a, b)) => Some(a.cmp(&b)),
                None => self.float()?.partial_cmp(&other.float()?),
            },
        }
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        if let Some(order) = self.compare(other) {
            return order.is_eq();
        }
        match (self.spelled(), other.spelled()) {
            (Self::Nil, Self::Nil) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::List(a), Self::List(b)) => a == b,
            (Self::Map(a), Self::Map(b)) => a == b,
            (Self::Zone(a), Self::Zone(b)) => a.iana_name() == b.iana_name(),
            _ => false,
        }
    }
}

/// The nanoseconds of a duration, which has a range of 292 years as in Go.
pub(super) fn nanoseconds(duration: SignedDuration) -> Result<i64> {
    duration.as_nanos().try_into().map_err(|_| Error::OutOfRange("the duration"))
}

impl From<Json> for Value {
    fn from(json: Json) -> Self {
        match json {
            Json::Null => Self::Nil,
            Json::Bool(value) => Self::Bool(value),
            Json::Number(number) => {
                let integer = number.as_i64().map(Self::Int).or(number.as_u64().map(Self::Large));
                integer.unwrap_or_else(|| number.as_f64().into())
            }
            Json::String(text) => Self::Text(text),
            Json::Array(items) => items.into_iter().collect(),
            Json::Object(map) => Self::Map(map.into_iter().map(|(key, value)| (key, value.into())).collect()),
        }
    }
}

macro_rules! conversions {
    ($($from:ty => $convert:expr,)*) => {$(
        impl From<$from> for Value {
            fn from(value: $from) -> Self {
                ($convert)(value)
            }
        }
    )*};
}

conversions! {
    bool => Self::Bool,
    i64 => Self::Int,
    usize => |count| Self::Int(count as i64),
    f64 => Self::Float,
    String => Self::Text,
    &str => |text: &str| Self::Text(text.into()),
    List => Self::List,
    Map => Self::Map,
    Zoned => |time| Self::Time(Box::new(time)),
    TimeZone => Self::Zone,
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Nil, Into::into)
    }
}

impl<T: Into<Value>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self::List(items.into_iter().map(Into::into).collect())
    }
}
