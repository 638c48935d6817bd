//! Committing metadata. Every node sends its operations to the Raft leader, which turns those that wait into one
//! transaction. Writers therefore never contend for a directory or an appended file.

mod leader;

pub(crate) use leader::{Queued, run};

use crate::Storage;
use crate::moment::Moment;
use crate::storage::now_ns;
use crate::unapplied::can_defer;
use gaggle_sched::state::{Revision, Write};
use gaggle_sched::storage::{
    Batch, Error, FileOp, Hash, NodeId, Operation, Outcome, Rejection, Request, Session, pieces_of,
};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

const RETRY_AFTER: Duration = Duration::from_millis(100);
/// A reserved name is soon used.
const RETRY_RESERVED_AFTER: Duration = Duration::from_millis(10);
/// How long the local replica may take to reach the leader's revision.
const CATCH_UP: Duration = Duration::from_secs(5);
/// A commit may take a quarter of this time on a busy leader. With a shorter grace period, its pieces can be collected first.
pub const MIN_SAFE_GRACE: Duration = Duration::from_secs(20);
/// The most operations in one message.
pub(crate) const BATCH_OPERATIONS: usize = 256;
/// A message takes no further operation beyond this many extents.
const BATCH_EXTENTS: usize = 2048;
pub(crate) const DELETIONS_PER_TRANSACTION: usize = 512;

pub(crate) enum Submission {
    Batch(Arc<Batch>),
    Request(Arc<Request>),
}

/// The leader's answer.
#[derive(Serialize, Deserialize)]
pub(crate) struct Applied {
    outcome: Outcome,
    revision: Revision,
}

/// The form of [`Applied`] that answers a [`Request`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Committed {
    outcome: Result<(), Error>,
    revision: Revision,
}

impl Committed {
    /// `None` tells the client to try again.
    pub(crate) fn of(Applied { outcome, revision }: Applied) -> Option<Self> {
        match outcome.rejection {
            Some(Rejection::Reserved) => None,
            rejection => Some(Self { outcome: rejection.map_or(Ok(()), |why| Err(why.into())), revision }),
        }
    }
}

impl From<Committed> for Applied {
    fn from(Committed { outcome, revision }: Committed) -> Self {
        let done = usize::from(outcome.is_ok());
        Self { outcome: Outcome { done, rejection: outcome.err().map(Rejection::Failed) }, revision }
    }
}

/// How many of these operations fit one message. At least one does.
pub(crate) fn batch_length<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> usize {
    let mut extents = 0;
    let fits = |(index, operation): &(usize, &Operation)| {
        extents += operation.extents().len();
        *index == 0 || extents <= BATCH_EXTENTS
    };
    operations.into_iter().take(BATCH_OPERATIONS).enumerate().take_while(fits).count()
}

impl Storage {
    /// Commits an operation whose `new` pieces this node has stored, and returns once the local replica shows it.
    /// Without quorum it waits.
    pub(crate) async fn commit(
        &self,
        volume: &str,
        session: Option<Session>,
        op: FileOp,
        new: &[Hash],
    ) -> Result<(), Error> {
        let pod = session.as_ref().map(|session| session.pod.clone());
        let outcome = self.commit_all(volume, session, &[Operation::File(op)], new).await;
        if let Some(pod) = pod {
            self.unapplied.wait(&pod).await;
        }
        outcome.rejection.map_or(Ok(()), |rejection| Err(rejection.into()))
    }

    /// As [`Storage::commit`], for operations in order, up to the first that is rejected. With a session it may return
    /// before the replica shows them; see [`crate::unapplied`].
    pub(crate) async fn commit_all(
        &self,
        volume: &str,
        mut session: Option<Session>,
        operations: &[Operation],
        new: &[Hash],
    ) -> Outcome {
        let new: HashSet<Hash> = new.iter().copied().collect();
        let mut done = 0;
        while done < operations.len() {
            self.disk.protect(new.iter().copied());
            let Some(outcome) = self.try_batch(volume, &session, &operations[done..], &new).await else {
                tokio::time::sleep(RETRY_AFTER).await;
                continue;
            };
            done += outcome.done;
            if let Some(session) = &mut session {
                session.number += outcome.done as u64;
            }
            match outcome.rejection {
                Some(Rejection::Reserved) => tokio::time::sleep(RETRY_RESERVED_AFTER).await,
                Some(rejection) => return Outcome { done, rejection: Some(rejection) },
                None => {}
            }
        }
        Outcome { done, rejection: None }
    }

