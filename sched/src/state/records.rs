//! How the store keeps internal records: as bytes in [blocks](super::blocks), without an [`Object`] for each.
//!
//! ```text
//! revision of eight bytes  BINARY  the payload of a value that was made by `record_value`
//! revision of eight bytes  OTHER   any other value, as MessagePack
//! ```
//!
//! This form is never written to a disk or to a peer.

use super::blocks::Codec;
use super::by_key::Slot;
use super::{Object, Revision};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::{Serialize, Serializer};
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;

const FORMAT: char = '1';
const BINARY: u8 = 0;
const OTHER: u8 = 1;

pub(super) const CODEC: Codec<Arc<Object>> = Codec { encode, decode };

/// An object or record that can be read without filling a cache.
pub(crate) type Stored<'a> = Slot<'a, Arc<Object>>;

/// A record's value: the format version `1`, then its payload in base64.
pub(crate) fn record_value(payload: &[u8]) -> Value {
    let mut text = String::from(FORMAT);
    STANDARD_NO_PAD.encode_string(payload, &mut text);
    Value::String(text)
}

/// The decoder takes only canonical base64, so [`record_value`] gives the same text again.
fn payload_of(value: &Value) -> Option<Vec<u8>> {
    STANDARD_NO_PAD.decode(value.as_str()?.strip_prefix(FORMAT)?).ok()
}

fn encode(object: &Arc<Object>) -> Vec<u8> {
    let value = object.decoded();
    let (form, body) = match payload_of(&value) {
        Some(payload) => (BINARY, payload),
        None => (OTHER, rmp_serde::to_vec(&value).expect("JSON encodes as MessagePack")),
    };
    [&object.revision().0.to_le_bytes()[..], &[form], &body].concat()
}

fn split(bytes: &[u8]) -> (Revision, u8, &[u8]) {
    let (revision, rest) = bytes.split_first_chunk().expect("a record begins with its revision");
    (Revision(u64::from_le_bytes(*revision)), rest[0], &rest[1..])
}

fn value_of(bytes: &[u8]) -> Value {
    match split(bytes) {
        (_, BINARY, payload) => record_value(payload),
        (.., body) => rmp_serde::from_slice(body).expect("a record is shallower than the decoder's limit"),
    }
}

fn decode(bytes: &[u8]) -> Arc<Object> {
    Arc::new(Object::new(split(bytes).0, value_of(bytes)))
}

impl<'a> Stored<'a> {
    pub(crate) fn revision(&self) -> Revision {
        match self {
            Self::Plain(object) => object.revision(),
            Self::Encoded(record) => split(record.bytes()).0,
        }
    }

    /// What was given to [`record_value`]. `None` for a value in another format.
    pub(crate) fn payload(&self) -> Option<Cow<'a, [u8]>> {
        match self {
            Self::Plain(object) => payload_of(&object.decoded()).map(Cow::Owned),
            Self::Encoded(record) => match split(record.bytes()) {
                (_, BINARY, payload) => Some(Cow::Borrowed(payload)),
                _ => None,
            },
        }
    }

    pub(crate) fn decoded(&self) -> Cow<'a, Value> {
        match self {
            Self::Plain(object) => object.decoded(),
            Self::Encoded(record) => Cow::Owned(value_of(record.bytes())),
        }
    }
}

/// As its JSON tree.
impl Serialize for Stored<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.decoded().serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    proptest! {
        #[test]
        fn any_value_is_kept_as_it_was(text in "[12]?[AB/=é]{0,6}", payload: Vec<u8>, revision: u64) {
            for value in [json!(text), record_value(&payload), json!({"of": ["a later release", null]})] {
                let object = decode(&encode(&Arc::new(Object::new(Revision(revision), value.clone()))));
                prop_assert_eq!((object.revision().0, object.value()), (revision, &value));
            }
        }
    }
}
