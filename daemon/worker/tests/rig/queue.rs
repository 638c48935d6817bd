//! Stands in for the leader's queue.

use gaggle_worker::list;
use gaggle_worker::protocol::{Ask, Lease, Reply};

/// Gives a worker all tasks at once, in their order, and tries none twice.
pub(crate) struct Queue {
    /// The attempts that have not ended.
    pub open: Vec<Lease>,
}

impl Queue {
    /// For the first part of a list.
    pub(crate) fn new(part: &[u8]) -> Self {
        let tasks = list::tasks(part).unwrap();
        Self {
            open: tasks.iter().map(|(offset, _)| Lease { part: 0, offset: *offset, attempt: 0 }).collect(),
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.open.is_empty()
    }

    /// It never closes the connection.
    pub(crate) fn answer(&mut self, ask: &Ask) -> Option<Reply> {
        self.open.retain(|lease| ask.ended.iter().all(|ended| ended.lease != *lease));
        let leases =
            self.open.iter().copied().filter(|lease| ask.wants_tasks && !ask.holding.contains(lease));
        Some(Reply { leases: leases.collect(), is_dismissed: self.is_done(), ..Reply::default() })
    }
}
