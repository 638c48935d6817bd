//! Receiving a snapshot whose installation takes longer than one request may.
//!
//! openraft installs a snapshot while it answers the last part, and sends all parts again if that answer is late. So the
//! receiver answers [`Rejected::Installing`] in time, and the leader repeats only the last part until it gets the result.

use super::types::{Ballot, NodeId, Raft, Types};
use super::wire::Rejected;
use futures::future::BoxFuture;
use openraft::SnapshotId;
use openraft::error::{InstallSnapshotError, RaftError};
use openraft::raft::{InstallSnapshotRequest, InstallSnapshotResponse};
use std::time::Duration;
use tokio::sync::Mutex;

/// How long a request waits for the installation.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

type Response = Result<InstallSnapshotResponse<NodeId>, RaftError<NodeId, InstallSnapshotError>>;

struct Installation {
    /// The leader's vote, and the snapshot.
    transfer: (Ballot, SnapshotId),
    response: BoxFuture<'static, Response>,
}

/// Keeps the installation whose result the leader has yet to get.
#[derive(Default)]
pub(super) struct Installer(Mutex<Option<Installation>>);

impl Installer {
    /// Passes a part on to openraft, unless it repeats the last part of that installation.
    pub(super) async fn receive(
        &self,
        raft: &Raft,
        part: InstallSnapshotRequest<Types>,
    ) -> Result<Response, Rejected> {
        let mut pending = self.0.lock().await;
        let transfer = (part.vote, part.meta.snapshot_id.clone());
        pending.take_if(|installation| !part.done || installation.transfer != transfer);
        if !part.done {
            return Ok(raft.install_snapshot(part).await);
        }
        let installation = pending.get_or_insert_with(|| {
            let raft = raft.clone();
            Installation { transfer, response: Box::pin(async move { raft.install_snapshot(part).await }) }
        });
        let response = tokio::time::timeout(ANSWER_WITHIN, &mut installation.response).await;
        let response = response.map_err(|_| Rejected::Installing)?;
        *pending = None;
        Ok(response)
    }
}
