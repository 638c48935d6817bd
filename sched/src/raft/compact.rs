//! Compaction on request, which removes all earlier states from a voter's files.

use super::group::{Group, GroupError};
use crate::state::Store;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Between the snapshot and the purge, so that a voter which is slightly behind still gets entries and needs no snapshot.
const GRACE: Duration = Duration::from_secs(3);
/// A request for a snapshot is dropped while an earlier one is built, so it is repeated.
const ASK_AGAIN: Duration = Duration::from_secs(1);
const DEADLINE: Duration = Duration::from_secs(120);

impl Group {
    /// Takes a snapshot, purges the entries that are applied now, and rewrites the log's file.
    ///
    /// # Errors
    /// When the disk refuses it, the group stops, or its state machine is still behind the view.
    pub async fn compact(&self) -> Result<(), GroupError> {
        if !self.inner.view.read(Store::is_owned) {
            return Err(GroupError::NotCaughtUp(self.inner.config.me.clone()));
        }
        tokio::select! {
            () = self.inner.stop.cancelled() => Err(GroupError::Stopped),
            done = timeout(DEADLINE, self.purge_applied()) => {
                done.map_err(|_| GroupError::Deadline("compacting the log"))??;
                Ok(self.inner.log().ok_or(GroupError::Stopped)?.rewrite().await?)
            }
        }
    }

    async fn purge_applied(&self) -> Result<(), GroupError> {
        let raft = &self.inner.raft;
        let mut metrics = raft.metrics();
        let Some(applied) = metrics.borrow().last_applied else { return Ok(()) };
        while metrics.borrow().snapshot < Some(applied) {
            raft.trigger().snapshot().await.map_err(GroupError::fatal)?;
            sleep(ASK_AGAIN).await;
        }
        sleep(GRACE).await;
        raft.trigger().purge_log(applied.index).await.map_err(GroupError::fatal)?;
        let purged = metrics.wait_for(|metrics| metrics.purged >= Some(applied)).await;
        purged.map(drop).map_err(|_| GroupError::Stopped)
    }
}
