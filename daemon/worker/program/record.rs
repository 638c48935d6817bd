//! Writes an attempt in the formats that `src/journal.rs` and `src/facts.rs` describe and read. `tests/worker/record.rs` compares them.

use crate::digits::encode as base64;
use crate::facts::Mark;
use crate::journal::{Cause, checksum};
use std::time::Duration;

/// How much of a failure's log the journal has.
const EXCERPT_BYTES: usize = 3000;

/// How an attempt has ended.
pub enum End {
    Packed { suffix: String, content: Vec<u8> },
    Stored,
    Failed(Cause),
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
    /// `None` if it has succeeded.
    pub failure: Option<Cause>,
    pub peak_bytes: Option<u64>,
    pub journal: Vec<u8>,
    /// Empty if a task that has succeeded printed nothing, and if the attempt is made again.
    pub log: Vec<u8>,
}

impl Entry {
    pub fn bytes(&self) -> usize {
        self.journal.len() + self.log.len()
    }
}

impl Record<'_> {
    pub fn facts(&self) -> String {
        let peak = self.peak_bytes.map(|bytes| bytes.to_string()).unwrap_or_default();
        let marks = String::from_iter(self.marks.iter().map(|mark| char::from(*mark as u8)));
        format!("{},{},{peak},{marks},{}", self.hundredths(), self.attempt, self.node)
    }

    fn hundredths(&self) -> u128 {
        self.took.as_millis() / 10
    }

    pub fn encode(&self) -> Entry {
        let Self { key, attempt, log, .. } = self;
        let ending = match &self.end {
            End::Packed { suffix, content } => format!("packed,{suffix},{}:{key}:ok", base64(content)),
            End::Stored => format!("stored,,:{key}:ok"),
            End::Failed(cause) => {
                let excerpt = base64(&log[log.len().saturating_sub(EXCERPT_BYTES)..]);
                format!("{},,{excerpt}:{key}:{attempt}", cause.word())
            }
        };
        let line = format!(">{},{ending}:", self.hundredths());
        let sum = checksum(line.as_bytes());
        let journal = format!("+{},{sum}\n{line}\n", self.facts());
        let failure = if let End::Failed(cause) = self.end { Some(cause) } else { None };
        let has_log = failure.map_or(!log.is_empty(), |cause| cause != Cause::Outgrown);
        let log = if has_log { format!(">{key} {attempt}\n{}\n<\n", base64(log)) } else { String::new() };
        Entry { failure, peak_bytes: self.peak_bytes, journal: journal.into(), log: log.into() }
    }
}
