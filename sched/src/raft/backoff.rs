//! How long a voter leaves an election undisturbed.
//!
//! Pre-votes are answered at once, but votes wait for a CPU and a disk. Without a back-off, each election among slow voters
//! would be overtaken by the next.

use std::time::Duration;
use tokio::time::Instant;

/// Short, since among healthy voters an undecided election is a split vote.
const FIRST: Duration = Duration::from_millis(150);
const FACTOR: u32 = 3;
const LONGEST: Duration = super::wire::SERVE_LIMIT;

/// The elections in which this node has stood or voted since it last knew a leader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    /// The term of the latest, and when the node voted in it.
    latest: Option<(u64, Instant)>,
    pause: Duration,
}

impl Backoff {
    /// The node has voted in `term`, for itself or another.
    pub fn voted(&mut self, term: u64, now: Instant) {
        if self.latest.is_none_or(|(latest, _)| latest < term) {
            self.latest = Some((term, now));
            self.pause = (self.pause * FACTOR).clamp(FIRST, LONGEST);
        }
    }

    /// The time that the latest election is given.
    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// Whether that time has passed, and `extra` beyond it.
    pub fn is_over(&self, extra: Duration, now: Instant) -> bool {
        self.latest.is_none_or(|(_, at)| now >= at + self.pause + extra)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_term_lengthens_the_pause_once_up_to_a_bound() {
        let now = Instant::now();
        let mut backoff = Backoff::default();
        assert!(backoff.is_over(LONGEST, now));
        let pauses = [1, 1, 2, 5, 4, 6, 7, 8].map(|term| {
            backoff.voted(term, now);
            backoff.pause().as_millis()
        });
        assert_eq!(pauses, [150, 150, 450, 1_350, 1_350, 4_050, 10_000, 10_000]);
        assert!(backoff.is_over(Duration::ZERO, now + LONGEST));
        assert!(!backoff.is_over(FIRST, now + LONGEST));
    }
}
