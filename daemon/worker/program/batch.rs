//! Stands in for the leader's queue in the pod of a batch, which has a fixed part of the task list.

use crate::journal::{self, End};
use crate::list;
use crate::paths::{self, JOURNAL, SUBMISSION};
use crate::protocol::{Ask, Lease, Reply};
use std::collections::{HashSet, VecDeque};
use std::{fs, io};

/// The tasks that have yet to run.
pub struct Rest {
    leases: VecDeque<Lease>,
    /// In this attempt of the batch.
    pub has_failed: bool,
}

impl Rest {
    /// Leaves out what has a result, and what has failed in an earlier pod of the same attempt, which was evicted.
    pub fn read(part: u32, attempt: u32) -> io::Result<Self> {
        let journal =
            match fs::read(format!("{SUBMISSION}/{}{JOURNAL}", paths::files_of_batch(part as usize))) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
                journal => journal?,
            };
        let mut done = HashSet::new();
        let mut failed = HashSet::new();
        for record in journal::entries(&journal).filter_map(|(_, record)| record) {
            match record.end {
                End::Failed(failure) if failure.attempt != attempt => {}
                End::Failed(_) => _ = failed.insert(record.key),
                End::Packed { .. } | End::Stored => _ = done.insert(record.key),
            }
        }
        let tasks = list::tasks(&fs::read(format!("{SUBMISSION}/{}", paths::part(part)))?);
        let tasks = tasks.ok_or(io::ErrorKind::InvalidData)?.into_iter();
        let open = tasks.filter(|(_, task)| !done.contains(&task.key) && !failed.contains(&task.key));
        Ok(Self {
            leases: open.map(|(offset, _)| Lease { part, offset, attempt }).collect(),
            has_failed: !failed.is_subset(&done),
        })
    }

    /// It leases one task at a time, so none is given back.
    pub fn answer(&mut self, ask: &Ask) -> Reply {
        self.has_failed |= ask.ended.iter().any(|ended| ended.failure.is_some());
        let next = self.leases.pop_front_if(|_| ask.wants_tasks);
        Reply {
            leases: Vec::from_iter(next),
            is_dismissed: ask.wants_tasks && next.is_none(),
            ..Reply::default()
        }
    }
}
