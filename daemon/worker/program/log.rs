//! A task's log: its end is kept, and it is copied to the pod's log as it arrives.

use crate::settings::{FAILED, MAX_LOG_BYTES};
use std::fmt::Display;
use std::io::{self, Write};

/// The pod's log gets so many of the first lines of each second, and of its last. Docker takes longer for a line than most
/// programs take to print it.
const SHOWN_LINES: usize = 1000;

pub struct Log {
    shown: Shown,
    /// Of each second.
    shown_lines: usize,
    kept: Vec<u8>,
    /// The lines of this second that have ended.
    lines: usize,
    /// The bytes of this second that are not shown yet.
    held: usize,
}

/// The task's part of the pod's log.
struct Shown {
    /// Begins each line.
    prefix: String,
    is_line_open: bool,
}

impl Log {
    /// For a pod with many tasks.
    pub fn titled(title: &str) -> Self {
        Self::new(format!("{title}: "), SHOWN_LINES)
    }

    /// The pod's log is exactly the task's.
    pub fn plain() -> Self {
        Self::new(String::new(), usize::MAX)
    }

    fn new(prefix: String, shown_lines: usize) -> Self {
        Self {
            shown: Shown { prefix, is_line_open: false },
            shown_lines,
            kept: Vec::new(),
            lines: 0,
            held: 0,
        }
    }

    pub fn write(&mut self, bytes: &[u8]) {
        let first = lines(bytes).take(self.shown_lines.saturating_sub(self.lines)).map(<[u8]>::len).sum();
        self.shown.write(&bytes[..first]);
        self.lines += line_breaks(bytes);
        self.held += bytes.len() - first;
        if self.kept.len() + bytes.len() > 2 * MAX_LOG_BYTES {
            self.kept.drain(..self.kept.len() - self.end().len());
        }
        self.kept.extend(bytes);
    }

    /// Shows the last of the lines that were held back.
    pub fn end_second(&mut self) {
        let held = &self.kept[self.kept.len().saturating_sub(self.held)..];
        let length: usize = lines(held).rev().take(self.shown_lines).map(<[u8]>::len).sum();
        let last = &held[held.len() - length..];
        if length < self.held {
            let count = self.lines - self.shown_lines - line_breaks(last);
            let remark =
                format!("[{count} lines are not shown live; read the log once the task has ended]\n");
            self.shown.write(remark.as_bytes());
        }
        self.shown.write(last);
        self.lines = 0;
        self.held = 0;
    }

    /// Adds a line of the worker's own.
    pub fn note(&mut self, line: impl Display) {
        let line_break = if self.kept.last().is_some_and(|byte| *byte != b'\n') { "\n" } else { "" };
        self.write(format!("{line_break}{line}\n").as_bytes());
    }

    /// Ends the task's part of the pod's log. A silent task that succeeds has none, since a line would add much to its cost.
    pub fn close(&mut self, failure: Option<String>) {
        self.end_second();
        let line_break = if self.shown.is_line_open { "\n" } else { "" };
        let verdict = failure.map(|why| format!("{FAILED}{why}\n")).unwrap_or_default();
        self.shown.write(format!("{line_break}{verdict}").as_bytes());
    }

    pub fn end(&self) -> &[u8] {
        &self.kept[self.kept.len().saturating_sub(MAX_LOG_BYTES)..]
    }
}

impl Shown {
    /// A task does not fail because the pod's log does.
    fn write(&mut self, bytes: &[u8]) {
        let mut shown = Vec::new();
        for line in lines(bytes) {
            if !self.is_line_open {
                shown.extend(self.prefix.bytes());
            }
            shown.extend(line);
            self.is_line_open = !line.ends_with(b"\n");
        }
        let mut stdout = io::stdout().lock();
        _ = stdout.write_all(&shown).and_then(|()| stdout.flush());
    }
}

fn lines(bytes: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    bytes.split_inclusive(|byte| *byte == b'\n')
}

fn line_breaks(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte == b'\n').count()
}
