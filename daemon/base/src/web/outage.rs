//! Retries of a transfer whose server is away.

use super::Error;
use std::io;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const PATIENCE: Duration = Duration::from_secs(600);
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(20);
/// An attempt counts for at most this long, so that a long transfer survives being cut.
const MAX_COUNTED: Duration = Duration::from_secs(60);

/// Why a step waits, for its user to see.
pub type Waiting = watch::Sender<Option<String>>;

/// Repeats `attempt` while it fails with [`Error::Unavailable`], for ten minutes.
pub async fn through_outages<T, F>(waiting: &Waiting, attempt: impl Fn() -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let minutes = PATIENCE.as_secs() / 60;
    let mut pause = FIRST_PAUSE;
    let mut spent = Duration::ZERO;
    let result = loop {
        let started = Instant::now();
        let error = match attempt().await {
            Err(error) if Error::is_outage(&error) => error,
            result => break result,
        };
        spent += started.elapsed().min(MAX_COUNTED);
        if spent >= PATIENCE {
            break Err(io::Error::other(format!("{error}; gave up after {minutes} minutes")));
        }
        let why = Some(format!("{error}; retrying for up to {minutes} minutes"));
        waiting.send_if_modified(|old| std::mem::replace(old, why.clone()) != why);
        tokio::time::sleep(pause).await;
        spent += pause;
        pause = MAX_PAUSE.min(pause * 2);
    };
    waiting.send_if_modified(|old| old.take().is_some());
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outcome and the seconds taken, for a server that fails with `error` during the first `seconds`.
    async fn transfer(error: Error, seconds: u64) -> (io::Result<()>, u64) {
        let started = Instant::now();
        let waiting = Waiting::default();
        let attempt = || async {
            assert_eq!(waiting.borrow().is_some(), !started.elapsed().is_zero());
            if started.elapsed().as_secs() < seconds { Err(error.clone().into()) } else { Ok(()) }
        };
        let result = through_outages(&waiting, attempt).await;
        assert_eq!(*waiting.borrow(), None);
        (result, started.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_of_minutes_is_waited_out_and_a_refusal_is_not() {
        let away = Error::Unavailable("away".into());
        assert!(matches!(transfer(away.clone(), 540).await, (Ok(()), 540..=560)));
        let (result, seconds) = transfer(away, 3600).await;
        assert_eq!(result.unwrap_err().to_string(), "away; gave up after 10 minutes");
        assert!((600..=620).contains(&seconds));
        assert!(matches!(transfer(Error::Forbidden("no".into()), 3600).await, (Err(_), 0)));
    }
}
