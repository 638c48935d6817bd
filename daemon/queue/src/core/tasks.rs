//! The state of each task: its attempts, who holds it, and when it may run again.

use super::backlog::{Backlog, Home};
use super::{Id, Node, Uid};
use gaggle_worker::protocol::Lease;
use gaggle_workflow::pool::TaskList;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The wait before the first retry. Each further one is three times as long, so four retries outlast a server's restart.
const FIRST_WAIT: Duration = Duration::from_secs(2);
const MAX_WAIT: Duration = Duration::from_secs(300);

/// A task as the list has it.
pub(crate) struct Listed {
    pub key: String,
    pub offset: u32,
    pub home: Home,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// In the backlog.
    Waiting,
    /// Among the repeats, and due at this time.
    Repeated(Duration),
    Leased(Uid),
    Succeeded,
    /// With no attempt left.
    Failed,
}

pub(super) struct Task {
    pub key: Arc<str>,
    /// Its current attempt.
    pub lease: Lease,
    pub state: State,
    pub failed_on: BTreeSet<Node>,
    /// A worker has failed while it held this task and others. Alone in a worker, it shows whether it was the cause.
    pub runs_alone: bool,
    /// The least memory of its next worker. 0 until it has outgrown one.
    pub needs: u64,
}

#[derive(Default)]
pub(super) struct Tasks {
    /// In the order in which their parts have arrived.
    pub all: Vec<Task>,
    /// The tasks of each part that has.
    pub parts: HashMap<u32, Range<Id>>,
    pub backlog: Backlog,
    /// The tasks that run again, by when they are due.
    pub repeats: BTreeSet<(Duration, Id)>,
    pub succeeded: usize,
    pub failed: usize,
    pub list: TaskList,
    by_key: HashMap<Arc<str>, Id>,
}

impl Tasks {
    pub(super) fn add_part(&mut self, part: u32, tasks: Vec<Listed>) {
        self.parts.insert(part, self.all.len()..self.all.len() + tasks.len());
        tasks.into_iter().for_each(|task| self.push(part, task));
    }

    fn push(&mut self, part: u32, Listed { key, offset, home }: Listed) {
        let key = Arc::<str>::from(key);
        self.by_key.insert(key.clone(), self.all.len());
        self.backlog.push(home);
        let lease = Lease { part, offset, attempt: 0 };
        self.all.push(Task {
            key,
            lease,
            state: State::Waiting,
            failed_on: BTreeSet::new(),
            runs_alone: false,
            needs: 0,
        });
    }

    pub(super) fn with_key(&self, key: &str) -> Option<Id> {
        self.by_key.get(key).copied()
    }

    pub(super) fn of_lease(&self, lease: Lease) -> Option<Id> {
        let part = self.parts.get(&lease.part)?.clone();
        Some(part.start + self.all[part].binary_search_by_key(&lease.offset, |task| task.lease.offset).ok()?)
    }

    /// The only way in which a state changes, so that the lists and the counts follow it.
    pub(super) fn set(&mut self, id: Id, state: State) {
        match std::mem::replace(&mut self.all[id].state, state.clone()) {
            State::Waiting => self.backlog.remove(id),
            State::Repeated(due) => _ = self.repeats.remove(&(due, id)),
            State::Leased(_) => {}
            State::Succeeded => self.succeeded -= 1,
            State::Failed => self.failed -= 1,
        }
        match state {
            State::Waiting => self.backlog.put_back(id),
            State::Repeated(due) => _ = self.repeats.insert((due, id)),
            State::Leased(_) => {}
            State::Succeeded => self.succeeded += 1,
            State::Failed => self.failed += 1,
        }
    }

    /// Gives a worker the attempt that it says it holds. Fails if that has ended, or if another worker has it.
    pub(super) fn claim(&mut self, lease: Lease, worker: &Uid) -> Option<Id> {
        let id = self.of_lease(lease)?;
        let task = &mut self.all[id];
        let is_free = match &task.state {
            // An earlier leader may have given a failed task its second run.
            State::Waiting | State::Repeated(_) | State::Failed => true,
            State::Leased(holder) => holder == worker,
            State::Succeeded => false,
        };
        if !is_free || lease.attempt < task.lease.attempt {
            return None;
        }
        task.lease = lease;
        self.set(id, State::Leased(worker.clone()));
        Some(id)
    }

    /// The attempt did not end, and does not count.
    pub(super) fn give_back(&mut self, id: Id, now: Duration) {
        let task = &self.all[id];
        let is_new = task.failed_on.is_empty() && !task.runs_alone && task.needs == 0;
        self.set(id, if is_new { State::Waiting } else { State::Repeated(now) });
    }

    /// Repeating it changes nothing, and attempts may come in any order.
    pub(super) fn fail(&mut self, id: Id, attempt: u32, node: Node, now: Duration) {
        let task = &mut self.all[id];
        task.failed_on.insert(node);
        if attempt < task.lease.attempt || task.state == State::Succeeded {
            return;
        }
        task.lease.attempt = attempt.saturating_add(1);
        let retry = self.list.retry_of(attempt);
        let wait = MAX_WAIT.min(FIRST_WAIT.saturating_mul(3_u32.saturating_pow(retry)));
        self.set(id, if retry < self.list.retries { State::Repeated(now + wait) } else { State::Failed });
    }

    /// Whether `--max-fails` is reached.
    pub(super) fn have_too_many_failed(&self) -> bool {
        self.list.max_fails.is_some_and(|limit| self.failed as u64 >= limit)
    }

    /// The repeats that may run now.
    pub(super) fn due(&self, now: Duration) -> impl Iterator<Item = Id> {
        self.repeats.range(..=(now, Id::MAX)).map(|(_, id)| *id)
    }
}
