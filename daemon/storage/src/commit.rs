//! Committing metadata. Every node sends its operations to the Raft leader, which turns those that wait into one
//! transaction. Writers therefore never contend for a directory or an appended file.

use crate::Storage;
use crate::storage::now_ns;
use gaggle_sched::state::{Revision, Unavailable};
use gaggle_sched::storage::{Draft, Error, FileOp, Hash, Request, Session};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

const RETRY_AFTER: Duration = Duration::from_millis(100);
/// How long the local replica may take to reach the leader's revision.
const CATCH_UP: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
pub struct Committed {
    outcome: Result<(), Error>,
    revision: Revision,
}

/// Dropping the sender tells the client to try again.
pub type Queued = (Arc<Request>, oneshot::Sender<Committed>);

impl Storage {
    /// Commits an operation whose `new` pieces this node has stored, and returns once the local replica shows it.
    /// Without quorum it waits.
    pub async fn commit(
        &self,
        volume: &str,
        session: Option<Session>,
        op: FileOp,
        new: &[Hash],
    ) -> Result<(), Error> {
        loop {
            self.disk.protect(new.iter().copied());
            if self.config.cluster.leader().is_some() {
                let peers = if new.is_empty() { Vec::new() } else { self.config.cluster.peers() };
                let mut placed = Vec::new();
                for hash in new {
                    placed.push((*hash, self.placement(*hash, &peers).await?));
                }
                let (volume, session, op) = (volume.to_owned(), session.clone(), op.clone());
                if let Some(outcome) =
                    self.try_commit(Request::Files { volume, session, op, placed, now_ns: now_ns() }).await
                {
                    return outcome;
                }
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// `None`: the outcome is unknown.
    pub(crate) async fn try_commit(&self, request: Request) -> Option<Result<(), Error>> {
        let committed = match self.config.cluster.leader()? {
            leader if leader == self.config.id => self.commit_here(Arc::new(request)).await?,
            leader => self.commit_on(leader, Arc::new(request)).await?,
        };
        timeout(CATCH_UP, self.config.view.reached(committed.revision)).await.ok()?;
        Some(committed.outcome)
    }

    pub(crate) async fn commit_here(&self, request: Arc<Request>) -> Option<Committed> {
        let (answer, committed) = oneshot::channel();
        self.queue.send((request, answer)).await.ok()?;
        committed.await.ok()
    }

    /// Waits until the local replica has all that was committed before this call. Without a leader, reads go on
    /// from the replica as it is.
    pub async fn catch_up(&self) {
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

/// The leader's loop.
pub async fn run(storage: Arc<Storage>, mut queue: mpsc::Receiver<Queued>) {
    while let Some(first) = queue.recv().await {
        if !storage.is_leader() {
            continue;
        }
        let (mut draft, mut revision) =
            storage.config.view.read(|store| (Draft::new(store), store.revision()));
        let (mut batch, mut next) = (Vec::new(), Some(first));
        while let Some((request, answer)) = next {
            batch.push((draft.apply(&request), answer));
            next = if draft.is_full() { None } else { queue.try_recv().ok() };
        }
        if let Some(txn) = draft.finish() {
            match storage.config.propose.propose(txn).await {
                Ok(Ok(applied)) => revision = applied.revision,
                Err(Unavailable::Never(why)) => {
                    batch.iter_mut().for_each(|(outcome, _)| *outcome = Err(Error::Io(why.clone())));
                }
                Ok(Err(_)) | Err(_) => continue,
            }
        }
        for (outcome, answer) in batch {
            // A client that has gone asks again or no longer cares.
            let _ = answer.send(Committed { outcome, revision });
        }
    }
}
