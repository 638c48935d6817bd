//! How long the recent tasks took, and what follows: the size of a lease, and the number of workers.

use std::time::Duration;

/// A lease has about this much work. With less, asking would cost more; with more, the last tasks would wait in one worker.
const LEASE_SECONDS: f64 = 0.1;
const MAX_LEASE: f64 = 200.0;
/// A worker is worth its container if this much work is left for it.
const SECONDS_PER_WORKER: f64 = 1.5;
/// A shorter task says little by itself: a container's first is slower than the others, and so is any while containers start.
const SHORT_SECONDS: f64 = 0.5;
/// A run's tasks may become much longer, so old measurements fade.
const HALF_LIFE_SECONDS: f64 = 0.5;

/// Weighted sums over the attempts that have finished.
#[derive(Default)]
pub(super) struct Pace {
    count: f64,
    seconds: f64,
    measured: Duration,
}

impl Pace {
    /// `is_first` if these are the first attempts of their worker.
    pub(super) fn add(&mut self, count: u32, took: Duration, is_first: bool, now: Duration) {
        let is_cold = is_first && count == 1 && took.as_secs_f64() < SHORT_SECONDS;
        if count > 0 && !is_cold {
            let weight = self.weight(now);
            self.count = self.count * weight + f64::from(count);
            self.seconds = self.seconds * weight + took.as_secs_f64();
            self.measured = now;
        }
    }

    /// A task has used its container up. However short such tasks are, each is worth a worker.
    pub(super) fn add_container(&mut self, now: Duration) {
        self.add(1, Duration::from_secs_f64(SECONDS_PER_WORKER), false, now);
    }

    fn weight(&self, now: Duration) -> f64 {
        0.5_f64.powf(now.saturating_sub(self.measured).as_secs_f64() / HALF_LIFE_SECONDS)
    }

    fn mean(&self) -> Option<f64> {
        (self.count > 0.0).then(|| self.seconds / self.count)
    }

    pub(super) fn is_known(&self) -> bool {
        self.mean().is_some()
    }

    /// The tasks of one lease.
    pub(super) fn lease(&self) -> usize {
        self.mean().map_or(1.0, |mean| (LEASE_SECONDS / mean).clamp(1.0, MAX_LEASE)) as usize
    }

    /// The workers for so many tasks. `running` has the ages of those that run. For short tasks, their number at most doubles
    /// beyond those that are `warm`.
    pub(super) fn workers(&self, tasks: usize, running: &[Duration], warm: usize, now: Duration) -> usize {
        let weight = self.weight(now);
        let seconds = self.seconds * weight + running.iter().map(Duration::as_secs_f64).sum::<f64>();
        let with_running = seconds / (self.count * weight + running.len() as f64).max(1.0);
        let each = with_running.max(self.mean().unwrap_or(0.0));
        let workers = (tasks as f64 * each / SECONDS_PER_WORKER).ceil() as usize;
        if each < SHORT_SECONDS { workers.min(2 * warm) } else { workers }
    }
}
