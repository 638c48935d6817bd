//! What a run reports while it works.

use gaggle_client_base::volume::Progress;
use indicatif::ProgressBar;
use std::sync::Arc;
use std::time::Duration;

pub(crate) enum Event {
    /// A line that scripts may read.
    Output(String),
    Note(String),
    /// One of many like notes. A terminal is spared it, and a log file gets it.
    Detail(String),
    Warning(String),
    /// Advice, which is printed only once.
    Hint(&'static str),
    /// Activities may be nested.
    Began(Activity),
    /// The innermost activity has counted so many more items.
    Counted(usize),
    Tasks(TaskProgress),
    Ended,
}

/// A transfer comes with its counter of bytes, and following with the age that the submission has at that time.
pub(crate) enum Activity {
    Counting { verb: &'static str, noun: &'static str, total: usize },
    Transfer(ProgressBar),
    Following(Duration),
}

/// The tasks of a submission.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub total: usize,
    pub done: usize,
    /// With no attempt left.
    pub failed: usize,
}

#[derive(Default)]
pub(crate) struct TaskProgress {
    pub counts: Counts,
    pub running: usize,
    /// The bytes that have been uploaded and all that will be, until that is done.
    pub upload: Option<(u64, u64)>,
    /// The tasks that have run longest, with their seconds.
    pub slowest: Vec<(String, i64)>,
    /// Whether the submission consists of the reduce step alone.
    pub only_reduces: bool,
}

/// Where events go.
#[derive(Clone)]
pub(crate) struct Events(pub Arc<dyn Fn(Event) + Send + Sync>);

/// Ends an activity when it is dropped.
pub(crate) struct Ongoing<'a>(&'a Events);

impl Events {
    pub(crate) fn send(&self, event: Event) {
        self.0(event);
    }

    pub(crate) fn output(&self, line: impl Into<String>) {
        self.send(Event::Output(line.into()));
    }

    pub(crate) fn note(&self, line: impl Into<String>) {
        self.send(Event::Note(line.into()));
    }

    pub(crate) fn warn(&self, line: impl Into<String>) {
        self.send(Event::Warning(line.into()));
    }

    pub(crate) fn begin(&self, activity: Activity) -> Ongoing<'_> {
        self.send(Event::Began(activity));
        Ongoing(self)
    }

    /// The counters of a transfer.
    pub(crate) fn transfer(&self) -> Progress {
        let events = self.clone();
        Progress::hidden(move |warning| events.warn(warning))
    }
}

impl Drop for Ongoing<'_> {
    fn drop(&mut self) {
        self.0.send(Event::Ended);
    }
}
