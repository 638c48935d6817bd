//! `--memory auto`: the size of new workers, and which workers have the wrong one.
//!
//! A task that has outgrown its worker waits until no other is left, since the large workers that it needs would hold those up.

use super::tasks::{State, Tasks};
use super::{Id, MAX_REPEATS_SEEN};
use gaggle_workflow::sizing::learn;
use std::collections::HashMap;
use std::time::Duration;

/// Inactive unless the task list has [sizes](gaggle_workflow::pool::TaskList::sizes).
#[derive(Default)]
pub(super) struct Memory {
    /// The most that each task was seen to use.
    peaks: HashMap<Id, u64>,
    has_new_peaks: bool,
    /// What the peaks suggest. It follows them down only in large steps, since each change replaces workers.
    usual: Option<u64>,
    /// The size of new workers.
    pub wanted: Option<u64>,
    /// Whether tasks wait that have outgrown no worker.
    has_ordinary: bool,
    /// The least that one of the others needs.
    least_need: Option<u64>,
}

impl Memory {
    pub(super) fn note_peak(&mut self, tasks: &Tasks, id: Id, bytes: u64) {
        if tasks.list.sizes.is_some() {
            let peak = self.peaks.entry(id).or_default();
            *peak = bytes.max(*peak);
            self.has_new_peaks = true;
        }
    }

    /// A task has run out of `size`. Returns whether it can get more. The attempt then does not count.
    pub(super) fn grow(&mut self, tasks: &mut Tasks, id: Id, size: u64, now: Duration) -> bool {
        let Some(sizes) = tasks.list.sizes.filter(|sizes| size < sizes.most) else { return false };
        self.note_peak(tasks, id, size);
        let task = &mut tasks.all[id];
        task.needs = task.needs.max(sizes.larger(size));
        if task.state == State::Waiting {
            tasks.set(id, State::Repeated(now));
        }
        true
    }

    pub(super) fn review(&mut self, tasks: &Tasks, now: Duration) {
        let Some(sizes) = tasks.list.sizes else { return };
        let usual = self.usual.get_or_insert(sizes.first());
        if std::mem::take(&mut self.has_new_peaks)
            && self.peaks.len() >= sizes.samples
            && let Some(learnt) = learn(self.peaks.values().copied().collect())
            && (learnt > *usual || learnt <= *usual / 2)
        {
            *usual = learnt.min(sizes.most);
        }
        let needs = || tasks.due(now).take(MAX_REPEATS_SEEN).map(|id| tasks.all[id].needs);
        self.has_ordinary = tasks.backlog.len() > 0 || needs().any(|need| need == 0);
        self.least_need = needs().filter(|need| *need > 0).min();
        self.wanted = self.least_need.filter(|_| !self.has_ordinary).or(self.usual);
    }

    /// The repeats that a new worker could run now.
    pub(super) fn due<'a>(&self, tasks: &'a Tasks, now: Duration) -> impl Iterator<Item = Id> + use<'a> {
        let size = self.wanted.unwrap_or(0);
        tasks.due(now).filter(move |id| tasks.all[*id].needs <= size)
    }

    /// Whether tasks wait, but none for a worker of this size.
    pub(super) fn is_wrong(&self, size: u64) -> bool {
        let is_usual = |usual: u64| (usual - usual / 3..=usual.saturating_mul(2)).contains(&size);
        let ordinary = self.usual.filter(|_| self.has_ordinary).map(is_usual);
        let grown = self.least_need.map(|need| need <= size);
        ordinary.max(grown) == Some(false)
    }
}
