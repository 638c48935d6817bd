//! Base64, for which the program has a module of its own.

use base64::prelude::{BASE64_STANDARD, Engine};

pub(crate) fn decode(digits: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(digits).ok()
}
