//! Which workers a queue keeps, how many it asks for, and when it has finished.

use super::{Node, Queue, Worker};
use gaggle_workflow::pool::{Demand, FAILED_OUTPUT, KEY_OUTPUT, MAX_FAILS_REACHED, reduce_key};
use gaggle_workflow::task::Report;
use std::collections::BTreeSet;
use std::time::Duration;

/// While nothing is known of the tasks. One may be slow to get its image.
const FIRST_WORKERS: usize = 2;
/// Until a task has finished, so much input is taken to be worth a worker.
const BYTES_PER_WORKER: u64 = 128 << 20;
/// If no worker has begun by then, the nodes are fetching the image, and should all do so at once.
const START_WITHIN: Duration = Duration::from_secs(5);
const MAX_IDLE: Duration = Duration::from_secs(3);
/// A worker gives its place to another run only after this time, so that starting it was worthwhile.
const MIN_TURN: Duration = Duration::from_secs(3);
/// Under a quota, the pods of other runs cannot even be created to wait. So workers leave after this time.
const RATIONED_TURN: Duration = Duration::from_secs(10);
/// Workers that fail without a task: so many on a node make the others avoid it, and so many in all end the run.
const FALSE_STARTS_OF_NODE: u32 = 2;
const MAX_FALSE_STARTS: u32 = 6;
/// The progress and the running attempts in the pool's record are this old at most.
const PUBLISH_EVERY: Duration = Duration::from_secs(1);

/// What a queue knows of the cluster.
#[derive(Clone, Default)]
pub(crate) struct Surroundings {
    pub ready: BTreeSet<Node>,
    /// The nodes that do not answer.
    pub silent: BTreeSet<Node>,
    /// The nodes that the whole Workflow avoids.
    pub avoided: BTreeSet<Node>,
    pub is_suspended: bool,
    /// Whether the namespace has a ResourceQuota.
    pub has_quota: bool,
    /// The age of the newest waiting pod that has a better claim to a worker's place.
    pub rival_age: Option<Duration>,
}

impl Queue {
    /// Dismisses the workers that should exit, and returns what the pool should have.
    pub(crate) fn review(&mut self, mut surroundings: Surroundings, now: Duration) -> Demand {
        self.faults.judge(&mut self.tasks, now);
        self.memory.review(&self.tasks, now);
        surroundings.avoided.extend(self.faults.avoided.iter().cloned());
        let has_ended = self.report().is_some();
        let age = |since: Option<Duration>| since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        for worker in self.workers.values_mut() {
            // A pod that has waited for long may never fit, so workers make way for it ever more rarely.
            let turn = surroundings.rival_age.map(|rival| MIN_TURN.max(rival / 2));
            let mut turns = turn.into_iter().chain(surroundings.has_quota.then_some(RATIONED_TURN));
            let must_yield = turns.any(|turn| age(worker.started) > turn);
            // A later worker is on such a node only if no other was possible.
            let is_misplaced = surroundings.avoided.contains(&worker.node)
                && !self.surroundings.avoided.contains(&worker.node);
            let is_idle = self.is_open && age(worker.idle_since) > MAX_IDLE;
            let is_unfit = is_misplaced || self.is_open && self.memory.is_wrong(worker.memory);
            worker.is_dismissed |=
                has_ended || surroundings.is_suspended || must_yield || is_unfit || is_idle;
        }
        self.surroundings = surroundings;
        Demand {
            workers: if has_ended { 0 } else { self.wanted_workers(now) },
            memory: self.memory.wanted,
            avoided: self.avoided_nodes(now).iter().map(ToString::to_string).collect(),
            done: self.tasks.list.up_to_date.saturating_add(self.tasks.succeeded as u64),
            total: self.tasks.list.total,
            running: self.running(now),
            abandoned: self.abandoned(now),
            message: self
                .only_waits_for_retries(now)
                .then(|| "failed tasks pause before their next attempt".into()),
        }
    }

    fn only_waits_for_retries(&self, now: Duration) -> bool {
        let tasks = &self.tasks;
        let has_no_others = tasks.succeeded + tasks.failed + tasks.repeats.len() == self.len();
        has_no_others && !tasks.repeats.is_empty() && tasks.due(now).next().is_none()
    }

