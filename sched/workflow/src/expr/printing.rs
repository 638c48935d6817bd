//! Values as text, in the two forms that Go has: JSON, and the plain form of `string`.

use super::error::Result;
use super::value::Value;
use super::{Env, clip, duration, layout};
use serde_json::Value as Json;
use std::fmt;

/// The variants of JSON that Go's encoder writes.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    /// With `<`, `>` and `&` escaped.
    Compact,
    /// Compact, and indented by two spaces.
    Indented,
    /// Compact, without those escapes.
    Raw,
}

impl Value {
    /// The text that a tag prints: strings and times bare, everything else as JSON.
    pub(super) fn printed(&self, env: &Env) -> Result<String> {
        match self.bare() {
            Some(text) => Ok(text),
            None => self.json_text(env, Style::Compact),
        }
    }

    pub(super) fn json_text(&self, env: &Env, style: Style) -> Result<String> {
        let mut writer = Writer { env, style, text: String::new() };
        writer.value(self, 0)?;
        Ok(writer.text)
    }

    pub(crate) fn into_json(self) -> Result<Json> {
        Ok(match self {
            Self::Nil => Json::Null,
            Self::Bool(value) => value.into(),
            Self::Int(number) | Self::Duration(number) => number.into(),
            Self::Large(number) => number.into(),
            Self::Named(number, _) => number.into(),
            // Go writes 2.0 as 2. Larger floats would gain digits as integers.
            Self::Float(number) if number.fract() == 0.0 && number.abs() < 1e15 => (number as i64).into(),
            Self::Float(number) => finite(number)?.into(),
            Self::Text(_) | Self::Item(_) | Self::Time(_) | Self::Zone(_) => self.bare().into(),
            Self::List(items) => items.into_iter().map(Self::into_json).collect::<Result<_>>()?,
            Self::Map(map) => {
                map.into_iter().map(|(key, value)| Ok((key, value.into_json()?))).collect::<Result<_>>()?
            }
        })
    }

    /// The text of a value that is a string in JSON.
    fn bare(&self) -> Option<String> {
        match self {
            Self::Time(time) => Some(layout::format(time, layout::RFC3339_NANO)),
            Self::Zone(_) => Some(self.to_string()),
            _ => self.text().map(String::from),
        }
    }

    /// The start of the value, for a message.
    pub(super) fn brief(&self) -> String {
        match self {
            Self::Nil => "nil".into(),
            Self::List(_) => "a list".into(),
            Self::Map(_) => "a map".into(),
            _ => self.text().map_or_else(|| self.to_string(), |text| format!("{:?}", clip(text, 60))),
        }
    }

    /// The value as a key of a map.
    pub(super) fn key(&self) -> Result<String> {
        match self {
            Self::List(_) | Self::Map(_) => Err(self.is_not("a string or a number as a key")),
            Self::Float(number) => Ok(number.to_string()),
            _ => Ok(self.to_string()),
        }
    }
}

/// Go's `%v`.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let gap = |index| if index == 0 { "" } else { " " };
        match self {
            Self::Nil => f.write_str("<nil>"),
            Self::Bool(value) => value.fmt(f),
            Self::Int(number) => number.fmt(f),
            Self::Large(number) => number.fmt(f),
            Self::Float(number) if number.is_infinite() => {
                f.write_str(if *number > 0.0 { "+Inf" } else { "-Inf" })
            }
            Self::Float(number) => match scientific(*number) {
                Some((digits, power @ (..-4 | 6..))) => write!(f, "{digits}e{power:+03}"),
                _ => number.fmt(f),
            },
            Self::Named(_, name) => f.write_str(name),
            Self::Text(text) => f.write_str(text),
            Self::Item(item) => f.write_str(&item.text),
            Self::List(items) => {
                f.write_str("[")?;
                items.iter().enumerate().try_for_each(|(index, item)| write!(f, "{}{item}", gap(index)))?;
                f.write_str("]")
            }
            Self::Map(map) => {
                f.write_str("map[")?;
                let mut entries = map.iter().enumerate();
                entries.try_for_each(|(index, (key, value))| write!(f, "{}{key}:{value}", gap(index)))?;
                f.write_str("]")
            }
            Self::Time(time) => f.write_str(&layout::format(time, "2006-01-02 15:04:05.999999999 -0700 MST")),
            Self::Duration(nanoseconds) => f.write_str(&duration::format(*nanoseconds)),
            Self::Zone(zone) => f.write_str(zone.iana_name().unwrap_or_default()),
        }
    }
}

/// The shortest digits of a finite number, and its power of ten.
fn scientific(number: f64) -> Option<(String, i32)> {
    let text = format!("{number:e}");
    let (digits, power) = text.split_once('e')?;
    Some((digits.into(), power.parse().ok()?))
}

fn finite(number: f64) -> Result<f64> {
    if number.is_finite() { Ok(number) } else { Err(Value::Float(number).is_not("a finite number")) }
}

struct Writer<'a> {
    env: &'a Env<'a>,
    style: Style,
    text: String,
}

impl Writer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match value {
            Value::Nil => self.text += "null",
            Value::Named(number, _) => self.text += &number.to_string(),
            Value::Duration(number) => self.text += &number.to_string(),
            Value::Float(number) => match scientific(finite(*number)?) {
                Some((digits, power @ (..-6 | 21..))) => self.text += &format!("{digits}e{power:+}"),
                _ => self.text += &number.to_string(),
            },
            Value::List(items) => self.entries(['[', ']'], items.iter().map(|item| (None, item)), depth)?,
            Value::Map(map) => {
                self.entries(['{', '}'], map.iter().map(|(key, value)| (Some(key.as_str()), value)), depth)?;
            }
            other => match other.bare() {
                Some(text) => self.string(&text)?,
                None => self.text += &other.to_string(),
            },
        }
        Ok(())
    }

    fn entries<'v>(
        &mut self,
        [open, close]: [char; 2],
        entries: impl ExactSizeIterator<Item = (Option<&'v str>, &'v Value)>,
        depth: usize,
    ) -> Result<()> {
        let count = entries.len();
        self.text.push(open);
        for (index, (key, value)) in entries.enumerate() {
            self.line(depth + 1)?;
            if let Some(key) = key {
                self.string(key)?;
                self.text += if self.style == Style::Indented { ": " } else { ":" };
            }
            self.value(value, depth + 1)?;
            if index + 1 < count { self.text.push(',') } else { self.line(depth)? }
        }
        self.text.push(close);
        Ok(())
    }

    fn line(&mut self, depth: usize) -> Result<()> {
        if self.style == Style::Indented {
            self.env.spend(2 * depth)?;
            self.text.push('\n');
            self.text += &"  ".repeat(depth);
        }
        Ok(())
    }

    fn string(&mut self, text: &str) -> Result<()> {
        self.text.push('"');
        for c in text.chars() {
            let is_markup = matches!(c, '<' | '>' | '&') && self.style != Style::Raw;
            match c {
                '"' | '\\' | '\n' | '\r' | '\t' => self.text.extend(c.escape_default()),
                '\x08' => self.text += "\\b",
                '\x0c' => self.text += "\\f",
                _ if is_markup || matches!(c, ..' ' | '\u{2028}' | '\u{2029}') => {
                    self.env.spend(6)?;
                    self.text += &format!("\\u{:04x}", u32::from(c));
                }
                _ => self.text.push(c),
            }
        }
        self.text.push('"');
        Ok(())
    }
}
