//! The logs of deleted pods and the artifacts of deleted workflows, which give way on a full disk.

use super::MAX_PIECES_AT_ONCE;
use crate::Storage;
use futures::{StreamExt, stream};
use gaggle_sched::storage::{Error, Garbage, Hash, ROOT, Records, pieces_of};
use std::collections::HashMap;

/// Removals that share a commit.
const PARALLEL: usize = 64;

impl Storage {
    /// Removes those that have a piece on this disk. Returns whether there was one.
    pub(super) async fn remove_leftovers(&self) -> Result<bool, Error> {
        let found = if self.is_settled() { self.leftovers().await? } else { HashMap::new() };
        let claims = self.claims.clone();
        let hashes: Vec<Hash> = found.values().flatten().copied().take(MAX_PIECES_AT_ONCE).collect();
        let claimed =
            self.disk.run(move |disk| Ok(hashes.iter().map(|it| (*it, claims.on(disk, *it))).collect()));
        let mut pieces = claimed.await?;
        // A node that is merging holds them all: it may have committed an artifact, and not yet its workflow.
        self.keep_released(&mut pieces).await;
        if pieces.is_empty() {
            return Ok(false);
        }
        self.pass_barrier().await?;
        let mut due = self.leftovers().await?;
        due.retain(|item, hashes| {
            found.contains_key(item) && hashes.iter().any(|it| pieces.contains_key(it))
        });
        let removals = stream::iter(due.into_keys()).map(async |item| self.remove_file_of(&item).await);
        let removed: Vec<bool> = removals.buffer_unordered(PARALLEL).collect().await;
        Ok(removed.contains(&true))
    }

    /// Each with its pieces on this disk.
    async fn leftovers(&self) -> Result<HashMap<Garbage, Vec<Hash>>, Error> {
        let snapshot = self.snapshot();
        let found = self.disk.run(move |disk| {
            let records = Records(&snapshot);
            let local = disk.list()?;
            let with_pieces = |item: Garbage| {
                let (volume, name) = item.file()?;
                let inode = records.tree(volume).lookup(ROOT, name).ok()?;
                let hashes = pieces_of(&inode.extents).map(|(hash, _)| hash).filter(|it| local.contains(it));
                Some((item, hashes.collect()))
            };
            Ok(records.leftovers().filter_map(with_pieces).collect())
        });
        found.await
    }
}
