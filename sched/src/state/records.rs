//! How the store keeps internal records: as bytes in [blocks](super::blocks), without an [`Object`] for each.
//!
//! ```text
//! BINARY  revision  the payload of a value that was made by `record_value`
//! SHORT   revision  the same for a small payload, with frequent words abbreviated
//! OTHER   revision  any other value, as MessagePack
//! ```
//!
//! The first byte also has the length of the revision, in its lower half. This form is never written to a disk or to a peer.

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
const SHORT: u8 = 2;
/// A longer payload is mostly content, in which words save little.
const MAX_SHORT_BYTES: usize = 256;
/// Starts an abbreviation. MessagePack itself never uses this byte.
const ESCAPE: u8 = 0xc1;
/// MessagePack spells out the variants of enums. These are a tenth of the records of small files.
const WORDS: [&[u8]; 6] = [
    &[ESCAPE],
    b"\xa9Directory",
    b"\xa4File",
    b"\xa7Symlink",
    b"\x81\xa5Piece\x92\xc4\x20",
    b"\x81\xa6Inline\xc4",
];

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

fn abbreviate(mut payload: &[u8]) -> Vec<u8> {
    let mut short = Vec::with_capacity(payload.len());
    while let [first, rest @ ..] = payload {
        payload = match (0..).zip(WORDS).find(|(_, word)| word[0] == *first && payload.starts_with(word)) {
            Some((number, word)) => {
                short.extend([ESCAPE, number]);
                &payload[word.len()..]
            }
            None => {
                short.push(*first);
                rest
            }
        };
    }
    short
}

fn expand(short: &[u8]) -> Vec<u8> {
    let mut parts = short.split(|byte| *byte == ESCAPE);
    let mut payload = Vec::with_capacity(MAX_SHORT_BYTES);
    payload.extend_from_slice(parts.next().unwrap_or_default());
    for part in parts {
        payload.extend_from_slice(WORDS[usize::from(part[0])]);
        payload.extend_from_slice(&part[1..]);
    }
    payload
}

fn encode(object: &Arc<Object>) -> Vec<u8> {
    let value = object.decoded();
    let (form, body) = match payload_of(&value) {
        Some(payload) if payload.len() <= MAX_SHORT_BYTES => (SHORT, abbreviate(&payload)),
        Some(payload) => (BINARY, payload),
        None => (OTHER, rmp_serde::to_vec(&value).expect("JSON encodes as MessagePack")),
    };
    let revision = object.revision().0;
    let length = 8 - revision.leading_zeros() as u8 / 8;
    [&[form << 4 | length], &revision.to_le_bytes()[..length.into()], &body].concat()
}

fn split(bytes: &[u8]) -> (Revision, u8, &[u8]) {
    let (revision, body) = bytes[1..].split_at(usize::from(bytes[0] & 0xf));
    let revision = revision.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    (Revision(revision), bytes[0] >> 4, body)
}

fn payload_in(bytes: &[u8]) -> Option<Cow<'_, [u8]>> {
    match split(bytes) {
        (_, BINARY, payload) => Some(Cow::Borrowed(payload)),
        (_, SHORT, short) => Some(Cow::Owned(expand(short))),
        _ => None,
    }
}

fn value_of(bytes: &[u8]) -> Value {
    match payload_in(bytes) {
        Some(payload) => record_value(&payload),
        None => {
            rmp_serde::from_slice(split(bytes).2).expect("a record is shallower than the decoder's limit")
        }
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
            Self::Encoded(record) => payload_in(record.bytes()),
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

    /// Whole words, parts of words and other bytes, around the length up to which they are abbreviated.
    fn payload() -> impl Strategy<Value = Vec<u8>> {
        let word = (0..WORDS.len(), 0..12_usize)
            .prop_map(|(index, length)| WORDS[index].iter().copied().take(length).collect());
        let part = prop_oneof![word, prop::collection::vec(any::<u8>(), 0..12)];
        prop::collection::vec(part, 0..90).prop_map(|parts| parts.concat())
    }

    #[test]
    fn the_words_are_those_of_a_volumes_records() {
        use crate::storage::{Extent, Hash, Kind};
        let extents = [Extent::Piece(Hash([0; 32]), 1), Extent::Inline(vec![0].into())];
        let payload = rmp_serde::to_vec(&(Kind::Directory, Kind::File, Kind::Symlink, extents)).unwrap();
        let saved: usize = WORDS[1..].iter().map(|word| word.len() - 2).sum();
        assert_eq!(abbreviate(&payload).len(), payload.len() - saved);
    }

    proptest! {
        #[test]
        fn any_value_is_kept_as_it_was(
            text in "[12]?[AB/=é]{0,6}",
            payload in payload(),
            revision in (any::<u64>(), 0..64).prop_map(|(bits, shift)| bits >> shift),
        ) {
            for value in [json!(text), record_value(&payload), json!({"of": ["a later release", null]})] {
                let object = decode(&encode(&Arc::new(Object::new(Revision(revision), value.clone()))));
                prop_assert_eq!((object.revision().0, object.value()), (revision, &value));
            }
        }
    }
}
