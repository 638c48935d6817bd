//! A task's log: its end is kept, and all of it is copied to the pod's log as it arrives, each line after the task's title.

use crate::settings::MAX_LOG_BYTES;
use std::fmt::Display;
use std::io::{self, Write};

pub struct Log<'a> {
    title: &'a str,
    /// The pod's log ends inside a line.
    is_line_open: bool,
    kept: Vec<u8>,
}

impl<'a> Log<'a> {
    pub fn new(title: &'a str) -> Self {
        Self { title, is_line_open: false, kept: Vec::new() }
    }

    pub fn write(&mut self, bytes: &[u8]) {
        self.show(bytes);
        if self.kept.len() + bytes.len() > 2 * MAX_LOG_BYTES {
            self.kept.drain(..self.kept.len() - self.end().len());
        }
        self.kept.extend(bytes);
    }

    /// Adds a line of the worker's own.
    pub fn note(&mut self, line: impl Display) {
        self.write(format!("{}{line}\n", self.line_break()).as_bytes());
    }

    /// Ends the task's part of the pod's log. A silent task that succeeds has none, since a line would add much to its cost.
    pub fn close(&mut self, failure: Option<String>) {
        let verdict = failure.map(|why| format!("FAILED: {why}\n")).unwrap_or_default();
        self.show(format!("{}{verdict}", self.line_break()).as_bytes());
    }

    pub fn end(&self) -> &[u8] {
        &self.kept[self.kept.len().saturating_sub(MAX_LOG_BYTES)..]
    }

    fn line_break(&self) -> &'static str {
        if self.is_line_open { "\n" } else { "" }
    }

    /// A task does not fail because the pod's log does.
    fn show(&mut self, bytes: &[u8]) {
        let mut shown = Vec::new();
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            if !self.is_line_open {
                shown.extend(self.title.bytes().chain(*b": "));
            }
            shown.extend(line);
            self.is_line_open = !line.ends_with(b"\n");
        }
        let mut stdout = io::stdout().lock();
        _ = stdout.write_all(&shown).and_then(|()| stdout.flush());
    }
}
