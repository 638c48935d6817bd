//! Reading bodies without losing what is wrong with them: fields given twice, and fields that do not exist.

use super::blocking::blocking;
use super::types::{Node, Scalar, Shape};
use crate::format::document::{self, Document, Path, Words};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gaggle_sched::scheduler::quantity;
use serde_json::{Map, Value};
use std::sync::{Mutex, PoisonError};

/// More complaints than anybody reads.
const COMPLAINTS: usize = 32;
/// How many objects all lists of one object may hold together; the largest known manifests have some thousand. The types
/// that they are decoded into take kilobytes each, also where three bytes stand in the text.
pub const LISTED: usize = 20_000;

/// A YAML text that is larger than most manifests is read where it holds nobody up, ...
const LARGE_YAML: usize = 64 << 10;
/// ... and one at a time: a few bytes of text can become a map of hundreds.
static ONE_LARGE_YAML: Mutex<()> = Mutex::new(());

/// JSON text, and the paths that stand in it more than once (the last one counts, as in Go's decoder).
pub(crate) fn from_json(text: &[u8]) -> Result<(Value, Vec<String>), String> {
    document::read_json(text).map(with_paths)
}

/// One YAML document, read likewise. Most clients that say YAML send JSON, which is YAML and sooner read.
pub fn from_yaml(text: &[u8]) -> Result<(Value, Vec<String>, Words), String> {
    if let Ok((value, twice)) = from_json(text) {
        return Ok((value, twice, Words::default()));
    }
    if text.len() <= LARGE_YAML {
        return read_yaml(text);
    }
    blocking(|| {
        let _one = ONE_LARGE_YAML.lock().unwrap_or_else(PoisonError::into_inner);
        read_yaml(text)
    })
}

fn read_yaml(text: &[u8]) -> Result<(Value, Vec<String>, Words), String> {
    let read = document::read_one_with_words(text);
    let (document, words) = read.map_err(|why| format!("error converting YAML to JSON: {why}"))?;
    let (value, twice) = with_paths(document);
    Ok((value, twice, words))
}

fn with_paths(document: Document) -> (Value, Vec<String>) {
    (document.value, document.duplicates.into_iter().map(|duplicate| duplicate.path).collect())
}

/// Takes the fields away that the type does not have, and names them.
pub fn drop_unknown(value: &mut Value, of: Node<'_>) -> Vec<String> {
    let mut unknown = Vec::new();
    drop_below(value, of, &Path::Root, &mut unknown);
    unknown
}

fn drop_below(value: &mut Value, of: Node<'_>, path: &Path, unknown: &mut Vec<String>) {
    match value {
        Value::Object(fields) => fields.retain(|key, value| {
            let path = Path::Field(path, key);
            let child = of.child(key);
            if let Some(child) = child {
                drop_below(value, child, &path, unknown);
            }
            let is_unknown = child.is_none() && matches!(of.shape(), Shape::Struct { .. });
            if is_unknown && unknown.len() < COMPLAINTS {
                unknown.push(path.to_string());
            }
            !is_unknown
        }),
        Value::Array(items) => {
            let Some(of) = of.items() else { return };
            for (i, item) in items.iter_mut().enumerate() {
                drop_below(item, of, &Path::Item(path, i), unknown);
            }
        }
        _ => {}
    }
}

/// The list with which there are more than [`LISTED`] objects in lists, if there are.
pub fn overfull(value: &Value, of: Node<'_>) -> Option<String> {
    let mut room = LISTED;
    find(value, of, &Path::Root, &mut |value, of, path| {
        let (items, Shape::Struct { .. }) = (value.as_array()?, of.items()?.shape()) else { return None };
        let Some(left) = room.checked_sub(items.len()) else { return Some(path.to_string()) };
        room = left;
        None
    })
}

/// A field that is to hold a quantity and holds other text, with that text. The model takes any; clients in Go could list
/// nothing of a kind of which one object has such a field.
pub fn no_quantity(value: &Value, of: Node<'_>) -> Option<(String, Value)> {
    find(value, of, &Path::Root, &mut |value, of, path| {
        let (text, Shape::Scalar(Scalar::Quantity)) = (value.as_str()?, of.shape()) else { return None };
        quantity::millis(text).is_err().then(|| (path.to_string(), value.clone()))
    })
}

/// What to write instead, if a value that cannot be decoded has one of two common faults.
pub fn remedy(value: &Value, of: Node<'_>) -> Option<String> {
    find(value, of, &Path::Root, &mut |value, of, path| match (value, of.shape()) {
        (Value::String(text), Shape::Scalar(Scalar::Bytes)) if STANDARD.decode(text).is_err() => {
            Some(format!("{path} must be base64: encode it, or use stringData in a Secret"))
        }
        (Value::Bool(_) | Value::Number(_), Shape::Scalar(Scalar::Text)) => Some(format!(
            "put {path} in quotes: YAML reads digits as numbers, and kubectl reads yes, no, on and off as booleans"
        )),
        _ => None,
    })
}

