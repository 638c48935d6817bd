//! Gives the tasks that a [faulty node](gaggle_workflow::faults) has failed their second run.

use super::tasks::{State, Tasks};
use super::{Id, Node};
use gaggle_workflow::faults::Nodes;
use std::collections::BTreeSet;
use std::time::Duration;

/// A judgement looks at every failed task, so the pause after one grows with their number.
const PAUSE_PER_FAILURE: Duration = Duration::from_micros(50);

#[derive(Default)]
pub(super) struct Faults {
    nodes: Nodes,
    /// The tasks that have failed and have yet to leave a node.
    candidates: BTreeSet<Id>,
    /// Attempts have ended since the last judgement, so it is open which failures are final.
    pub is_pending: bool,
    next: Duration,
    /// The nodes that get no more tasks.
    pub avoided: BTreeSet<Node>,
}

impl Faults {
    pub(super) fn note_success(&mut self, tasks: &Tasks, id: Id, node: &Node) {
        self.nodes.note_success(&tasks.all[id].key, node);
        self.is_pending |= self.nodes.failed_tasks() > 0;
    }

    pub(super) fn note_failure(&mut self, tasks: &Tasks, id: Id, attempt: u32, node: &Node) {
        self.nodes.note_failure(&tasks.all[id].key, node, tasks.list.retry_of(attempt));
        self.candidates.insert(id);
        self.is_pending = true;
    }

    pub(super) fn judge(&mut self, tasks: &mut Tasks, now: Duration) {
        if !self.is_pending || now < self.next {
            return;
        }
        self.nodes.judge();
        self.candidates.retain(|id| {
            let task = &tasks.all[*id];
            let is_first_run_over = task.lease.attempt == tasks.list.retries.saturating_add(1);
            let moves =
                task.state == State::Failed && is_first_run_over && self.nodes.move_task(&task.key).is_some();
            if moves {
                tasks.set(*id, State::Repeated(now));
            }
            !moves
        });
        self.avoided = self.nodes.avoided().into_iter().map(Node::from).collect();
        self.is_pending = false;
        self.next = now + PAUSE_PER_FAILURE * self.nodes.failed_tasks() as u32;
    }
}
