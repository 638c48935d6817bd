//! A point in time on two clocks. [`Instant`] stands still while the machine is suspended, but the other nodes go on
//! collecting garbage.

use gaggle_base::boottime::boottime_ms;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
pub(crate) struct Moment {
    awake: Instant,
    boottime_ms: u64,
}

impl Moment {
    pub(crate) fn now() -> Self {
        Self { awake: Instant::now(), boottime_ms: boottime_ms() }
    }

    /// Includes suspended time.
    pub(crate) fn elapsed(self) -> Duration {
        Duration::from_millis(boottime_ms().saturating_sub(self.boottime_ms))
    }

    /// The time from `earlier` to this moment, including suspends.
    pub(crate) fn after(self, earlier: Self) -> Duration {
        Duration::from_millis(self.boottime_ms.saturating_sub(earlier.boottime_ms))
    }

    pub(crate) fn elapsed_awake(self) -> Duration {
        self.awake.elapsed()
    }

    /// Runs `work` until `limit` after this moment. It takes no further step after a suspend that lasted beyond that.
    pub(crate) async fn within<T>(self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let in_time = poll_fn(|context| match self.elapsed() < limit {
            true => work.as_mut().poll(context).map(Some),
            false => Poll::Ready(None),
        });
        tokio::time::timeout(limit.saturating_sub(self.elapsed()), in_time).await.ok()?
    }

    /// This moment as it appears after a suspend.
    #[cfg(test)]
    pub(crate) fn after_suspend(self, length: Duration) -> Self {
        Self { boottime_ms: self.boottime_ms - length.as_millis() as u64, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_does_not_go_on_after_a_suspend_beyond_its_limit() {
        let limit = Duration::from_secs(10);
        assert_eq!(Moment::now().within(limit, async { 1 }).await, Some(1));
        assert_eq!(Moment::now().after_suspend(limit).within(limit, async { 1 }).await, None);
    }
}
