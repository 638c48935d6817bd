//! Counts of what a history holds.

use super::check::operations::Operations;
use super::record::{Entry, History, Outcome};

/// The operations of a history, by outcome.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// Writes that were acknowledged as committed.
    pub committed: usize,
    pub(crate) kept: usize,
    pub(crate) refused: usize,
    pub(crate) unknown: usize,
    /// Gets and lists, whatever their outcome.
    pub reads: usize,
    /// The history's watch entries.
    pub events: usize,
    pub(crate) faults: usize,
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} writes committed, {} stored without quorum, {} refused, {} unknown; {} reads; {} watch events; {} faults",
            self.committed, self.kept, self.refused, self.unknown, self.reads, self.events, self.faults
        )
    }
}

impl Tally {
    /// Counts what a history holds.
    #[must_use]
    pub fn of(history: &History) -> Self {
        let mut tally = Self::default();
        if let Ok(operations) = Operations::of(history) {
            for operation in &operations.all {
                let count = match operation.outcome {
                    _ if !operation.action.writes() => &mut tally.reads,
                    Some(Outcome::Committed { .. }) => &mut tally.committed,
                    Some(Outcome::Kept { .. }) => &mut tally.kept,
                    Some(Outcome::Refused { .. }) => &mut tally.refused,
                    _ => &mut tally.unknown,
                };
                *count += 1;
            }
        }
        for entry in &history.entries {
            tally.events += usize::from(matches!(entry, Entry::Watch { .. }));
            tally.faults += usize::from(matches!(entry, Entry::Fault { .. }));
        }
        tally
    }
}
