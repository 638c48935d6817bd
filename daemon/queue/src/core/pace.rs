//! How long the recent tasks took, and what follows: the size of a lease, and the number of workers.

use std::time::Duration;

/// A lease has about this much work. With less, asking would cost more; with more, the last tasks would wait in one worker.
const LEASE_SECONDS: f64 = 0.1;
const MAX_LEASE: f64 = 200.0;
/// A worker is worth its container if this much work is left for it.
const SECONDS_PER_WORKER: f64 = 1.5;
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
    pub(super) fn add(&mut self, count: u32, took: Duration, now: Duration) {
        if count > 0 {
            let weight = self.weight(now);
            self.count = self.count * weight + f64::from(count);
            self.seconds = self.seconds * weight + took.as_secs_f64();
            self.measured = now;
        }
    }

    fn weight(&self, now: Duration) -> f64 {
        0.5_f64.powf(now.saturating_sub(self.measured).as_secs_f64() / HALF_LIFE_SECONDS)
    }

    fn mean(&self) -> Option<f64> {
        (self.count > 0.0).then(|| self.seconds / self.count)
    }

    /// The tasks of one lease.
    pub(super) fn lease(&self) -> usize {
        self.mean().map_or(1.0, |mean| (LEASE_SECONDS / mean).clamp(1.0, MAX_LEASE)) as usize
    }

    /// The workers for so many tasks. `running` has the ages of those that run.
    pub(super) fn workers(&self, tasks: usize, running: &[Duration], now: Duration) -> usize {
        let weight = self.weight(now);
        let seconds = self.seconds * weight + running.iter().map(Duration::as_secs_f64).sum::<f64>();
        let with_running = seconds / (self.count * weight + running.len() as f64).max(1.0);
        (tasks as f64 * with_running.max(self.mean().unwrap_or(0.0)) / SECONDS_PER_WORKER).ceil() as usize
    }
}