/// The first thing that `look` finds in a value or in its parts.
fn find<T>(
    value: &Value,
    of: Node<'_>,
    path: &Path,
    look: &mut impl FnMut(&Value, Node<'_>, &Path) -> Option<T>,
) -> Option<T> {
    look(value, of, path).or_else(|| match value {
        Value::Object(fields) => {
            fields.iter().find_map(|(key, value)| find(value, of.child(key)?, &Path::Field(path, key), look))
        }
        Value::Array(items) => {
            let of = of.items()?;
            items.iter().enumerate().find_map(|(i, item)| find(item, of, &Path::Item(path, i), look))
        }
        _ => None,
    })
}

/// The field that keeps `value` from being decoded, found by decoding its parts alone.
pub fn culprit(value: &Value, decode: &dyn Fn(&Value) -> Result<Value, String>) -> String {
    let mut path = String::new();
    let mut here = value;
    // Wraps a part into the objects and lists that lead to it.
    let mut wrap: Box<dyn Fn(Value) -> Value + '_> = Box::new(|part| part);
    loop {
        let outer = wrap;
        let parts: Vec<(String, Option<&str>, &Value)> = match here {
            Value::Object(fields) => {
                fields.iter().map(|(key, part)| (format!(".{key}"), Some(key.as_str()), part)).collect()
            }
            Value::Array(items) => {
                items.iter().enumerate().map(|(i, part)| (format!("[{i}]"), None, part)).collect()
            }
            _ => break,
        };
        let alone = |key: Option<&str>, part: Value| match key {
            Some(key) => Value::Object(Map::from_iter([(key.to_owned(), part)])),
            None => Value::Array(vec![part]),
        };
        let is_root = path.is_empty();
        let guilty = parts.into_iter().find(|(_, key, part)| {
            let identity = is_root && matches!(*key, Some("kind" | "apiVersion"));
            !identity && decode(&outer(alone(*key, (*part).clone()))).is_err()
        });
        let Some((step, key, part)) = guilty else { break };
        path.push_str(&step);
        here = part;
        let key = key.map(str::to_owned);
        wrap = Box::new(move |part| outer(alone(key.as_deref(), part)));
    }
    path.trim_start_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn yaml_is_read_also_where_it_is_json() {
        let told = from_yaml(format!("a: {}{}", "[".repeat(200), "]".repeat(200)).as_bytes()).unwrap_err();
        assert_eq!(told, "error converting YAML to JSON: it is nested deeper than 128 levels");
        let read = |text: &str| from_yaml(text.as_bytes()).map(|(value, twice, _)| (value, twice)).unwrap();
        assert_eq!(read("a: 1\na: 2"), (json!({"a": 2}), vec!["a".to_owned()]));
        assert_eq!(read("{\"a\": 1, \"a\": 2}"), (json!({"a": 2}), vec!["a".to_owned()]));
        assert_eq!(read("{\"a\": b}"), (json!({"a": "b"}), Vec::new()));
    }

    #[test]
    fn fields_given_twice_are_named_with_their_path() {
        let text = br#"{"spec": {"a": 1, "list": [{"x": 1, "x": 2}], "a": 3}}"#;
        let (value, twice) = from_json(text).unwrap();
        assert_eq!(twice, ["spec.list[0].x", "spec.a"]);
        assert_eq!(value["spec"]["a"], 3);
        let (value, twice, _) = from_yaml(b"spec:\n  a: 1\n  b: [{x: z}]\n").unwrap();
        assert_eq!((value, twice.len()), (json!({"spec": {"a": 1, "b": [{"x": "z"}]}}), 0));
    }

    #[test]
    fn aliases_cannot_blow_a_text_up() {
        let list = |element: &str| vec![element; 20_000].join(",");
        let bomb = format!("a: &a [{}]\nb: [{}]\n", list("x"), list("*a"));
        let refused = from_yaml(bomb.as_bytes()).unwrap_err();
        assert!(refused.contains("aliases make it many times as large"), "{refused}");
        let (value, ..) = from_yaml(b"a: &a {x: true, z: [1, 2]}\nb: *a\n").unwrap();
        assert_eq!(value["b"], json!({"x": true, "z": [1, 2]}));
    }

    #[test]
    fn unknown_and_wrong_fields_are_named_with_their_path() {
        let kind = kinds::find("apps", "v1", "deployments").unwrap();
        let mut given = json!({"kind": "Deployment", "apiVersion": "apps/v1",
            "metadata": {"name": "x", "creationTimestamp": null, "labels": {"any": "name"}},
            "spec": {"foo": 1, "template": {"spec": {"containers": [{"name": "a", "imag": "x"}]}}}});
        let unknown = drop_unknown(&mut given, kind.node().unwrap());
        assert_eq!(unknown, ["spec.foo", "spec.template.spec.containers[0].imag"]);
        assert_eq!(given["spec"], json!({"template": {"spec": {"containers": [{"name": "a"}]}}}));
        assert_eq!(given["metadata"]["labels"], json!({"any": "name"}));
        let wrong = json!({"kind": "Deployment", "apiVersion": "apps/v1",
            "spec": {"replicas": 1, "template": {"spec": {"containers": [{"name": "a"}, {"name": 3}]}}}});
        assert!(kind.decode(&wrong).is_err());
        assert_eq!(
            culprit(&wrong, &|value: &Value| kind.decode(value)),
            "spec.template.spec.containers[1].name"
        );
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = from_json(&bytes);
            let _ = from_yaml(&bytes);
        }

        #[test]
        fn what_serde_reads_is_what_is_read(text in "[\\[\\]{}:,\"a0-9 \\.e-]{0,30}") {
            let expected = serde_json::from_str::<Value>(&text).ok();
            prop_assert_eq!(from_json(text.as_bytes()).ok().map(|(value, _)| value), expected);
        }
    }
}