    fn wanted_workers(&mut self, now: Duration) -> usize {
        let repeats = self.memory.due(&self.tasks, now).count();
        let waiting = self.tasks.backlog.len() + repeats;
        let count =
            |is_counted: fn(&Worker) -> bool| self.workers.values().filter(|it| is_counted(it)).count();
        let busy = count(|worker| !worker.holding.is_empty());
        let warm = count(|worker| worker.finished > 1);
        // These are far from the inputs, so further ones may be closer.
        let starved = count(|worker| worker.holding.is_empty() && worker.starved_since.is_some());
        let is_unserved = waiting > 0 && count(|worker| worker.started.is_some()) == 0;
        self.unserved_since = is_unserved.then(|| self.unserved_since.unwrap_or(now));
        if waiting > 0 && (starved > 0 || self.unserved_since.is_some_and(|since| since + START_WITHIN < now))
        {
            return busy + starved + waiting;
        }
        let running = self.workers.values().filter_map(|worker| Some(now.saturating_sub(worker.running?.1)));
        let workers = self.pace.workers(busy + waiting, &Vec::from_iter(running), warm, now);
        // A repeat may need a node that has no worker.
        let least = FIRST_WORKERS.max(busy + usize::from(repeats > 0));
        let guess = if self.pace.is_known() { 0 } else { self.tasks.list.input_bytes / BYTES_PER_WORKER };
        let paused = Vec::from_iter(self.trials.paused(&self.surroundings.ready, now));
        let held_up = self
            .workers
            .values()
            .filter(|it| waiting > 0 && it.holding.is_empty() && paused.contains(&&it.node));
        workers.max(least).max(guess as usize).min(busy + waiting) + held_up.count()
    }

    /// Once only repeats are left, the next workers go where the first of them has not failed.
    fn avoided_nodes(&self, now: Duration) -> BTreeSet<&Node> {
        let repeat = self.memory.due(&self.tasks, now).next().filter(|_| self.tasks.backlog.len() == 0);
        let broken = self.false_starts.iter().filter(|(_, count)| **count >= FALSE_STARTS_OF_NODE);
        repeat
            .into_iter()
            .flat_map(|id| &self.tasks.all[id].failed_on)
            .chain(&self.faults.avoided)
            .chain(broken.map(|(node, _)| node))
            .chain(self.trials.paused(&self.surroundings.ready, now))
            .collect()
    }

    /// `None` while tasks are left that can run.
    pub(crate) fn report(&self) -> Option<Report> {
        let failed = self.tasks.failed;
        let has_all = self.is_open && self.has_all_parts() && self.tasks.succeeded + failed == self.len();
        let is_hopeless = self.false_starts.values().sum::<u32>() >= MAX_FALSE_STARTS
            && self.workers.values().all(|worker| worker.started.is_none());
        let error = match &self.last_failure {
            _ if self.faults.is_pending => return None,
            _ if !has_all && self.is_stopped() => Some(MAX_FAILS_REACHED.into()),
            _ if !has_all && !is_hopeless => return None,
            _ if has_all && failed == 0 => None,
            Some(why) => Some(format!("a worker failed: {why}")),
            None => {
                Some(format!("{failed} of {} tasks failed", self.tasks.list.total.max(self.len() as u64)))
            }
        };
        let mut report = Report { error, ..Report::default() };
        let list = &self.tasks.list;
        if let Some(whole) = list.reduce.as_ref().filter(|_| has_all && failed <= list.allow_fails) {
            let outputs = [(KEY_OUTPUT, reduce_key(whole, failed)), (FAILED_OUTPUT, failed.to_string())];
            report.outputs.parameters = outputs.map(|(name, value)| (name.into(), value)).into();
        }
        Some(report)
    }
}

/// Whether a demand is worth a commit. The pool has `open` workers, and its `stored` demand has this `age`.
pub(crate) fn is_due(demand: &Demand, stored: &Demand, open: usize, age: Duration) -> bool {
    // The number changes with every task, but matters only where it is the pool's limit.
    let needs_more = demand.workers > stored.workers && open >= stored.workers;
    let needs_fewer = demand.workers < stored.workers && open > demand.workers;
    needs_more
        || needs_fewer
        || (&demand.avoided, &demand.message, demand.memory)
            != (&stored.avoided, &stored.message, stored.memory)
        || demand.abandoned != stored.abandoned
        || (demand.done, &demand.running) != (stored.done, &stored.running) && age >= PUBLISH_EVERY
        || demand.total != stored.total
}
