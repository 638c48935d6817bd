//! Concurrency limits and priorities for engine calls, independent of their purpose.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit, watch};
use tokio::time::Instant;

/// Concurrent container starts. Engine throughput peaks at four to five (measured), and more only slow each one down.
const STARTS_AT_ONCE: usize = 5;

/// A start that takes this long shows a node under pressure, be it short of CPU, memory or disk. It halves the limit.
const SLOW_START: Duration = Duration::from_secs(5);
/// A start that takes no longer raises the limit by one.
const QUICK_START: Duration = Duration::from_millis(2500);
/// So does this long without the end of any start, since one that hangs must not hold up all others.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// Removals yield to starts, which users wait for.
const REMOVALS_AT_ONCE: usize = 2;

/// Shared by tasks, so that the engine and the disk are not overloaded.
pub(crate) struct Limits {
    starts: Semaphore,
    pace: Mutex<Pace>,
    removals: Semaphore,
    /// Containers that wait for their start.
    waiting: watch::Sender<usize>,
}

struct Pace {
    limit: usize,
    /// Permits in existence. Those above the limit are destroyed when they come back.
    permits: usize,
    changed_at: Instant,
}

/// The right to start one container.
pub(crate) struct Start<'a> {
    limits: &'a Limits,
    permit: Option<SemaphorePermit<'a>>,
    /// `None` if the permit was not used.
    began: Option<Instant>,
}

impl Drop for Start<'_> {
    fn drop(&mut self) {
        let Some(took) = self.began.map(|began| began.elapsed()) else { return };
        let mut pace = self.limits.pace();
        pace.changed_at = Instant::now();
        if took >= SLOW_START {
            pace.limit = (pace.limit / 2).max(1);
            pace.permits -= self.limits.starts.forget_permits(pace.permits - pace.limit);
        } else if took <= QUICK_START {
            self.limits.raise(&mut pace);
        }
        if let Some(permit) = self.permit.take_if(|_| pace.permits > pace.limit) {
            permit.forget();
            pace.permits -= 1;
        }
    }
}

impl Limits {
    pub(crate) fn new() -> Self {
        Self {
            starts: Semaphore::new(STARTS_AT_ONCE),
            pace: Mutex::new(Pace {
                limit: STARTS_AT_ONCE,
                permits: STARTS_AT_ONCE,
                changed_at: Instant::now(),
            }),
            removals: Semaphore::new(REMOVALS_AT_ONCE),
            waiting: watch::Sender::new(0),
        }
    }

    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn raise(&self, pace: &mut Pace) {
        pace.limit = (pace.limit + 1).min(STARTS_AT_ONCE);
        if pace.permits < pace.limit {
            pace.permits += 1;
            self.starts.add_permits(1);
        }
    }

    async fn start(&self) -> Result<Start<'_>, AcquireError> {
        let mut acquired = std::pin::pin!(self.starts.acquire());
        loop {
            if let Ok(permit) = tokio::time::timeout(STALLED_AFTER, &mut acquired).await {
                return Ok(Start { limits: self, permit: Some(permit?), began: Some(Instant::now()) });
            }
            let mut pace = self.pace();
            if pace.changed_at.elapsed() >= STALLED_AFTER {
                pace.changed_at = Instant::now();
                self.raise(&mut pace);
            }
        }
    }

    /// Before a container of a pod that has its sandbox.
    pub(crate) async fn container(&self) -> Result<Start<'_>, AcquireError> {
        let _waiting = Waiting::new(&self.waiting);
        self.start().await
    }

    /// Before a sandbox. Pods that already have one come first, so that some finish early and few sandboxes sit idle.
    pub(crate) async fn sandbox(&self) -> Result<Start<'_>, AcquireError> {
        let mut waiting = self.waiting.subscribe();
        loop {
            // `self` owns the sender, so this cannot fail.
            let _ = waiting.wait_for(|containers| *containers == 0).await;
            let mut start = self.start().await?;
            if *self.waiting.borrow() == 0 {
                return Ok(start);
            }
            start.began = None;
        }
    }

    pub(crate) async fn removal(&self) -> Result<SemaphorePermit<'_>, AcquireError> {
        self.removals.acquire().await
    }
}

/// Counts one waiting container until dropped.
struct Waiting<'w>(&'w watch::Sender<usize>);

impl<'w> Waiting<'w> {
    fn new(count: &'w watch::Sender<usize>) -> Self {
        count.send_modify(|count| *count += 1);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test(start_paused = true)]
    async fn slow_starts_lower_the_limit_and_quick_or_hanging_ones_raise_it() {
        let limits = Limits::new();
        let round = async |took: Duration| {
            let starts: Vec<_> = std::iter::from_fn(|| limits.container().now_or_never()).collect();
            tokio::time::sleep(took).await;
            starts.len()
        };
        assert_eq!([round(SLOW_START).await, round(SLOW_START).await], [STARTS_AT_ONCE, 1]);
        let hanging = limits.container().await;
        let began = Instant::now();
        let next = limits.container().await;
        assert_eq!(began.elapsed(), STALLED_AFTER);
        drop((next, hanging));
        let mut counts = Vec::new();
        for _ in 0..5 {
            counts.push(round(QUICK_START).await);
        }
        assert_eq!(counts, [1, 2, 4, STARTS_AT_ONCE, STARTS_AT_ONCE]);
    }

    #[tokio::test]
    async fn a_container_goes_before_sandboxes_that_have_waited_longer() {
        let limits = Limits::new();
        let mut held = Vec::new();
        for _ in 0..STARTS_AT_ONCE {
            held.push(limits.sandbox().await.unwrap());
        }
        let mut sandbox = std::pin::pin!(limits.sandbox());
        assert!(sandbox.as_mut().now_or_never().is_none());
        let mut container = std::pin::pin!(limits.container());
        assert!(container.as_mut().now_or_never().is_none());
        held.pop();
        assert!(sandbox.as_mut().now_or_never().is_none(), "it gives way");
        held.push(container.await.unwrap());
        assert!(sandbox.as_mut().now_or_never().is_none());
        held.pop();
        let _permit = sandbox.await.unwrap();
    }
}
