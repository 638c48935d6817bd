//! The leader's side of a commit: it drafts one transaction from the submissions that wait, and answers them.

use super::{Applied, MIN_SAFE_GRACE, Submission};
use crate::Storage;
use gaggle_sched::state::{Revision, Unavailable};
use gaggle_sched::storage::{Draft, Error, Outcome, Rejection, Reservations};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

/// For how long after its arrival a refused submission is drafted again.
const REDRAFT_WITHIN: Duration = Duration::from_secs(1);
// A sender gives up after a quarter of the grace period, and its pieces may then be collected.
const _: () = assert!(REDRAFT_WITHIN.as_secs() < MIN_SAFE_GRACE.as_secs() / 4);

/// A submission that waits for its answer. Dropping it tells the sender that the outcome is unknown.
pub(crate) struct Queued {
    submission: Submission,
    answer: oneshot::Sender<Applied>,
    arrived: Instant,
}

impl Queued {
    pub(super) fn new(submission: Submission, answer: oneshot::Sender<Applied>) -> Self {
        Self { submission, answer, arrived: Instant::now() }
    }

    fn add_to(&self, draft: &mut Draft, reservations: &mut Reservations) -> Outcome {
        let outcome = match &self.submission {
            Submission::Batch(batch) => draft.apply_batch(batch, reservations),
            Submission::Request(request) => draft.apply_request(request, reservations),
        };
        // A failure is final, so Raft must confirm that this replica lacks no commit.
        if matches!(outcome.rejection, Some(Rejection::Failed(_))) {
            draft.advance_clock();
        }
        outcome
    }
}

/// The waiting submissions. Those of a refused transaction come first.
struct Queue {
    refused: VecDeque<Queued>,
    new: mpsc::Receiver<Queued>,
}

impl Queue {
    /// `None`: the storage has stopped.
    async fn next(&mut self) -> Option<Queued> {
        match self.next_ready() {
            Some(queued) => Some(queued),
            None => self.new.recv().await,
        }
    }

    fn next_ready(&mut self) -> Option<Queued> {
        let mut refused = std::iter::from_fn(|| self.refused.pop_front());
        let in_time = refused.find(|queued| queued.arrived.elapsed() < REDRAFT_WITHIN);
        in_time.or_else(|| self.new.try_recv().ok())
    }

    fn put_back(&mut self, refused: Vec<Queued>) {
        refused.into_iter().rev().for_each(|queued| self.refused.push_front(queued));
    }
}

/// The leader's loop.
pub(crate) async fn run(storage: Arc<Storage>, new: mpsc::Receiver<Queued>) {
    let started = Instant::now();
    let view = &storage.config.view;
    let mut reservations = Reservations::default();
    let mut queue = Queue { refused: VecDeque::new(), new };
    while let Some(first) = queue.next().await {
        if !storage.is_leader() {
            continue;
        }
        reservations.advance(started.elapsed());
        let (mut draft, mut revision) = view.read(|store| (Draft::new(store), store.revision()));
        let mut drafted = Vec::new();
        let mut outcomes = Vec::new();
        let mut next = Some(first);
        while let Some(queued) = next {
            outcomes.push(queued.add_to(&mut draft, &mut reservations));
            drafted.push(queued);
            next = if draft.is_full() { None } else { queue.next_ready() };
        }
        if let Some(txn) = draft.finish() {
            match storage.config.propose.propose(txn).await {
                Ok(Ok(applied)) => revision = applied.revision,
                Err(Unavailable::Never(why)) => {
                    outcomes.fill(Outcome { done: 0, rejection: Some(Error::Io(why).into()) });
                }
                // Another commit came between. An unknown outcome would keep the senders' pieces for a grace period.
                Ok(Err(_)) => {
                    queue.put_back(drafted);
                    _ = timeout(REDRAFT_WITHIN, view.reached(Revision(revision.0 + 1))).await;
                    continue;
                }
                Err(_) => continue,
            }
        }
        for (queued, outcome) in drafted.into_iter().zip(outcomes) {
            // A client that has gone asks again or no longer cares.
            _ = queued.answer.send(Applied { outcome, revision });
        }
    }
}
