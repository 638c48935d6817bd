//! The tasks that wait for a worker, by where they should run.

use super::{Id, Node};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::Duration;

/// What a transfer is taken to get of a link that it shares.
const BYTES_PER_SECOND: f64 = 4e6;
/// Shorter than a worker stays idle.
const MAX_PATIENCE: Duration = Duration::from_secs(2);

/// Where a task's input is. Empty if that does not matter.
#[derive(Clone, Debug, Default)]
pub(crate) struct Home {
    /// The nodes that store it.
    pub holders: Vec<Node>,
    /// A node that has read it, and probably still has it in its cache.
    pub reader: Option<Node>,
    pub bytes: u64,
}

impl Home {
    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.holders.iter().chain(&self.reader)
    }

    fn patience(&self) -> Duration {
        MAX_PATIENCE.min(Duration::from_secs_f64(self.bytes as f64 / BYTES_PER_SECOND))
    }
}

/// What a worker may take.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Local(Id),
    Other(Id),
    /// There are only tasks for other nodes, and the worker has not waited long enough.
    Later,
    Nothing,
}

/// A task is in several lists. It is removed only from `waiting`, and skipped in the others when it comes up.
#[derive(Default)]
pub(super) struct Backlog {
    homes: Vec<Home>,
    waiting: Vec<bool>,
    count: usize,
    local: HashMap<Node, VecDeque<Id>>,
    anywhere: VecDeque<Id>,
    remote: VecDeque<Id>,
    /// Those whose holders were all off. They come last, since they wait in their first read.
    offline: VecDeque<Id>,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Adds the task with the next ID.
    pub(super) fn push(&mut self, home: Home) {
        self.homes.push(home);
        self.waiting.push(false);
        self.insert(self.homes.len() - 1, VecDeque::push_back);
    }

    /// A task that was taken comes first again.
    pub(super) fn put_back(&mut self, task: Id) {
        self.insert(task, VecDeque::push_front);
    }

    fn insert(&mut self, task: Id, push: fn(&mut VecDeque<Id>, Id)) {
        self.count += usize::from(!std::mem::replace(&mut self.waiting[task], true));
        let home = &self.homes[task];
        home.nodes().for_each(|node| push(self.local.entry(node.clone()).or_default(), task));
        push(if home.nodes().next().is_some() { &mut self.remote } else { &mut self.anywhere }, task);
    }

    pub(super) fn remove(&mut self, task: Id) {
        self.count -= usize::from(std::mem::take(&mut self.waiting[task]));
    }

    /// The next task for a worker that has found no local one for the time `starved`. It stays until it is removed.
    pub(super) fn choose(&mut self, node: &Node, starved: Duration, ready: &BTreeSet<Node>) -> Choice {
        let first = |list: &mut VecDeque<Id>| {
            while list.pop_front_if(|task| !self.waiting[*task]).is_some() {}
            list.front().copied()
        };
        if let Some(task) = self.local.get_mut(node).and_then(first) {
            return Choice::Local(task);
        }
        if let Some(task) = first(&mut self.anywhere) {
            return Choice::Other(task);
        }
        while let Some(task) = first(&mut self.remote) {
            let home = &self.homes[task];
            if home.nodes().any(|node| ready.contains(node)) {
                return if starved < home.patience() { Choice::Later } else { Choice::Other(task) };
            }
            if home.holders.is_empty() {
                return Choice::Other(task);
            }
            self.offline.extend(self.remote.pop_front());
        }
        first(&mut self.offline).map_or(Choice::Nothing, Choice::Other)
    }
}
