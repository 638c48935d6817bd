//! Whether the daemon's runtimes still run tasks. Leases and keep-alives come from another thread, and must not keep a
//! daemon in office that can no longer work.

use gaggle_common::ticks;
use std::collections::HashMap;
use std::ffi::OsString;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;

const BEAT_EVERY: Duration = Duration::from_secs(2);
/// The points for a beat that the observer has and a runtime misses. Time in which the whole process stood still therefore
/// does not count.
const MISSED: u32 = 5;
/// The same while the daemon waits for a CPU. Then the runtime, or the holder of a lock, is most likely only slow.
const MISSED_WHILE_STARVED: u32 = 1;
/// With so many points a runtime is stuck: after 20 s, or up to 76 s.
const STUCK: u32 = 10 * MISSED;

/// The points of each runtime since its last beat. The default watches nothing.
#[derive(Clone, Default)]
pub(crate) struct Progress(Vec<(&'static str, Arc<AtomicU32>)>);

impl Progress {
    /// Its tasks end with their runtimes.
    pub(crate) fn watch(observer: &Handle, runtimes: [(&'static str, &Handle); 3]) -> Self {
        let counters = runtimes.into_iter().map(|(name, runtime)| {
            let points = Arc::new(AtomicU32::new(0));
            let counter = points.clone();
            runtime.spawn(every_beat(move || counter.store(0, Ordering::Relaxed)));
            (name, points)
        });
        let progress = Self(counters.collect());
        let observed = progress.clone();
        let mut waits = CpuWaits::default();
        observer.spawn(every_beat(move || observed.observe(&mut waits, CpuWaits::read)));
        progress
    }

    pub(crate) fn is_stuck(&self) -> bool {
        self.worst() >= STUCK
    }

    fn worst(&self) -> u32 {
        self.0.iter().map(|(_, points)| points.load(Ordering::Relaxed)).max().unwrap_or(0)
    }

    /// One beat of the observer. `waits` are those of the previous one; they are read only while a runtime is late.
    fn observe(&self, waits: &mut CpuWaits, read: impl FnOnce() -> CpuWaits) {
        let now = if self.worst() > MISSED { read() } else { CpuWaits::default() };
        let added = if now.longest_since(waits) >= BEAT_EVERY / 2 { MISSED_WHILE_STARVED } else { MISSED };
        *waits = now;
        for (name, points) in &self.0 {
            let before = points.fetch_add(added, Ordering::Relaxed);
            if before < STUCK && before + added >= STUCK {
                let seconds = (BEAT_EVERY * (STUCK / MISSED)).as_secs();
                tracing::warn!(
                    "the daemon's {name} runtime has run nothing for {seconds} s or more; until it does, this node \
                     neither leads nor counts toward quorum"
                );
            }
        }
    }
}

/// How long each thread of this process has been runnable without a CPU. Empty if the kernel does not count that.
#[derive(Default)]
struct CpuWaits(HashMap<OsString, Duration>);

impl CpuWaits {
    fn read() -> Self {
        let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
        let waits = threads.filter_map(|thread| {
            let statistics = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            Some((thread.file_name(), parse_wait(&statistics)?))
        });
        Self(waits.collect())
    }

    fn longest_since(&self, earlier: &Self) -> Duration {
        let waits = self.0.iter().filter_map(|(thread, wait)| wait.checked_sub(*earlier.0.get(thread)?));
        waits.max().unwrap_or_default()
    }
}

/// A `schedstat` file has the nanoseconds on a CPU, those in a run queue, and the number of time slices.
fn parse_wait(statistics: &str) -> Option<Duration> {
    statistics.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
}

async fn every_beat(mut work: impl FnMut()) {
    loop {
        ticks::tick(BEAT_EVERY).await;
        work();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For a runtime without beats, in a daemon with a thread that waits for a CPU for this share of the time.
    fn stuck_after(share: f64) -> u64 {
        let progress = Progress(vec![("main", Arc::default())]);
        let mut waits = CpuWaits::default();
        let mut time = Duration::ZERO;
        while !progress.is_stuck() {
            time += BEAT_EVERY;
            let threads = [("1".into(), Duration::from_secs(900)), ("2".into(), time.mul_f64(share))];
            progress.observe(&mut waits, || CpuWaits(threads.into()));
        }
        time.as_secs()
    }

    #[test]
    fn a_daemon_that_waits_for_a_cpu_counts_as_stuck_later() {
        assert_eq!([0.0, 0.4, 0.9].map(stuck_after), [20, 20, 76]);
    }

    #[test]
    fn the_kernel_reports_this_threads_wait() {
        let thread = fs::read_link("/proc/thread-self").unwrap();
        assert!(CpuWaits::read().0.contains_key(thread.file_name().unwrap()));
        assert_eq!(parse_wait("9000000 2000000 31\n"), Some(Duration::from_millis(2)));
    }
}
