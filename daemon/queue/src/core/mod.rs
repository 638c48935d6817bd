//! The queue of one submission. Pure: times are passed in, as durations since 1970.

mod backlog;
mod demand;
mod faults;
mod memory;
mod pace;
mod running;
mod tasks;
#[cfg(test)]
mod tests;
mod trials;

pub(crate) use backlog::Home;
pub(crate) use demand::{Surroundings, is_due};
pub(crate) use tasks::Listed;

use backlog::Choice;
use faults::Faults;
use gaggle_worker::journal::{Cause, End, Record};
use gaggle_worker::protocol::{Ask, Begun, Ended, Lease};
use gaggle_workflow::pool::TaskList;
use memory::Memory;
use pace::Pace;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tasks::{State, Tasks};
use trials::{Allowance, Trials};

/// A task's position among those that the queue has read.
pub(crate) type Id = usize;
/// A node's name.
pub(crate) type Node = Arc<str>;
/// The UID of a worker's pod.
pub(crate) type Uid = Arc<str>;

/// How far a worker looks among the repeats for one that it may take.
const MAX_REPEATS_SEEN: usize = 1000;
/// In the message of a container that the kernel has killed for lack of memory.
const OOM_KILLED: &str = "OOMKilled";

/// A pod that has a node.
#[derive(Default)]
struct Worker {
    pod: String,
    node: Node,
    /// The nodes that its pod was to avoid. If it is on one of them, no other was possible.
    avoided: BTreeSet<Node>,
    /// The limit of its pod, in bytes.
    memory: u64,
    /// When it first asked.
    started: Option<Duration>,
    /// How many attempts it has finished.
    finished: u32,
    holding: BTreeSet<Id>,
    /// The attempt that runs, and when it began.
    running: Option<(Lease, Duration)>,
    /// Since when its node has not answered.
    silent_since: Option<Duration>,
    idle_since: Option<Duration>,
    /// Since when it has found only tasks for other nodes.
    starved_since: Option<Duration>,
    is_dismissed: bool,
}

/// How a worker's pod has ended.
pub(crate) enum Exit {
    /// It has succeeded, or was deleted or lost with its node.
    Blameless,
    /// With the message of its container.
    Failed(String),
}

#[derive(Default)]
pub(crate) struct Queue {
    tasks: Tasks,
    workers: BTreeMap<Uid, Worker>,
    pace: Pace,
    trials: Trials,
    faults: Faults,
    memory: Memory,
    /// Nothing is leased until the queue knows what has run, and what workers hold.
    is_open: bool,
    surroundings: Surroundings,
    /// Since when tasks have waited while no worker was at work.
    unserved_since: Option<Duration>,
    /// The workers that have failed without a task since the last success, by node.
    false_starts: BTreeMap<Node, u32>,
    /// The last failure of a worker that is in no journal, and so is only told in the report.
    last_failure: Option<String>,
}

impl Queue {
    pub(crate) fn new(list: &TaskList) -> Self {
        let mut queue = Self::default();
        queue.tasks.list = list.clone();
        queue
    }

    pub(crate) fn has_all_parts(&self) -> bool {
        self.tasks.parts.len() >= self.tasks.list.parts as usize
    }

    pub(crate) fn lacks_part(&self, index: u32) -> bool {
        index < self.tasks.list.parts && !self.tasks.parts.contains_key(&index)
    }

    /// Parts may come in any order.
    pub(crate) fn add_part(&mut self, index: u32, tasks: Vec<Listed>) {
        self.tasks.add_part(index, tasks);
    }

    pub(crate) fn len(&self) -> usize {
        self.tasks.all.len()
    }

    /// Takes in a record from the journal of this node. It may be known already.
    pub(crate) fn add_record(&mut self, record: &Record, node: &Node, now: Duration) {
        let Some(id) = self.tasks.with_key(&record.key) else { return };
        let failure = if let End::Failed(failure) = &record.end { Some(failure) } else { None };
        let lease = Lease { attempt: failure.map_or(0, |it| it.attempt), ..self.tasks.all[id].lease };
        let peak_bytes = record.facts.as_ref().and_then(|facts| facts.peak_bytes);
        self.end(id, &Ended { lease, failure: failure.map(|it| it.cause), peak_bytes }, node, now);
    }

