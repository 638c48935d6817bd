//! Tasks that wait for room on the disks.
//!
//! An upload's temporary files can fill a disk for a moment, and cached inputs until the leader evicts them. Neither should
//! cost a task its work.

use crate::Storage;
use crate::storage::locked;
use gaggle_base::health::WAIT_FOR_ROOM;
use gaggle_sched::state::Key;
use gaggle_sched::storage::{Error, FAIL_WHEN_FULL};
use std::time::{Duration, Instant};

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The time during which this node's tasks have been refused room. They share one wait, so on disks that stay full only the
/// first of them fail slowly.
#[derive(Clone, Copy, Default)]
pub(crate) struct Shortage {
    first_and_last_refusal: Option<(Instant, Instant)>,
}

impl Shortage {
    /// Returns whether the refused write should wait.
    fn note_refusal(&mut self, now: Instant) -> bool {
        let ongoing = self.first_and_last_refusal.filter(|(_, last)| now - *last < WAIT_FOR_ROOM);
        let first = ongoing.map_or(now, |(first, _)| first);
        self.first_and_last_refusal = Some((first, now));
        now - first < WAIT_FOR_ROOM
    }

    /// Whether a task is waiting.
    pub(crate) fn is_acute(&self, now: Instant) -> bool {
        self.first_and_last_refusal
            .is_some_and(|(first, last)| now - first < WAIT_FOR_ROOM && now - last < WAIT_FOR_ROOM / 10)
    }
}

impl Storage {
    /// Repeats a write that the disks refuse, if that refusal would fail its pod.
    pub(crate) async fn awaiting_room<T, F: Future<Output = Result<T, Error>>>(
        &self,
        pod: &Key,
        write: impl Fn() -> F,
    ) -> Result<T, Error> {
        let is_task = || {
            self.config.view.read(|store| {
                store.get(pod).is_some_and(|it| {
                    it.annotation(FAIL_WHEN_FULL) == Some("true") && !it.is_finished() && !it.is_terminating()
                })
            })
        };
        let mut has_waited = false;
        loop {
            match write().await {
                Err(Error::NoSpace(why))
                    if is_task() && locked(&self.shortage).note_refusal(Instant::now()) =>
                {
                    if !std::mem::replace(&mut has_waited, true) {
                        let seconds = WAIT_FOR_ROOM.as_secs();
                        self.warn(pod, "WaitingForSpace", format!("a write waits up to {seconds} s: {why}"));
                    }
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                done => {
                    if has_waited && done.is_ok() {
                        *locked(&self.shortage) = Shortage::default();
                    }
                    return done;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_share_one_wait_until_refusals_have_stopped() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut shortage = Shortage::default();
        assert!(!shortage.is_acute(at(0)));
        assert!(shortage.note_refusal(at(0)) && shortage.is_acute(at(1)));
        assert!(!shortage.is_acute(at(60)), "the task has gone");
        assert!(shortage.note_refusal(at(119)));
        assert!(!shortage.note_refusal(at(121)) && !shortage.is_acute(at(121)));
        assert!(!shortage.note_refusal(at(200)), "the disk is still full");
        assert!(shortage.note_refusal(at(400)));
    }
}
