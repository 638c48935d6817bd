//! Purging deleted volumes: after a day, or when their records or their disk space are needed.

use crate::disk::Disk;
use crate::storage::{blocking, now_ns};
use crate::{DEFAULT_GRACE, Storage};
use gaggle_sched::storage::{DeletedVolume, Error, Hash, MAX_FILES, MAX_PIECES, Records, Survey};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

const KEPT_FOR: Duration = Duration::from_hours(24);
/// Deleted volumes are purged once the cluster has used this share of its files or pieces.
const CROWDED_PERCENT: usize = 80;

impl Storage {
    /// The leader's part.
    pub(super) async fn expire_deleted_volumes(&self) {
        // Whoever shortens the grace period wants disks to be freed sooner.
        let kept_for = if self.config.grace < DEFAULT_GRACE { self.config.grace } else { KEPT_FOR };
        for deleted in &self.read(|records| records.deleted_volumes()) {
            let is_crowded = self.read(|records| {
                records.file_count() * 100 > MAX_FILES * CROWDED_PERCENT
                    || records.piece_count() * 100 > MAX_PIECES * CROWDED_PERCENT
            });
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

    /// Runs disk work. While that lacks room, it purges deleted volumes, the oldest first.
    pub(crate) async fn with_room<T: Send + 'static>(
        &self,
        work: impl Fn(&Disk) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<T, Error> {
        let work = Arc::new(work);
        let mut turn = None;
        loop {
            let work = work.clone();
            match self.disk.run(move |disk| work(disk)).await {
                // Another write may have made room meanwhile.
                Err(Error::NoSpace(_)) if turn.is_none() => turn = Some(self.making_room.lock().await),
                Err(Error::NoSpace(_)) if self.make_room().await == Ok(true) => {}
                done => return done,
            }
        }
    }

    /// Purges the oldest deleted volume that frees space here. Returns whether there was one.
    async fn make_room(&self) -> Result<bool, Error> {
        let snapshot = self.snapshot();
        let deleted = Records(&snapshot).deleted_volumes();
        if deleted.is_empty() || self.config.cluster.leader().is_none() || self.config.cluster.is_merging() {
            return Ok(false);
        }
        let disk = self.disk.clone();
        let grace = self.config.grace;
        let chosen = blocking(move || {
            let records = Records(&snapshot);
            let survey = Survey::of(records)?;
            let live = survey.0.iter().filter(|(handle, _)| records.volume(handle).is_some());
            let live: HashSet<&Hash> = live.flat_map(|(_, pieces)| pieces.keys()).collect();
            let chosen = deleted.into_iter().find_map(|volume| {
                let hashes = survey.0.get(&volume.handle)?.keys().copied();
                let freed =
                    hashes.filter(|hash| !live.contains(hash) && disk.size_if_older(*hash, grace).is_some());
                Some((volume, freed.collect::<Vec<_>>())).filter(|(_, freed)| !freed.is_empty())
            });
            Ok::<_, Error>(chosen)
        });
        let Some((volume, freed)) = chosen.await? else { return Ok(false) };
        self.purge(&volume).await?;
        let snapshot = self.snapshot();
        self.disk
            .run(move |disk| {
                // A file or another deleted volume may share a piece.
                let used = Survey::of(Records(&snapshot))?.pieces();
                for hash in freed.into_iter().filter(|hash| !used.contains(hash)) {
                    disk.delete_if_older(hash, grace)?;
                }
                Ok(true)
            })
            .await
    }
}
