//! Riding out an election, a new epoch or a restart of the daemon, for commands that wait anyway.

use crate::connection::RequestError;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A daemon that restarts is back within this.
pub const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);
/// A shorter outage is not worth a line.
const MENTION_AFTER: Duration = Duration::from_secs(5);

/// Whether the daemon was out of reach, or could not answer for the moment.
pub fn is_outage(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(RequestError::Unreachable { .. } | RequestError::Broken { .. } | RequestError::Late { .. }) => {
            true
        }
        Some(RequestError::Refused(status)) => matches!(status.code, 429 | 503 | 504),
        Some(RequestError::NotJson { .. }) | None => false,
    }
}

/// Repeats `work` until an outage has lasted for [`PATIENCE`]. Call it only after a first answer, so that a daemon that is
/// not running is reported at once.
pub async fn ride_out<T>(mut work: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mut since = None;
    let mut is_mentioned = false;
    loop {
        let began = Instant::now();
        let error = match work().await {
            Err(error) if is_outage(&error) => error,
            outcome => return outcome,
        };
        // Work such as a watch has been going well, unless it was only waiting for an answer.
        let is_waiting =
            matches!(error.downcast_ref(), Some(RequestError::Late { .. } | RequestError::Refused(_)));
        if began.elapsed() > MENTION_AFTER + PAUSE && !is_waiting {
            since = None;
        }
        let lasted = since.get_or_insert_with(Instant::now).elapsed();
        if lasted >= PATIENCE {
            return Err(error);
        }
        if lasted >= MENTION_AFTER && !std::mem::replace(&mut is_mentioned, true) {
            eprintln!("waiting up to {} s: {error}", PATIENCE.as_secs());
        }
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each attempt lasts for `each`, and the first `failures` fail. Returns whether the work ended well, and when.
    async fn ride(failures: u32, each: Duration, error: fn(String) -> RequestError) -> (bool, Duration) {
        let began = Instant::now();
        let mut attempts = 0;
        let outcome = ride_out(async || {
            sleep(each).await;
            attempts += 1;
            if attempts > failures { Ok(()) } else { Err(error("d1".to_owned()).into()) }
        });
        (outcome.await.is_ok(), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn work_is_repeated_until_one_outage_has_lasted_a_minute() {
        let broken = |address| RequestError::Broken { address, source: "reset".into() };
        assert_eq!(ride(10, Duration::ZERO, broken).await, (true, 10 * PAUSE));
        assert_eq!(ride(1000, Duration::ZERO, broken).await, (false, PATIENCE));
        assert!(ride(10, PATIENCE, broken).await.0, "each break of a long watch is an outage of its own");
        assert!(!ride(10, PATIENCE, |address| RequestError::Late { address }).await.0);

        let not_json = |address| {
            let source = serde_json::from_str::<u8>("<html>").unwrap_err();
            RequestError::NotJson { address, source }
        };
        assert_eq!(ride(1, Duration::ZERO, not_json).await, (false, Duration::ZERO));
    }
}
