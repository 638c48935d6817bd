//! What a container records about an attempt of a task: `HUNDREDTHS,ATTEMPT,PEAK,MARKS,NODE`.

use std::time::Duration;

/// The measurements of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// How long its command ran.
    pub took: Duration,
    /// In its submission, from 0.
    pub attempt: u32,
    /// Without cached files. `None` if it was not measured.
    pub peak_bytes: Option<u64>,
    marks: String,
    /// The name of its node.
    pub node: String,
}

/// What was noticed about an attempt. The value is its letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Mark {
    /// It wrote to standard error.
    WroteErrors = b'e',
    /// They were killed. Only stored results have it, since a task that leaves processes fails.
    LeftProcesses = b'p',
    /// Its standard output is the result and is empty, and it was checked for new files.
    Silent = b's',
    /// An earlier task of its batch had left files.
    FoundFiles = b'f',
    /// The kernel killed one of its processes for lack of memory, and `--allow-oom-kills` was given.
    LostProcess = b'm',
    /// Its container could not keep the log. Only stored results have it.
    NoLog = b'n',
}

impl Facts {
    /// `None` if a field is missing or malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let [hundredths, attempt, peak, marks, node, ..] = text.split(',').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Self {
            took: Duration::from_millis(hundredths.parse().ok()?) * 10,
            attempt: attempt.parse().ok()?,
            peak_bytes: peak.parse().ok(),
            marks: marks.into(),
            node: node.into(),
        })
    }

    /// Whether this was noticed.
    pub fn has(&self, mark: Mark) -> bool {
        self.marks.contains(char::from(mark as u8))
    }
}
