//! The loop's part of fencing: detecting the timeout, and confirming that the local replica is current.

use super::entry::Entry;
use super::state::{Confirmed, Shell};
use crate::hold::slept;
use futures::FutureExt;
use futures::future::BoxFuture;
use gaggle_base::boottime::boottime_ms;
use gaggle_sched::state::Txn;
use std::time::Duration;

/// Poll interval while at-most-once pods are here or the group has not been reached. No event signals the timeout, and a node
/// that resumes from suspend must check it before anything else.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Retry delay after a failed confirmation.
const ASK_AGAIN_MS: u64 = 1_000;

/// The result of the pending confirmation, if any.
pub(super) async fn answer(confirming: &mut Option<BoxFuture<'static, Confirmed>>) -> Confirmed {
    match confirming {
        Some(question) => question.await,
        None => std::future::pending().await,
    }
}

impl Shell {
    /// The uids of the at-most-once pods that are, or should be, here.
    pub(crate) fn singles(&self) -> Vec<String> {
        let is_single = |uid: &&String| self.entries.get(*uid).is_some_and(Entry::is_single);
        self.single_candidates.iter().filter(is_single).cloned().collect()
    }

    pub(crate) fn longest_wait(&self, idle: Duration) -> Duration {
        let watchful = !self.inputs.hold.was_confirmed() || !self.singles().is_empty();
        if watchful { LOOK_EVERY } else { idle }
    }

    /// Checks whether at-most-once pods may still run. Comes first in every iteration.
    pub(crate) fn heed_the_hold(&mut self) {
        let now_ms = boottime_ms();
        let singles = self.singles();
        // Without at-most-once pods, long sleeps are normal and harmless.
        let slept = slept(self.looked_ms, now_ms) && self.had_singles;
        (self.looked_ms, self.had_singles) = (now_ms, !singles.is_empty());
        let over = self.inputs.hold.is_over() || slept;
        if over {
            self.inputs.hold.lapse();
        }
        if over != self.over || slept {
            if over && !singles.is_empty() {
                tracing::warn!(
                    pods = singles.len(),
                    slept,
                    "lost contact with the leader: stopping at-most-once pods"
                );
            }
            self.over = over;
            self.dirty.extend(singles.iter().cloned());
        }
        if slept {
            self.stop_singles();
        }
        if self.confirming.is_none()
            && now_ms >= self.ask_at_ms
            && self.inputs.hold.wants_confirmation(!singles.is_empty())
        {
            self.ask_at_ms = now_ms + ASK_AGAIN_MS;
            let propose = self.inputs.propose.clone();
            let question = async move {
                let committed = propose.propose(Txn::default()).await;
                let revision = committed.ok().and_then(Result::ok).map(|applied| applied.revision);
                Confirmed { asked_ms: now_ms, revision }
            };
            self.confirming = Some(question.boxed());
        }
    }

    pub(crate) fn confirmed(&mut self, Confirmed { asked_ms, revision }: Confirmed) {
        self.confirming = None;
        let Some(revision) = revision else { return };
        if self.inputs.view.revision() < revision {
            // The local replica is still catching up; retry later.
            return;
        }
        let first = !self.inputs.hold.was_confirmed();
        self.inputs.hold.confirm(asked_ms);
        self.follow_all();
        if first {
            tracing::debug!(%revision, "the cluster confirmed which pods are bound to this node");
        }
    }
}
