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
/// Long enough for a round of pre-votes.
const OWN_TURN: Duration = Duration::from_secs(1);

/// The elections in which this node has stood or voted since the last one that led to a commit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ElectionBackoff {
    /// The term of the latest, and when the node voted in it.
    latest: Option<(u64, Instant)>,
    pause: Duration,
    /// When it gave way to another candidate after that.
    pre_voted: Option<Instant>,
}

impl ElectionBackoff {
    /// The node has voted in `term`, for itself or another.
    pub(super) fn voted(&mut self, term: u64, now: Instant) {
        if self.latest.is_none_or(|(latest, _)| latest < term) {
            self.latest = Some((term, now));
            self.pause = (self.pause * FACTOR).clamp(FIRST, LONGEST);
            self.pre_voted = None;
        }
    }

    /// Gives way to a node that is about to stand: in openraft, a losing candidate with a higher ID deposes the winner.
    /// Then this node has its own turn, or one that cannot win would hold it up for ever.
    pub(super) fn pre_voted(&mut self, now: Instant) {
        if self.pre_voted.is_none_or(|at| now >= at + 2 * self.pause + OWN_TURN) {
            self.pre_voted = Some(now);
        }
    }

    /// The leader of `term` has committed. Before that, an election that was already under way may depose it.
    pub(super) fn committed(&mut self, term: u64) {
        if self.latest.is_some_and(|(latest, _)| latest <= term) {
            *self = Self::default();
        }
    }

    /// The time that the latest election is given.
    pub(super) fn pause(&self) -> Duration {
        self.pause
    }

    /// Whether that time has passed.
    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.latest.is_none_or(|(_, at)| now >= at + self.pause)
    }

    /// Whether the node may be the next candidate. `jitter`, at most the pause, keeps it apart from the others.
    pub(super) fn may_stand(&self, jitter: Duration, now: Instant) -> bool {
        let since = self.pre_voted.or(self.latest.map(|(_, at)| at));
        since.is_none_or(|at| now >= at + self.pause.max(FIRST) + jitter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_term_lengthens_the_pause_once_up_to_a_bound() {
        let now = Instant::now();
        let mut backoff = ElectionBackoff::default();
        assert!(backoff.is_over(now));
        let pauses = [1, 1, 2, 5, 4, 6, 7, 8].map(|term| {
            backoff.voted(term, now);
            backoff.pause().as_millis()
        });
        assert_eq!(pauses, [150, 150, 450, 1_350, 1_350, 4_050, 10_000, 10_000]);
        assert!(backoff.is_over(now + LONGEST) && !backoff.is_over(now + FIRST));
        backoff.committed(7);
        assert!(!backoff.may_stand(FIRST, now + LONGEST));
        backoff.committed(8);
        assert!(backoff.pause().is_zero() && backoff.may_stand(Duration::ZERO, now));
    }

    #[test]
    fn a_node_gives_way_to_another_candidate_and_then_has_its_turn() {
        let start = Instant::now();
        let mut backoff = ElectionBackoff::default();
        for (now, may_stand) in [(start, false), (start + FIRST, true), (start + OWN_TURN, false)] {
            assert!(backoff.may_stand(Duration::ZERO, now));
            backoff.pre_voted(now);
            assert_eq!(backoff.may_stand(Duration::ZERO, now), may_stand);
        }
    }
}
