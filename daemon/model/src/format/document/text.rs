//! Text encodings: UTF-8, or UTF-16 with a byte order mark, as Windows tools save it.

use std::borrow::Cow;

/// Decoded text without its byte order mark. Invalid bytes have become U+FFFD.
#[derive(Clone, Debug)]
pub struct Text<'a> {
    text: Cow<'a, str>,
    pub(super) is_damaged: bool,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. Fails if the text contains NUL.
pub fn decode(bytes: &[u8]) -> Result<Text<'_>, String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => {
            let text = String::from_utf8_lossy(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes));
            Text { is_damaged: matches!(text, Cow::Owned(_)), text }
        }
    };
    if text.text.contains('\0') {
        return Err(
            "not UTF-8 text, nor UTF-16 with a byte order mark: if it is text, save it as UTF-8".into()
        );
    }
    Ok(text)
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Text<'static> {
    let (pairs, rest) = bytes.as_chunks();
    let units: Vec<u16> = pairs.iter().copied().map(unit).chain(rest.iter().map(|_| 0xd800)).collect();
    match String::from_utf16(&units) {
        Ok(text) => Text { text: text.into(), is_damaged: false },
        Err(_) => Text { text: String::from_utf16_lossy(&units).into(), is_damaged: true },
    }
}

impl Text<'_> {
    /// The text, without a byte order mark and with U+FFFD for invalid bytes.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The text, unless it had invalid bytes.
    pub fn check(&self) -> Result<&str, String> {
        match self.text.lines().position(|line| self.is_damaged(line)) {
            Some(index) => Err(format!("line {}: {NOT_UTF8}", index + 1)),
            None => Ok(&self.text),
        }
    }

    /// Whether a part of the text had invalid bytes. They do no harm in a comment.
    pub fn is_damaged(&self, part: &str) -> bool {
        self.is_damaged && part.contains(char::REPLACEMENT_CHARACTER)
    }
}

pub(super) const NOT_UTF8: &str = "a character is not valid UTF-8; save the file as UTF-8";
