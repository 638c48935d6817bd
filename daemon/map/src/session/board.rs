//! The progress of the waves of a [head start](super::head_start), as that of one run.

use crate::event::{Counts, Event, Events, TaskProgress};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// What one wave has last reported.
#[derive(Default)]
struct Wave {
    progress: TaskProgress,
    /// It has submitted its tasks and uploaded their inputs, or has ended.
    has_uploaded: bool,
}

#[derive(Clone, Default)]
pub(super) struct Board(Arc<Mutex<Vec<Wave>>>);

impl Board {
    fn waves(&self) -> MutexGuard<'_, Vec<Wave>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a wave of so many tasks. Returns its index, and events that keep its progress off the screen.
    pub(super) fn add(&self, tasks: usize, events: &Events) -> (usize, Events) {
        let index = self.waves().len();
        self.waves().push_mut(Wave::default()).progress.counts.total = tasks;
        let board = self.clone();
        let events = events.clone();
        let filter = move |event| match event {
            Event::Tasks(progress) => {
                board.waves()[index] = Wave { has_uploaded: progress.upload.is_none(), progress }
            }
            Event::Began(_) | Event::Counted(_) | Event::Ended => {}
            other => events.send(other),
        };
        (index, Events(Arc::new(filter)))
    }

    pub(super) fn end(&self, index: usize, counts: Counts) {
        self.waves()[index] =
            Wave { progress: TaskProgress { counts, ..TaskProgress::default() }, has_uploaded: true };
    }

    pub(super) fn is_uploading(&self) -> bool {
        self.waves().iter().any(|wave| !wave.has_uploaded)
    }

    /// `unhashed` tasks are in no wave yet.
    pub(super) fn sum(&self, unhashed: usize) -> TaskProgress {
        let mut sum = TaskProgress::default();
        sum.counts.total = unhashed;
        for Wave { progress, .. } in &*self.waves() {
            sum.counts.total += progress.counts.total;
            sum.counts.done += progress.counts.done;
            sum.counts.failed += progress.counts.failed;
            sum.running += progress.running;
            sum.upload = progress.upload.or(sum.upload);
            if sum.slowest.is_empty() {
                sum.slowest.clone_from(&progress.slowest);
            }
        }
        sum
    }
}
