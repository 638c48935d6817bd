//! Writes an attempt in the formats that `src/journal.rs` and `src/facts.rs` describe and read. `tests/worker/record.rs` compares them.

use crate::facts::Mark;
use std::fmt;
use std::time::Duration;

/// How much of a failure's log the journal has.
const EXCERPT_BYTES: usize = 3000;

/// How an attempt has ended.
pub enum End {
    Packed { suffix: String, content: Vec<u8> },
    Stored,
    Failed(Cause),
}

/// It is displayed as in the journal.
#[derive(Clone, Copy)]
pub enum Cause {
    Exit(u8),
    Timeout,
    NoOutput,
    Misplaced,
    Memory,
    Unfinished,
}

impl fmt::Display for Cause {
    fn fmt(&self, to: &mut fmt::Formatter) -> fmt::Result {
        to.write_str(match self {
            Self::Exit(code) => return code.fmt(to),
            Self::Timeout => "late",
            Self::NoOutput => "empty",
            Self::Misplaced => "misplaced",
            Self::Memory => "memory",
            Self::Unfinished => "unfinished",
        })
    }
}

pub struct Record<'a> {
    pub key: &'a str,
    pub attempt: u32,
    pub node: &'a str,
    pub took: Duration,
    pub peak_bytes: Option<u64>,
    pub marks: &'a [Mark],
    pub end: End,
    pub log: &'a [u8],
}

/// What an attempt adds to the two files.
pub struct Entry {
    pub has_succeeded: bool,
    pub journal: Vec<u8>,
    /// Empty if a task that has succeeded printed nothing.
    pub log: Vec<u8>,
}

impl Entry {
    pub fn bytes(&self) -> usize {
        self.journal.len() + self.log.len()
    }
}

impl Record<'_> {
    pub fn encode(&self) -> Entry {
        let Self { key, attempt, node, log, .. } = self;
        let hundredths = self.took.as_millis() / 10;
        let peak = self.peak_bytes.map(|bytes| bytes.to_string()).unwrap_or_default();
        let marks = String::from_iter(self.marks.iter().map(|mark| char::from(*mark as u8)));
        let ending = match &self.end {
            End::Packed { suffix, content } => format!("packed,{suffix},{}:{key}:ok", base64(content)),
            End::Stored => format!("stored,,:{key}:ok"),
            End::Failed(cause) => {
                let excerpt = base64(&log[log.len().saturating_sub(EXCERPT_BYTES)..]);
                format!("{cause},,{excerpt}:{key}:{attempt}")
            }
        };
        let journal = format!("+{hundredths},{attempt},{peak},{marks},{node}\n>{hundredths},{ending}:\n");
        let has_succeeded = !matches!(self.end, End::Failed(_));
        let log =
            (!has_succeeded || !log.is_empty()).then(|| format!(">{key} {attempt}\n{}\n<\n", base64(log)));
        Entry { has_succeeded, journal: journal.into(), log: log.unwrap_or_default().into() }
    }
}

fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for group in bytes.chunks(3) {
        let bits =
            group.iter().zip([16, 8, 0]).fold(0, |bits, (byte, shift)| bits | usize::from(*byte) << shift);
        let digit = |index: usize| char::from(DIGITS[(bits >> (18 - 6 * index)) & 63]);
        text.extend((0..4).map(|index| if index <= group.len() { digit(index) } else { '=' }));
    }
    text
}
