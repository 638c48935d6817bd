//! OpenAPI version 2 as protobuf, which is all that many clients in Go ask for. Without the paths: they read what kinds look like.
//!
//! Source of the messages and their numbers: `openapi.v2` in `openapiv2/OpenAPIv2.proto` of <https://github.com/google/gnostic>.

use gaggle_model::value::{is_set, items, text};
use serde_json::Value;

/// A message that is being written.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.0.push(number as u8);
    }

    fn bytes(&mut self, field: u64, bytes: &[u8]) {
        self.varint(field << 3 | 2);
        self.varint(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    fn message(&mut self, field: u64, write: impl FnOnce(&mut Self)) {
        let mut inner = Self::default();
        write(&mut inner);
        self.bytes(field, &inner.0);
    }

    /// `Any`, whose text is YAML: JSON is.
    fn any(&mut self, field: u64, value: &Value) {
        self.message(field, |any| any.bytes(2, value.to_string().as_bytes()));
    }

    /// A name and what it stands for: `NamedSchema`, `NamedAny`.
    fn named(&mut self, field: u64, name: &str, write: impl FnOnce(&mut Self)) {
        self.message(field, |named| {
            named.bytes(1, name.as_bytes());
            write(named);
        });
    }
}

/// `Document`, of one that [`super::version_2`] has made.
pub(super) fn document(of: &Value) -> Vec<u8> {
    let mut document = Message::default();
    document.bytes(1, text(of, "/swagger").as_bytes());
    document.message(2, |info| {
        info.bytes(1, text(of, "/info/title").as_bytes());
        info.bytes(2, text(of, "/info/version").as_bytes());
    });
    document.bytes(8, b"");
    document.message(9, |definitions| schemas(definitions, &of["definitions"]));
    document.0
}

/// `Definitions` and `Properties`.
fn schemas(all: &mut Message, of: &Value) {
    for (name, of) in of.as_object().into_iter().flatten() {
        all.named(1, name, |named| named.message(2, |message| schema(message, of)));
    }
}

fn schema(message: &mut Message, of: &Value) {
    for (field, word) in [(1, "$ref"), (2, "format"), (3, "title"), (4, "description"), (13, "pattern")] {
        if let Some(text) = of.get(word).and_then(Value::as_str) {
            message.bytes(field, text.as_bytes());
        }
    }
    if is_set(of, "/default") {
        message.any(5, &of["default"]);
    }
    for (field, word) in [(6, "multipleOf"), (7, "maximum"), (9, "minimum")] {
        if let Some(number) = of.get(word).and_then(Value::as_f64) {
            message.varint(field << 3 | 1);
            message.0.extend_from_slice(&number.to_le_bytes());
        }
    }
    for (field, word) in [
        (11, "maxLength"),
        (12, "minLength"),
        (14, "maxItems"),
        (15, "minItems"),
        (17, "maxProperties"),
        (18, "minProperties"),
    ] {
        if let Some(number) = of.get(word).and_then(Value::as_u64) {
            message.varint(field << 3);
            message.varint(number);
        }
    }
    for (field, word) in [(8, "exclusiveMaximum"), (10, "exclusiveMinimum"), (16, "uniqueItems")] {
        if of.get(word) == Some(&Value::Bool(true)) {
            message.varint(field << 3);
            message.varint(1);
        }
    }
    for name in items(of, "/required").iter().filter_map(Value::as_str) {
        message.bytes(19, name.as_bytes());
    }
    items(of, "/enum").iter().for_each(|value| message.any(20, value));
    match of.get("additionalProperties") {
        Some(Value::Bool(any)) => message.message(21, |item| {
            item.varint(2 << 3);
            item.varint(u64::from(*any));
        }),
        Some(of) => message.message(21, |item| item.message(1, |message| schema(message, of))),
        None => {}
    }
    if let Some(name) = of.get("type").and_then(Value::as_str) {
        message.message(22, |names| names.bytes(1, name.as_bytes()));
    }
    if let Some(of) = of.get("items") {
        message.message(23, |item| item.message(1, |message| schema(message, of)));
    }
    if let Some(of) = of.get("properties") {
        message.message(25, |properties| schemas(properties, of));
    }
    for (name, value) in of.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with("x-")) {
        message.named(31, name, |named| named.any(2, value));
    }
}