    /// Submits some of the first operations. `None`: the outcome is unknown.
    async fn try_batch(
        &self,
        volume: &str,
        session: &Option<Session>,
        operations: &[Operation],
        new: &HashSet<Hash>,
    ) -> Option<Outcome> {
        self.config.cluster.leader()?;
        let began = Moment::now();
        let rejected = |rejection| Some(Outcome { done: 0, rejection: Some(rejection) });
        let mut operations = &operations[..batch_length(operations)];
        let mut placed: Vec<(Hash, Vec<NodeId>)> = Vec::new();
        let peers = if new.is_empty() { Vec::new() } else { self.config.cluster.peers() };
        let pieces = operations.iter().flat_map(|operation| pieces_of(operation.extents()));
        let hashes: Vec<_> = pieces.map(|(hash, _)| hash).filter(|hash| new.contains(hash)).collect();
        // Before their holders are read: one that is released by then is forgotten, and none is released afterwards.
        let mut hold = self.holds.hold(hashes.iter().copied());
        self.confirm_copies(hashes, &peers).await.ok()?;
        'operations: for (index, operation) in operations.iter().enumerate() {
            let hashes: HashSet<Hash> = pieces_of(operation.extents()).map(|(hash, _)| hash).collect();
            for hash in hashes.into_iter().filter(|hash| new.contains(hash)) {
                match self.placement(hash, &peers).await {
                    Ok(holders) => placed.push((hash, holders)),
                    Err(error) if index == 0 => return rejected(error.into()),
                    Err(_) => {
                        operations = &operations[..index];
                        break 'operations;
                    }
                }
            }
        }
        // New pieces were stored up to half a grace period before this attempt. It is given up well before they can be
        // collected, or a late commit would record holders that have no copy.
        let patience = match placed.is_empty() {
            true => Duration::MAX,
            false => self.config.grace.max(MIN_SAFE_GRACE) / 4,
        };
        let session = session.clone();
        let volume = volume.to_owned();
        hold.is_in_doubt = true;
        let batch = Batch { volume, session, operations: operations.to_vec(), placed, now_ns: now_ns() };
        let outcome = began.within(patience, self.submit_batch(batch.into())).await?;
        hold.is_in_doubt = outcome.is_none();
        outcome
    }

    /// `None`: the outcome is unknown.
    pub(crate) async fn try_commit(&self, request: Request) -> Option<Result<(), Error>> {
        let outcome = self.submit(Submission::Request(request.into())).await?;
        Some(outcome.rejection.map_or(Ok(()), |rejection| Err(rejection.into())))
    }

    async fn submit(&self, submission: Submission) -> Option<Outcome> {
        self.once_applied(self.submit_to_leader(submission).await?).await
    }

    async fn submit_batch(&self, batch: Arc<Batch>) -> Option<Outcome> {
        let applied = self.submit_to_leader(Submission::Batch(batch.clone())).await?;
        // With a single voter, the local replica is the commit's second copy.
        let is_deferred = applied.outcome.rejection.is_none()
            && batch.operations.iter().all(can_defer)
            && self.config.cluster.voters() > 1;
        match batch.session.as_ref().filter(|_| is_deferred) {
            Some(session) => {
                self.unapplied.note(&session.pod, applied.revision, &batch.operations);
                Some(applied.outcome)
            }
            None => self.once_applied(applied).await,
        }
    }

    async fn once_applied(&self, Applied { outcome, revision }: Applied) -> Option<Outcome> {
        timeout(CATCH_UP, self.config.view.reached(revision)).await.ok().map(|()| outcome)
    }

    async fn submit_to_leader(&self, submission: Submission) -> Option<Applied> {
        let leader = self.config.cluster.leader()?;
        match leader == self.config.id {
            true => self.submit_here(submission).await,
            false => self.submit_to(leader, submission).await,
        }
    }

    pub(crate) async fn submit_here(&self, submission: Submission) -> Option<Applied> {
        let (answer, applied) = oneshot::channel();
        self.queue.send(Queued::new(submission, answer)).await.ok()?;
        applied.await.ok()
    }

    /// Deletes records if the first of them can be deleted. Those that fail after it are left to garbage collection.
    pub(crate) async fn delete_records(&self, writes: Vec<Write>) -> Result<(), Error> {
        let Some((first, rest)) = writes.split_first() else { return Ok(()) };
        match self.config.propose.propose(first.clone().into()).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return Err(Error::Stale),
            Err(unavailable) => return Err(Error::Io(unavailable.to_string())),
        }
        self.delete_garbage(rest).await;
        Ok(())
    }

    pub(crate) async fn delete_garbage(&self, writes: &[Write]) {
        for writes in writes.chunks(DELETIONS_PER_TRANSACTION) {
            if self.config.propose.propose(writes.to_vec().into()).await.is_err() {
                break;
            }
        }
    }

    /// Waits until the local replica has all that was committed before this call. Without a leader, reads go on
    /// from the replica as it is.
    pub(crate) async fn catch_up(&self) {
        if let Some(leader) = self.config.cluster.leader().filter(|leader| *leader != self.config.id)
            && let Ok(Ok(revision)) = timeout(CATCH_UP, self.revision_of(leader)).await
            && timeout(CATCH_UP, self.config.view.reached(revision)).await.is_err()
        {
            tracing::warn!(%revision, "reading a volume from a replica that lags behind");
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.config.cluster.leader() == Some(self.config.id)
    }
}

#[cfg(test)]
mod tests;
