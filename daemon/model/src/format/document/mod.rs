//! The one reader of YAML and JSON that people write, for the command line and the API server. It follows kubectl,
//! except that `yes`, `off` and the like are text as keys, and as values where [`Words::settle`] is told so.

mod json;
mod scalar;
mod text;
mod words;
mod yaml;

pub use text::{Text, decode};
pub(crate) use words::Wanted;
pub use words::{Step, Words};

use serde_json::Value;
use std::fmt;

/// Nested lists and maps, as in `serde_json`.
const MAX_DEPTH: usize = 128;
/// Duplicate keys that are reported for one document.
const MAX_DUPLICATES: usize = 32;

/// One parsed YAML or JSON document.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Document {
    /// The contents, as JSON.
    pub value: Value,
    /// Keys that appear more than once in a map. `value` holds the last.
    pub duplicates: Vec<Duplicate>,
}

/// A key that a map repeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// As in `spec.containers[0].name`.
    pub path: String,
    /// Unknown in JSON.
    pub(crate) line: Option<usize>,
}

impl Document {
    /// The value, unless a key appears twice.
    pub fn unambiguous(self) -> Result<Value, String> {
        let Some(Duplicate { path, line }) = self.duplicates.first() else { return Ok(self.value) };
        let place = line.map(|line| format!(" at line {line}")).unwrap_or_default();
        let remedy = if path == "apiVersion" {
            "put a line with --- between two objects"
        } else {
            "remove one of the two"
        };
        Err(format!("duplicate key {path}{place}: {remedy}"))
    }
}

/// A syntax error in one document of the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("document {document} is not valid {format}: {why}")]
pub struct Error {
    /// Counted from 1.
    pub(crate) document: usize,
    /// `JSON` or `YAML`.
    pub format: &'static str,
    /// The parser's explanation.
    pub why: String,
}

/// The documents of a file: YAML separated by `---`, or JSON objects one after another. An empty one is `null`.
pub fn read_all(text: &Text) -> Result<Vec<Document>, Error> {
    Ok(read_all_with_words(text)?.into_iter().map(|(document, _)| document).collect())
}

/// As [`read_all`], for a caller that knows the documents' types.
pub fn read_all_with_words(text: &Text) -> Result<Vec<(Document, Words)>, Error> {
    let after_brace = text.as_str().trim_start().strip_prefix('{');
    let as_json = after_brace.filter(|_| text.check().is_ok()).map(|_| json::read_all(text.as_str()));
    match as_json {
        Some(Ok(documents)) => {
            Ok(documents.into_iter().map(|document| (document, Words::default())).collect())
        }
        Some(Err(error)) if after_brace.is_some_and(|rest| rest.trim_start().starts_with('"')) => {
            yaml::read(text, yaml::Source::File).map_err(|_| error)
        }
        _ => yaml::read(text, yaml::Source::File),
    }
}

/// A request body or an embedded text: one YAML or JSON document.
pub fn read_one(bytes: &[u8]) -> Result<Document, String> {
    read_one_with_words(bytes).map(|(document, _)| document)
}

pub(crate) fn read_one_with_words(bytes: &[u8]) -> Result<(Document, Words), String> {
    let mut documents = yaml::read(&decode(bytes)?, yaml::Source::Body).map_err(|error| error.why)?;
    documents.retain(|(document, _)| !document.value.is_null());
    match documents.len() {
        0 | 1 => Ok(documents.pop().unwrap_or_default()),
        count => Err(format!("it holds {count} documents, and only one is allowed here")),
    }
}

/// Exactly one JSON value, in UTF-8.
pub(crate) fn read_json(bytes: &[u8]) -> Result<Document, String> {
    json::read_one(bytes).map_err(json::explain)
}

fn too_deep() -> String {
    format!("it is nested deeper than {MAX_DEPTH} levels")
}

/// Where a value stands, printed as Kubernetes prints it: `spec.containers[0].name`.
pub(crate) enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Field(Self::Root, key) => f.write_str(key),
            Self::Field(parent, key) => write!(f, "{parent}.{key}"),
            Self::Item(parent, i) => write!(f, "{parent}[{i}]"),
        }
    }
}

#[cfg(test)]
mod tests;
