//! Protobuf encoding for tests. The API server's tests include this file too.

/// A field with a length.
pub(crate) fn sized(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut out = vec![number << 3 | 2];
    let mut length = bytes.len();
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    out.extend(bytes);
    out
}

pub(crate) fn number(number: u8, value: u8) -> Vec<u8> {
    vec![number << 3, value]
}

pub(crate) fn enveloped(api_version: &str, kind: &str, raw: &[u8]) -> Vec<u8> {
    let meta = [sized(1, api_version.as_bytes()), sized(2, kind.as_bytes())].concat();
    [b"k8s\0".to_vec(), sized(1, &meta), sized(2, raw)].concat()
}