    fn end(&mut self, id: Id, ended: &Ended, node: &Node, now: Duration) {
        let Ended { lease: Lease { attempt, .. }, failure, peak_bytes } = *ended;
        match failure {
            None => {
                self.tasks.set(id, State::Succeeded);
                self.faults.note_success(&self.tasks, id, node);
                peak_bytes.into_iter().for_each(|bytes| self.memory.note_peak(&self.tasks, id, bytes));
            }
            Some(Cause::Outgrown) if self.memory.grow(&mut self.tasks, id, peak_bytes.unwrap_or(0), now) => {}
            Some(cause) => {
                self.tasks.fail(id, attempt, node.clone(), now);
                if !(cause == Cause::Memory && self.tasks.list.limits_memory) {
                    self.faults.note_failure(&self.tasks, id, attempt, node);
                }
            }
        }
    }

    /// Comes after the journals were read.
    pub(crate) fn open(&mut self) {
        self.is_open = true;
    }

    pub(crate) fn add_worker(
        &mut self,
        uid: &Uid,
        pod: &str,
        node: Node,
        avoided: BTreeSet<Node>,
        memory: u64,
    ) {
        self.workers
            .insert(uid.clone(), Worker { pod: pod.into(), node, avoided, memory, ..Worker::default() });
    }

    pub(crate) fn has_heard(&self, uid: &Uid) -> bool {
        self.workers.get(uid).is_some_and(|worker| worker.started.is_some())
    }

    /// Whether the worker may have committed records that it has not reported.
    pub(crate) fn may_have_unreported(&self, uid: &Uid) -> bool {
        self.workers.get(uid).is_some_and(|worker| worker.started.is_none() || !worker.holding.is_empty())
    }

    pub(crate) fn is_dismissed(&self, uid: &Uid) -> bool {
        self.workers.get(uid).is_none_or(|worker| worker.is_dismissed)
    }

    /// Takes in what a worker says. Returns the leases that it must drop.
    pub(crate) fn hear(&mut self, uid: &Uid, ask: &Ask, now: Duration) -> Vec<Lease> {
        let Some(node) = self.workers.get(uid).map(|it| it.node.clone()) else { return ask.holding.clone() };
        for ended in &ask.ended {
            let Some(id) = self.tasks.of_lease(ended.lease) else { continue };
            self.end(id, ended, &node, now);
            match ended.failure {
                None => {
                    self.false_starts.remove(&node);
                    self.trials.note_success(&node);
                }
                Some(Cause::Outgrown) => {}
                Some(_) => self.trials.note_failure(&node, now),
            }
        }
        let cut_off = ask.running.map(|running| running.lease).filter(|_| self.is_stopped());
        let Some(worker) = self.workers.get_mut(uid) else { return ask.holding.clone() };
        worker.started.get_or_insert(now);
        self.pace.add(ask.finished, Duration::from_micros(ask.finished_micros), worker.finished == 0, now);
        worker.finished = worker.finished.saturating_add(ask.finished);
        // The start stays as first heard, so that its record does not change.
        worker.running = ask.running.map(|Begun { lease, micros }| {
            let known = worker.running.filter(|(known, _)| *known == lease);
            known.unwrap_or((lease, now.saturating_sub(Duration::from_micros(micros))))
        });
        let before = std::mem::take(&mut worker.holding);
        let mut revoked = Vec::new();
        for lease in &ask.holding {
            match self.tasks.claim(*lease, uid) {
                Some(id) => _ = worker.holding.insert(id),
                None => revoked.push(*lease),
            }
        }
        for id in before.into_iter().rev().filter(|id| !worker.holding.contains(id)) {
            if self.tasks.all[id].state == State::Leased(uid.clone()) {
                self.tasks.give_back(id, now);
            }
        }
        worker.idle_since = worker.holding.is_empty().then(|| worker.idle_since.unwrap_or(now));
        revoked.extend(cut_off);
        revoked
    }

