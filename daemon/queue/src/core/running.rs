//! The attempts that have run for a while. Their work is worth waiting for, also across an election.

use super::{Queue, Worker};
use gaggle_worker::protocol::Lease;
use gaggle_workflow::pool::Running;
use std::time::Duration;

/// A younger attempt would be over before its record was read.
const MIN_AGE: Duration = Duration::from_secs(1);
/// A busy node is soon heard again.
const MIN_SILENCE: Duration = Duration::from_secs(2);

impl Queue {
    pub(super) fn running(&self, now: Duration) -> Vec<Running> {
        let describe = |worker: &Worker| {
            let (lease, since) = worker.running.filter(|(_, since)| *since + MIN_AGE <= now)?;
            Some(Running {
                key: self.tasks.all[self.tasks.of_lease(lease)?].key.to_string(),
                attempt: lease.attempt,
                pod: worker.pod.clone(),
                node: worker.node.to_string(),
                since: since.as_secs(),
            })
        };
        let mut running = Vec::from_iter(self.workers.values().filter_map(describe));
        running.sort_by(|a, b| a.pod.cmp(&b.pod));
        running
    }

    /// Leaves an attempt that an earlier leader has recorded to its worker, which may be frozen or cut off, until that is heard.
    pub(crate) fn expect(&mut self, running: &Running) {
        let mut workers = self.workers.iter_mut();
        let Some((uid, worker)) = workers.find(|(_, it)| it.pod == running.pod && it.started.is_none())
        else {
            return;
        };
        let Some(id) = self.tasks.with_key(&running.key) else { return };
        let lease = Lease { attempt: running.attempt, ..self.tasks.all[id].lease };
        if self.tasks.claim(lease, uid).is_some() {
            worker.holding.insert(id);
            worker.running = Some((lease, Duration::from_secs(running.since)));
        }
    }

    /// The pods whose nodes have been silent for half as long as their tasks had run. The cluster gives any pod up by the same rule,
    /// but counts the time of its finished tasks too.
    pub(super) fn abandoned(&mut self, now: Duration) -> Vec<String> {
        let mut abandoned = Vec::new();
        for worker in self.workers.values_mut() {
            let is_silent = self.surroundings.silent.contains(&worker.node);
            worker.silent_since = is_silent.then(|| worker.silent_since.unwrap_or(now));
            let Some(silent) = worker.silent_since else { continue };
            let worked = worker.running.map_or(Duration::ZERO, |(_, since)| silent.saturating_sub(since));
            abandoned.extend((silent + MIN_SILENCE.max(worked / 2) <= now).then(|| worker.pod.clone()));
        }
        abandoned
    }
}
