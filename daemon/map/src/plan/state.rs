//! How far a task has come in a submission.

use gaggle_worker::facts::Facts;
use gaggle_worker::journal::{Cause, Failure};
use gaggle_workflow::record::Phase;
use std::time::Duration;

/// How the last attempt of a task in a worker or batch ended.
pub(crate) struct Outcome {
    pub took: Duration,
    pub facts: Option<Facts>,
    pub failure: Option<Failure>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// Over all attempts.
    pub phase: Phase,
    /// These are of the latest attempt.
    pub pod: Option<String>,
    pub node: Option<String>,
    /// Set if it ran in a worker or batch: the submission whose files have its log.
    pub batch_of: Option<String>,
    /// In its submission, from 0.
    pub attempt: u32,
    pub message: String,
    /// The end of its log, if it has failed.
    pub log: Option<Vec<u8>>,
}

impl State {
    /// By itself, and not because it was stopped.
    pub(crate) fn has_failed(&self) -> bool {
        self.phase.is_failure() && !self.was_stopped()
    }

    pub(crate) fn ran_out_of_memory(&self) -> bool {
        self.phase.is_failure()
            && (self.message.contains("OOMKilled") || self.message.contains(&Cause::Memory.message()))
    }

    /// Whether the workflow ended before the task had its turn, or cut it off.
    pub(crate) fn was_stopped(&self) -> bool {
        !self.phase.is_finished() || self.message.starts_with("Stopped with strategy")
    }
}

impl From<&Outcome> for State {
    fn from(Outcome { facts, failure, .. }: &Outcome) -> Self {
        Self {
            phase: if failure.is_some() { Phase::Failed } else { Phase::Succeeded },
            pod: None,
            batch_of: None,
            node: facts.as_ref().map(|facts| facts.node.clone()),
            attempt: failure
                .as_ref()
                .map(|it| it.attempt)
                .or(facts.as_ref().map(|it| it.attempt))
                .unwrap_or(0),
            message: failure.as_ref().map(|failure| failure.cause.message()).unwrap_or_default(),
            log: failure.as_ref().map(|failure| failure.log.clone()),
        }
    }
}
