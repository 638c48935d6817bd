//! Purging deleted volumes: after a day, or when their records or their disk space are needed.

use crate::storage::now_ns;
use crate::{DEFAULT_GRACE, Storage};
use gaggle_base::health::Gauge;
use gaggle_sched::claims::released::KEPT_FOR;
use gaggle_sched::storage::{DeletedVolume, Error, Hash, Records, Snapshot, Survey};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// Another node's purge takes several commits.
const AWAIT_PURGE: Duration = Duration::from_secs(2);

/// Whether the cluster has used most of its files or pieces.
pub(super) fn has_few_records_left(records: Records) -> bool {
    let limits = records.limits();
    let counts = [(records.file_count(), limits.files), (records.piece_count(), limits.pieces)];
    counts.into_iter().any(|(used, limit)| Gauge { used: used as u64, limit: limit as u64 }.is_crowded())
}

impl Storage {
    /// The leader's part.
    pub(super) async fn expire_deleted_volumes(&self) {
        // Whoever shortens the grace period wants disks to be freed sooner.
        let kept_for = if self.config.grace < DEFAULT_GRACE { self.config.grace } else { KEPT_FOR };
        for deleted in &self.read(|records| records.deleted_volumes()) {
            let is_crowded = self.read(has_few_records_left);
            let is_expired = now_ns().saturating_sub(deleted.deleted_ns) > kept_for.as_nanos() as i64;
            if !(is_crowded || is_expired) || self.purge(deleted).await.is_err() {
                break;
            }
        }
    }

    async fn purge(&self, deleted: &DeletedVolume) -> Result<(), Error> {
        let snapshot = self.snapshot();
        let records = Records(&snapshot);
        if !records.deleted_volumes().contains(deleted) {
            return Err(Error::Stale);
        }
        self.delete_records(records.purge(deleted)).await?;
        tracing::info!(claim = %deleted.claim, volume = deleted.handle, "purged a deleted volume");
        Ok(())
    }

    /// Returns whether a deleted volume has gone since `before`, by this call or because another node needs room too.
    pub(crate) async fn purge_for_room(&self, before: Snapshot) -> Result<bool, Error> {
        if self.purge_oldest().await? {
            return Ok(true);
        }
        let before = Records(&before);
        let unlisted: Vec<_> = before.handles().filter(|handle| before.volume(handle).is_none()).collect();
        let is_midway = |records: Records| {
            let deleted = records.deleted_volumes();
            let is_kept = |handle: &str| deleted.iter().any(|volume| volume.handle == handle);
            records.handles().any(|handle| unlisted.contains(&handle) && !is_kept(handle))
        };
        let mut revisions = self.config.view.subscribe();
        let ended = async { while self.read(is_midway) && revisions.changed().await.is_ok() {} };
        // Files without a volume may also be garbage in its grace period.
        _ = tokio::time::timeout(AWAIT_PURGE, ended).await;
        Ok(self.read(|now| {
            now.file_count() < before.file_count()
                || unlisted.iter().any(|it| now.handles().all(|kept| kept != *it))
        }))
    }

    /// Purges the oldest deleted volume that has pieces of its own on this disk. Returns whether there was one.
    async fn purge_oldest(&self) -> Result<bool, Error> {
        let snapshot = self.snapshot();
        let deleted = Records(&snapshot).deleted_volumes();
        if deleted.is_empty() || !self.is_settled() {
            return Ok(false);
        }
        let chosen = self.disk.run(move |disk| {
            let records = Records(&snapshot);
            let survey = Survey::of(records)?;
            let live = survey.0.iter().filter(|(handle, _)| records.volume(handle).is_some());
            let live: HashSet<&Hash> = live.flat_map(|(_, pieces)| pieces.keys()).collect();
            let local = disk.list()?;
            Ok(deleted.into_iter().find(|volume| {
                let mut hashes = survey.0.get(&volume.handle).into_iter().flat_map(HashMap::keys);
                hashes.any(|hash| !live.contains(hash) && local.contains(hash))
            }))
        });
        let Some(volume) = chosen.await? else { return Ok(false) };
        match self.purge(&volume).await {
            // Another node needs the room too, and was faster.
            Ok(()) | Err(Error::Stale) => self.pass_barrier().await.map(|()| true),
            Err(error) => Err(error),
        }
    }
}
