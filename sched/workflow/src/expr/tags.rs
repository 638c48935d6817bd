//! Substitution of `{{…}}` tags. A substituted value is never searched for further tags.

use super::{Env, STEP_COST, clip, print};
use crate::time;
use serde_json::Value;

/// An unresolved tag with one of these prefixes is an error. Other tags may belong to another tool, and stay.
const REQUIRED: [&str; 5] = ["steps.", "tasks.", "inputs.", "item.", "workflow."];

/// The contents of the innermost tags in a text.
pub(crate) fn tags(text: &str) -> impl Iterator<Item = &str> {
    let closed = text.split_inclusive("}}").filter_map(|part| part.strip_suffix("}}"));
    closed.filter_map(|part| Some(part.rsplit_once("{{")?.1.trim()))
}

impl Env<'_> {
    /// The text with its tags substituted. An unknown tag stays as it is, unless it is an expression or has a required prefix.
    pub fn render(&self, text: &str) -> Result<String, String> {
        self.charge(text.len())?;
        let mut rendered = String::new();
        // Where the tags that are still open begin in `rendered`. A tag's name may contain a tag.
        let mut open = Vec::new();
        for part in text.split_inclusive("}}") {
            let mut starts: Vec<_> = part.rmatch_indices("{{").map(|(at, _)| rendered.len() + at).collect();
            starts.reverse();
            open.append(&mut starts);
            rendered += part;
            let Some(start) = open.pop().filter(|_| part.ends_with("}}")) else { continue };
            if let Some(value) = self.resolve(&rendered[start + 2..rendered.len() - 2])? {
                self.charge(value.len())?;
                rendered.replace_range(start.., &value);
            }
        }
        Ok(rendered)
    }

    /// Renders every string and key in a JSON value.
    pub(crate) fn render_json(&self, value: &Value) -> Result<Value, String> {
        match value {
            Value::String(text) => self.render(text).map(Value::String),
            Value::Array(items) => items.iter().map(|item| self.render_json(item)).collect(),
            Value::Object(map) => {
                map.iter().map(|(key, value)| Ok((self.render(key)?, self.render_json(value)?))).collect()
            }
            other => Ok(other.clone()),
        }
    }

    pub(crate) fn render_optional(&self, text: Option<&str>) -> Result<Option<String>, String> {
        text.map(|text| self.render(text)).transpose()
    }

    pub(crate) fn integer<T: std::str::FromStr>(
        &self,
        field: &str,
        text: Option<&str>,
    ) -> Result<Option<T>, String> {
        let parse = |text: String| {
            text.trim().parse().map_err(|_| format!("{field}: {text:?} is not a valid integer"))
        };
        self.render_optional(text)?.map(parse).transpose()
    }

    pub(crate) fn duration(&self, text: Option<&str>) -> Result<Option<time::Millis>, String> {
        self.render_optional(text)?
            .filter(|text| !text.is_empty())
            .map(|text| time::parse_duration(&text))
            .transpose()
    }

    fn resolve(&self, tag: &str) -> Result<Option<String>, String> {
        self.charge(STEP_COST + tag.len())?;
        let tag = tag.trim();
        let value = match tag.strip_prefix('=') {
            Some(source) => self.printed(source)?,
            None => (self.lookup)(tag).as_ref().map(print),
        };
        if value.is_none() && (tag.starts_with('=') || REQUIRED.iter().any(|prefix| tag.starts_with(prefix)))
        {
            return Err(format!("failed to resolve {{{{{}}}}}", clip(tag, 200)));
        }
        Ok(value)
    }
}
