//! Reads `/proc/PID/mountinfo`. The program includes this module too.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// A line of that file.
pub(crate) struct Mount<'a> {
    pub point: PathBuf,
    pub is_writable: bool,
    /// The type of its file system.
    pub kind: &'a [u8],
    options: &'a [u8],
}

impl Mount<'_> {
    /// The values of the file system's options that begin with `prefix`.
    pub(crate) fn options(&self, prefix: &str) -> impl Iterator<Item = Vec<u8>> {
        let options = self.options.split(|byte| *byte == b',');
        options.filter_map(move |option| option.strip_prefix(prefix.as_bytes())).map(unescape)
    }
}

/// Of several mounts at one point, the last is visible.
pub(crate) fn parse(table: &[u8]) -> impl Iterator<Item = Mount<'_>> {
    table.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(|byte| *byte == b' ');
        let point = OsString::from_vec(unescape(fields.nth(4)?)).into();
        let is_writable = fields.next()?.starts_with(b"rw");
        let mut fields = fields.skip_while(|field| *field != b"-");
        Some(Mount { point, is_writable, kind: fields.nth(1)?, options: fields.nth(1)? })
    })
}

/// The kernel writes separators as a backslash and three octal digits.
fn unescape(mut text: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let [first, rest @ ..] = text {
        let digits = rest.get(..3).filter(|_| *first == b'\\');
        let escaped = digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        bytes.push(escaped.unwrap_or(*first));
        text = if escaped.is_some() { &rest[3..] } else { rest };
    }
    bytes
}
