//! Recent changes of internal records. They are kept apart from the watch history, so that a busy volume does not
//! expire the watches of API clients.

use super::{Change, Expired, Revision};
use std::collections::VecDeque;
use std::sync::Arc;

/// A replica that falls further behind than this receives a snapshot.
const MAX_BYTES: usize = 16 << 20;
/// Estimated memory of a change without its value.
const OVERHEAD_BYTES: usize = 512;

#[derive(Debug, Default)]
pub(super) struct RecordHistory {
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
    /// Changes up to this revision have been dropped.
    compacted: Revision,
}

fn weight(change: &Change) -> usize {
    OVERHEAD_BYTES + change.object.as_ref().and_then(|object| object.value().as_str()).map_or(0, str::len)
}

impl RecordHistory {
    pub fn push(&mut self, change: Change) {
        self.bytes += weight(&change);
        self.changes.push_back(Arc::new(Change { previous: None, ..change }));
    }

    pub fn roll_back_to(&mut self, revision: Revision) {
        while let Some(change) = self.changes.pop_back_if(|change| change.revision > revision) {
            self.bytes -= weight(&change);
        }
    }

    pub fn trim(&mut self) {
        while self.bytes > MAX_BYTES
            && let Some(change) = self.changes.pop_front()
        {
            self.bytes -= weight(&change);
            self.compacted = change.revision;
        }
    }

    pub fn after(&self, revision: Revision) -> Result<impl Iterator<Item = &Arc<Change>>, Expired> {
        if revision < self.compacted {
            return Err(Expired { oldest: self.compacted });
        }
        Ok(self.changes.range(self.changes.partition_point(|change| change.revision <= revision)..))
    }
}
