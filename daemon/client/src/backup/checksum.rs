//! A JSON object whose first field, `checksum`, is the BLAKE3 hash of all bytes after that field's comma. Pure.

use serde::Serialize;

const BEFORE: &[u8] = br#"{"checksum":""#;
const AFTER: &[u8] = br#"","#;

/// `object` must have a field.
pub(super) fn encode(object: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let fields = &serde_json::to_vec(object)?[1..];
    Ok([BEFORE, blake3::hash(fields).to_hex().as_bytes(), AFTER, fields].concat())
}

pub(crate) fn is_correct(bytes: &[u8]) -> bool {
    let parts = bytes.strip_prefix(BEFORE).and_then(|rest| rest.split_at_checked(2 * blake3::OUT_LEN));
    parts.is_some_and(|(hash, rest)| {
        rest.strip_prefix(AFTER).is_some_and(|fields| blake3::hash(fields).to_hex().as_bytes() == hash)
    })
}
