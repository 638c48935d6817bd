//! Polling with a deadline.

use anyhow::{Result, anyhow, ensure};
use std::panic::Location;
use std::time::{Duration, Instant};

const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_millis(700);

/// Calls `done` until it returns `Ok(Some(_))`. An error does not end the wait: the last one is reported at the
/// deadline, with the caller's source line.
///
/// The pause grows to three times what an attempt takes. One run of kubectl costs 0.1 s of CPU time, so a tight loop
/// would take a core from the nodes that it waits for.
#[track_caller]
pub fn poll<T>(deadline: Duration, what: &str, done: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    retry(deadline, what, done, |attempt, waited| (3 * attempt).min(waited / 2).clamp(MIN_PAUSE, MAX_PAUSE))
}

/// Like [`poll`], for a condition without a value.
#[track_caller]
pub fn eventually(deadline: Duration, what: &str, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
    poll(deadline, what, || Ok(holds()?.then_some(())))
}

/// Calls `read` until its text contains all of `wanted`.
#[track_caller]
pub fn poll_for_text(
    deadline: Duration,
    wanted: &[&str],
    mut read: impl FnMut() -> Result<String>,
) -> Result<()> {
    poll(deadline, &format!("{wanted:?}"), || {
        let text = read()?;
        ensure!(wanted.iter().all(|part| text.contains(part)), "got {text:?}");
        Ok(Some(()))
    })
}

/// Like [`poll`] with the shortest pause throughout, for benchmarks that time the wait.
#[track_caller]
pub fn poll_timed<T>(deadline: Duration, what: &str, done: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    retry(deadline, what, done, |_, _| MIN_PAUSE)
}

#[track_caller]
fn retry<T>(
    deadline: Duration,
    what: &str,
    mut done: impl FnMut() -> Result<Option<T>>,
    pause: fn(Duration, Duration) -> Duration,
) -> Result<T> {
    let began = Instant::now();
    loop {
        let attempt = Instant::now();
        let last = match done() {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => None,
            Err(error) => Some(error),
        };
        if began.elapsed() > deadline {
            let message = format!("{}: gave up after {deadline:?} waiting for {what}", Location::caller());
            return Err(last.map_or_else(|| anyhow!("{message}"), |error| anyhow!("{message}: {error:#}")));
        }
        std::thread::sleep(pause(attempt.elapsed(), began.elapsed()));
    }
}
