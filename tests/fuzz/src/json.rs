//! JSON as lines of `/path/to/leaf=value`. Every mutation of them is a document, and lines of different seeds combine.

use serde_json::Value;

const MAX_DEPTH: usize = 32;

/// One line for each leaf. An empty object or array is a leaf.
pub fn to_lines(value: &Value) -> String {
    lines_below("", value)
}

fn lines_below(path: &str, value: &Value) -> String {
    match value {
        Value::Object(map) if !map.is_empty() => {
            map.iter().map(|(key, value)| lines_below(&format!("{path}/{key}"), value)).collect()
        }
        Value::Array(items) if !items.is_empty() => items
            .iter()
            .enumerate()
            .map(|(index, item)| lines_below(&format!("{path}/{index}"), item))
            .collect(),
        leaf => format!("{path}={leaf}\n"),
    }
}

/// A value that is not JSON is a string. An index beyond the end of a list appends to it.
pub fn from_lines(bytes: &[u8]) -> Value {
    let mut root = Value::Null;
    for (path, text) in String::from_utf8_lossy(bytes).lines().filter_map(|line| line.split_once('=')) {
        *path.split('/').skip(1).take(MAX_DEPTH).fold(&mut root, child) =
            serde_json::from_str(text).unwrap_or_else(|_| text.trim_matches('"').into());
    }
    root
}

fn child<'a>(parent: &'a mut Value, step: &str) -> &'a mut Value {
    let Ok(index) = step.parse::<usize>() else {
        if !parent.is_object() {
            *parent = Value::Null;
        }
        return &mut parent[step];
    };
    let mut items = if let Value::Array(items) = parent.take() { items } else { Vec::new() };
    let index = index.min(items.len());
    items.resize(items.len().max(index + 1), Value::Null);
    *parent = items.into();
    &mut parent[index]
}
