//! A plan under construction.

use super::action::Action;
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Draft {
    pub actions: Vec<Action>,
    pub waiting: BTreeMap<String, Waiting>,
    pub ending_since: Option<Timestamp>,
    pub wake_at: Option<Timestamp>,
    pub verdict: Option<Verdict>,
    /// The pod is over, but stays Running until its writes are committed.
    pub(crate) awaits_writes: bool,
}

impl Draft {
    pub(super) fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }
}

/// Why a container is not running yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Waiting {
    pub reason: String,
    pub message: String,
}

impl Waiting {
    pub(super) fn new(reason: &str, message: impl Into<String>) -> Self {
        Self { reason: reason.to_owned(), message: message.into() }
    }
}

/// Why a pod has failed as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub reason: String,
    pub message: String,
    /// The pod is not the cause.
    pub(crate) disrupted: bool,
}