    /// Whether `--max-fails` has ended the run.
    fn is_stopped(&self) -> bool {
        self.is_open && !self.faults.is_pending && self.tasks.have_too_many_failed()
    }

    /// The next tasks of a worker that has none to run.
    pub(crate) fn lease(&mut self, uid: &Uid, now: Duration) -> Vec<Lease> {
        // Near the end, each worker gets no more than its share.
        let size = self.pace.lease().min(self.tasks.backlog.len().div_ceil(self.workers.len().max(1))).max(1);
        let is_open = self.is_open && !self.tasks.have_too_many_failed();
        let Some(worker) = self.workers.get_mut(uid).filter(|it| is_open && !it.is_dismissed) else {
            return Vec::new();
        };
        let size = match self.trials.allowance(&worker.node, &self.surroundings.ready, now) {
            Allowance::One => usize::from(worker.holding.is_empty()),
            Allowance::Nothing if !worker.avoided.contains(&worker.node) => 0,
            _ => size,
        };
        let mut leases = Vec::new();
        let mut is_alone = worker.holding.iter().any(|id| self.tasks.all[*id].runs_alone);
        while leases.len() < size
            && !is_alone
            && let Some(id) = worker.choose(&mut self.tasks, &self.surroundings.ready, now)
        {
            self.tasks.set(id, State::Leased(uid.clone()));
            worker.holding.insert(id);
            worker.idle_since = None;
            is_alone = self.tasks.all[id].runs_alone;
            leases.push(self.tasks.all[id].lease);
        }
        leases
    }

    /// Comes after [the journal](Self::may_have_unreported) of its node was read.
    pub(crate) fn remove_worker(&mut self, uid: &Uid, exit: Exit, now: Duration) {
        let Some(Worker { node, mut holding, finished, is_dismissed, memory, .. }) = self.workers.remove(uid)
        else {
            return;
        };
        if finished == 1 && !is_dismissed {
            self.pace.add_container(now);
        }
        holding.retain(|id| self.tasks.all[*id].state == State::Leased(uid.clone()));
        if let Exit::Failed(why) = exit
            // The kernel may have killed the worker instead of its task.
            && !(why.contains(OOM_KILLED)
                && holding.len() == 1
                && holding.iter().all(|id| self.memory.grow(&mut self.tasks, *id, memory, now)))
        {
            holding.iter().for_each(|id| self.tasks.all[*id].runs_alone = true);
            if holding.len() <= 1 {
                match holding.pop_first() {
                    Some(only) => self.tasks.fail(only, self.tasks.all[only].lease.attempt, node, now),
                    None => *self.false_starts.entry(node).or_default() += 1,
                }
                self.last_failure = Some(why);
            }
        }
        holding.into_iter().rev().for_each(|id| self.tasks.give_back(id, now));
    }
}

impl Worker {
    fn choose(&mut self, tasks: &mut Tasks, ready: &BTreeSet<Node>, now: Duration) -> Option<Id> {
        let may_repeat = |id: &Id| {
            let task = &tasks.all[*id];
            let is_best = !task.failed_on.contains(&self.node)
                || task.failed_on.is_subset(&self.avoided)
                || task.failed_on.is_superset(ready);
            is_best && task.needs <= self.memory && (self.holding.is_empty() || !task.runs_alone)
        };
        if let Some(id) = tasks.due(now).take(MAX_REPEATS_SEEN).find(may_repeat) {
            return Some(id);
        }
        let starved = self.starved_since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        match tasks.backlog.choose(&self.node, starved, ready) {
            Choice::Local(id) => {
                self.starved_since = None;
                Some(id)
            }
            Choice::Other(id) => Some(id),
            Choice::Later => {
                self.starved_since.get_or_insert(now);
                None
            }
            Choice::Nothing => None,
        }
    }
}
