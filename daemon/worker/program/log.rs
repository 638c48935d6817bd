//! A task's log: its end is kept, and all of it is copied to the pod's log as it arrives.

use crate::record::Cause;
use crate::settings::MAX_LOG_BYTES;
use std::fmt::Display;
use std::io::{self, Write};

pub struct Log<'a> {
    title: &'a str,
    is_named: bool,
    kept: Vec<u8>,
}

impl<'a> Log<'a> {
    pub fn new(title: &'a str) -> Self {
        Self { title, is_named: false, kept: Vec::new() }
    }

    /// Begins the task's part of the pod's log. A short and silent task has none, since a line would add much to its cost.
    pub fn name(&mut self) {
        if !std::mem::replace(&mut self.is_named, true) {
            show(format!("== {}\n", self.title).as_bytes());
        }
    }

    pub fn write(&mut self, bytes: &[u8]) {
        self.name();
        show(bytes);
        if self.kept.len() + bytes.len() > 2 * MAX_LOG_BYTES {
            self.kept.drain(..self.kept.len() - self.end().len());
        }
        self.kept.extend(bytes);
    }

    /// Adds a line of the worker's own.
    pub fn note(&mut self, line: impl Display) {
        self.write(format!("{}{line}\n", self.line_break()).as_bytes());
    }

    /// Ends the task's part of the pod's log.
    pub fn close(&self, failure: Option<Cause>) {
        if failure.is_some() || self.is_named {
            let code = failure.unwrap_or(Cause::Exit(0));
            show(format!("{}== {}: {code}\n", self.line_break(), self.title).as_bytes());
        }
    }

    pub fn end(&self) -> &[u8] {
        &self.kept[self.kept.len().saturating_sub(MAX_LOG_BYTES)..]
    }

    fn line_break(&self) -> &'static str {
        if self.kept.last().is_some_and(|byte| *byte != b'\n') { "\n" } else { "" }
    }
}

/// A task does not fail because the pod's log does.
fn show(bytes: &[u8]) {
    let mut stdout = io::stdout().lock();
    _ = stdout.write_all(bytes).and_then(|()| stdout.flush());
}
