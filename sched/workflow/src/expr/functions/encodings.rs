//! JSON, base64, base32 and checksums.

use crate::expr::error::{Error, Result};
use crate::expr::printing::Style;
use crate::expr::value::Value;
use crate::expr::{Env, jsonpath};
use data_encoding::{BASE32, BASE64, Encoding, HEXLOWER};
use rand::RngCore;
use serde_json::Value as Json;
use sha2::Digest;

functions! { env;
    "toJson" | "sprig.toJson" | "sprig.mustToJson"(value: Value) => value.json_text(env, Style::Compact)?;
    "toJSON" | "sprig.toPrettyJson" | "sprig.mustToPrettyJson"(value: Value) => value.json_text(env, Style::Indented)?;
    "sprig.toRawJson" | "sprig.mustToRawJson"(value: Value) => value.json_text(env, Style::Raw)?;
    "fromJSON" | "sprig.mustFromJson"(json: String) => parse(env, &json)?;
    "sprig.fromJson"(json: String) => match parse(env, &json) {
        Err(Error::Malformed { .. }) => Json::Null,
        parsed => parsed?,
    };
    "jsonpath"(json: String, path: String) => {
        env.spend_each(path.len(), 8)?;
        jsonpath::query(&parse(env, &json)?, &path)?
    };

    "toBase64" | "sprig.b64enc"(text: String) => BASE64.encode(text.as_bytes());
    "fromBase64" | "sprig.b64dec"(text: String) => decode(&BASE64, &text, "UTF-8 text in base64")?;
    "sprig.b32enc"(text: String) => BASE32.encode(text.as_bytes());
    "sprig.b32dec"(text: String) => decode(&BASE32, &text, "UTF-8 text in base32")?;
    "sprig.randBytes"(length: usize) => {
        env.spend(length)?;
        let mut bytes = vec![0; length];
        rand::rng().fill_bytes(&mut bytes);
        BASE64.encode(&bytes)
    };

    "sprig.sha1sum"(text: String) => HEXLOWER.encode(&sha1::Sha1::digest(text));
    "sprig.sha256sum"(text: String) => HEXLOWER.encode(&sha2::Sha256::digest(text));
    "sprig.sha512sum"(text: String) => HEXLOWER.encode(&sha2::Sha512::digest(text));
    "sprig.adler32sum"(text: String) => adler32(&text).to_string();
}

fn parse(env: &Env, json: &str) -> Result<Json> {
    env.spend_each(json.len(), 8)?;
    serde_json::from_str(json).map_err(|error| Error::malformed(json, format!("valid JSON: {error}")))
}

/// Line breaks are skipped, as in Go.
fn decode(encoding: &Encoding, text: &str, expected: &str) -> Result<String> {
    let bytes = encoding.decode(text.replace(['\r', '\n'], "").as_bytes()).ok();
    bytes.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(|| Error::malformed(text, expected))
}

fn adler32(text: &str) -> u32 {
    const MODULUS: u32 = 65_521;
    let (low, high) = text.bytes().fold((1, 0), |(low, high), byte| {
        let low = (low + u32::from(byte)) % MODULUS;
        (low, (high + low) % MODULUS)
    });
    high << 16 | low
}
