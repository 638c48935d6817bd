//! Whether the daemon's runtimes still run tasks. Leases and keep-alives come from another thread, and must not keep a
//! daemon in office that can no longer work.

use gaggle_common::ticks;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;

const BEAT_EVERY: Duration = Duration::from_secs(2);
/// A runtime is stuck after the observer has counted so many beats without one of its own. Time in which the whole process
/// stood still therefore does not count.
const STUCK_AFTER_BEATS: u32 = 10;

/// The missed beats of each runtime. The default watches nothing.
#[derive(Clone, Default)]
pub(crate) struct Progress(Vec<Arc<AtomicU32>>);

impl Progress {
    /// Its tasks end with their runtimes.
    pub fn watch(observer: &Handle, runtimes: [(&'static str, &Handle); 3]) -> Self {
        let counters = runtimes.into_iter().map(|(name, runtime)| {
            let missed = Arc::new(AtomicU32::new(0));
            let counter = missed.clone();
            runtime.spawn(every_beat(move || counter.store(0, Ordering::Relaxed)));
            let counter = missed.clone();
            observer.spawn(every_beat(move || {
                if counter.fetch_add(1, Ordering::Relaxed) + 1 == STUCK_AFTER_BEATS {
                    let seconds = (BEAT_EVERY * STUCK_AFTER_BEATS).as_secs();
                    tracing::warn!(
                        "the daemon's {name} runtime has run nothing for {seconds} s; until it does, this node \
                         neither leads nor counts toward quorum"
                    );
                }
            }));
            missed
        });
        Self(counters.collect())
    }

    pub fn is_stuck(&self) -> bool {
        self.0.iter().any(|missed| missed.load(Ordering::Relaxed) >= STUCK_AFTER_BEATS)
    }
}

async fn every_beat(work: impl Fn()) {
    loop {
        ticks::tick(BEAT_EVERY).await;
        work();
    }
}
