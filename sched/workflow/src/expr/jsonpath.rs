//! JSONPath as Argo reads it, on top of a library that implements RFC 9535.

use super::STEP_COST;
use super::error::{Error, Result};
use crate::limits::MAX_COST;
use jsonpath_rust::JsonPath;
use serde_json::Value as Json;

const MAX_PATH_BYTES: usize = 256;
/// Each of these multiplies the time to parse or to match.
const MAX_MARKS: [(&str, usize, &str); 6] = [
    ("..", 1, "'..' in a JSONPath"),
    ("?", 1, "filter in a JSONPath"),
    ("$", 1, "'$' in a JSONPath"),
    ("(", 2, "parentheses in a JSONPath"),
    (",", 3, "commas in a JSONPath"),
    ("[", 8, "brackets in a JSONPath"),
];

/// Queries a document. A path that can match several values gives a list.
pub(super) fn query(document: &Json, path: &str) -> Result<Json> {
    if path.len() > MAX_PATH_BYTES {
        return Err(Error::Limit { limit: MAX_PATH_BYTES, unit: "bytes in a JSONPath" });
    }
    let syntax = without_quoted(path);
    if let Some((_, limit, unit)) =
        MAX_MARKS.into_iter().find(|(mark, most, _)| syntax.matches(mark).count() > *most)
    {
        return Err(Error::Limit { limit, unit });
    }
    let invalid = || Error::malformed(path, "a valid JSONPath");
    let segments = segments(path, &syntax).ok_or_else(invalid)?;
    // In Argo, an index after a filter or a range picks one of its results.
    let picks = |pair: &[Segment]| pair[0].step == Step::Subset && pair[1].step == Step::Index;
    let (head, tail) = segments.split_at(segments.windows(2).position(picks).map_or(0, |at| at + 1));
    let found = match head {
        [] => select(document, tail, path)?,
        _ => select(&select(document, head, path)?.unwrap_or_default(), tail, path)?,
    };
    found.ok_or_else(|| Error::NoMatch(path.into()))
}

#[derive(Clone, Copy, PartialEq)]
enum Step {
    Name,
    Index,
    /// A filter, a range or a union.
    Subset,
    /// A wildcard or a recursive descent.
    All,
}

struct Segment {
    step: Step,
    /// In the syntax of RFC 9535.
    text: String,
}

fn select(document: &Json, segments: &[Segment], path: &str) -> Result<Option<Json>> {
    let standard = segments.iter().fold("$".to_owned(), |path, segment| path + &segment.text);
    let found = document.query(&standard).map_err(|_| Error::malformed(path, "a valid JSONPath"))?;
    let fits = found.iter().try_fold(MAX_COST, |left, value| left.checked_sub(size(value)));
    fits.ok_or(Error::Limit { limit: MAX_COST >> 20, unit: "MiB in the matches of a JSONPath" })?;
    let is_plural = segments.iter().any(|segment| matches!(segment.step, Step::Subset | Step::All));
    Ok(match (found.first(), segments) {
        _ if is_plural => Some(found.into_iter().cloned().collect()),
        (Some(value), _) => Some((*value).clone()),
        (None, [parent @ .., last])
            if last.text == "['length']" && !parent.iter().any(|segment| segment.text == last.text) =>
        {
            match select(document, parent, path)? {
                Some(Json::Array(items)) => Some(items.len().into()),
                Some(Json::Object(map)) => Some(map.len().into()),
                Some(Json::String(text)) => Some(text.len().into()),
                _ => None,
            }
        }
        (None, _) => None,
    })
}

/// The path with every byte between quotes replaced by `_`.
fn without_quoted(path: &str) -> String {
    let mut syntax = String::new();
    let mut quote = None;
    let mut is_escaped = false;
    for c in path.chars() {
        let is_quoted = quote.is_some() && (is_escaped || quote != Some(c));
        if is_quoted {
            syntax += &"_".repeat(c.len_utf8());
        } else {
            syntax.push(c);
            quote = Some(c).filter(|c| quote.is_none() && matches!(c, '"' | '\''));
        }
        is_escaped = is_quoted && c == '\\' && !is_escaped;
    }
    syntax
}

fn segments(path: &str, syntax: &str) -> Option<Vec<Segment>> {
    let mut segments = Vec::new();
    let mut at = path.starts_with('$').then_some(1)?;
    while at < path.len() {
        let dots = syntax[at..].bytes().take(2).take_while(|byte| *byte == b'.').count();
        let start = at + dots;
        let rest = &syntax[start..];
        let (step, text) = if rest.starts_with('[') {
            at = start + closing(rest)? + 1;
            let text = &path[start..at];
            match syntax[start + 1..at - 1].trim() {
                inner if inner.starts_with("(@.length-") => {
                    (Step::Index, text.replace("(@.length", "").replace(')', ""))
                }
                inner if inner.contains(['?', ',', ':']) => (Step::Subset, text.into()),
                "*" => (Step::All, text.into()),
                inner if inner.starts_with(['"', '\'']) => (Step::Name, text.into()),
                _ => (Step::Index, text.into()),
            }
        } else {
            at = start + rest.find(['.', '[']).unwrap_or(rest.len());
            match path[start..at].trim() {
                name if dots == 0 || name.is_empty() || name.contains(['"', '\'', '\\', ']']) => return None,
                "*" => (Step::All, "[*]".into()),
                name => (Step::Name, format!("['{name}']")),
            }
        };
        segments.push(if dots == 2 {
            Segment { step: Step::All, text: format!("..{text}") }
        } else {
            Segment { step, text }
        });
    }
    Some(segments)
}

/// The position of the bracket that closes the first one.
fn closing(syntax: &str) -> Option<usize> {
    let mut open = 0;
    syntax.bytes().position(|byte| {
        open += i32::from(byte == b'[') - i32::from(byte == b']');
        open == 0
    })
}

fn size(value: &Json) -> usize {
    STEP_COST
        + match value {
            Json::String(text) => text.len(),
            Json::Array(items) => items.iter().map(size).sum(),
            Json::Object(map) => map.iter().map(|(key, value)| key.len() + size(value)).sum(),
            _ => 0,
        }
}
