//! One time grid for the periodic work of a process.
//!
//! An idle daemon's CPU time goes mostly to waking up. Timers on the grid whose periods divide each other expire together,
//! and share a wake-up.

use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The next multiple of `period` on the grid. It is at most one period away, and may be very near.
#[must_use]
pub fn next_tick(period: Duration) -> Instant {
    let origin = *ORIGIN;
    let now = Instant::now();
    now + until_tick(now.saturating_duration_since(origin), period)
}

/// Waits for [`next_tick`].
pub fn tick(period: Duration) -> Sleep {
    sleep_until(next_tick(period))
}

fn until_tick(elapsed: Duration, period: Duration) -> Duration {
    period - Duration::from_nanos_u128(elapsed.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tick_is_the_next_multiple_of_its_period() {
        let ms = Duration::from_millis;
        for (elapsed, period, wait) in
            [(0, 250, 250), (1, 250, 249), (999, 250, 1), (999, 1000, 1), (7, 0, 0)]
        {
            assert_eq!(until_tick(ms(elapsed), ms(period)), ms(wait), "{elapsed} ms, period {period} ms");
        }
    }
}
