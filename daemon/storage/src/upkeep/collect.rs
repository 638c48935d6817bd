//! Garbage collection. The leader deletes unused records; each node deletes the files that no record assigns to it.
//! Both wait a grace period first.

use super::deleted::has_few_records_left;
use super::repair::Policy;
use crate::Storage;
use crate::storage::{load_json, save_json};
use gaggle_sched::state::{Expect, Write};
use gaggle_sched::storage::{
    CONFLICTS_PREFIX, Clock, Error, FileOp, Garbage, Hash, Ino, ROOT, Records, Request,
};
use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a node spares its unrecorded pieces while commits that it has seen are missing from the cluster's state.
const AWAIT_MERGE: Duration = Duration::from_hours(14 * 24);

#[derive(Default)]
pub(crate) struct Collector {
    since: HashMap<Garbage, Instant>,
    announced_conflicts: HashSet<(String, Ino)>,
}

impl Collector {
    /// Deletes what has been garbage for the grace period, and more if records are short. Whatever fails is found again by the next scan.
    pub(super) async fn collect(&mut self, storage: &Storage, garbage: Vec<Garbage>) {
        let since = |item| (self.since.get(&item).copied().unwrap_or_else(Instant::now), item);
        let garbage: Vec<(Instant, Garbage)> = garbage.into_iter().map(since).collect();
        let mut deletions = Vec::new();
        let is_crowded = storage.read(has_few_records_left);
        let is_due = |(since, item): &&(Instant, Garbage)| {
            since.elapsed() > storage.config.grace || (is_crowded && item.is_dispensable())
        };
        for (_, item) in garbage.iter().filter(is_due) {
            match item.clone() {
                Garbage::Record(key, revision) => {
                    deletions.push(Write::Delete { key, expect: Expect::Revision(revision), intent: None });
                }
                Garbage::Log(_) | Garbage::Artifact(_) => _ = storage.remove_file_of(item).await,
            }
        }
        if storage.is_leader() {
            storage.delete_garbage(&deletions).await;
        }
        self.since = garbage.into_iter().map(|(since, item)| (item, since)).collect();
        if storage.is_leader() {
            storage.read(|records| self.announce_conflicts(storage, records));
        }
    }

    fn announce_conflicts(&mut self, storage: &Storage, records: Records) {
        let prefix = CONFLICTS_PREFIX.as_bytes();
        for volume in records.volumes() {
            let entries = records.tree(&volume.handle).entries(ROOT, prefix);
            for (name, ino, _) in entries.take_while(|(name, ..)| name.starts_with(prefix)) {
                if let Some(claim) = &volume.claim
                    && self.announced_conflicts.insert((volume.handle.clone(), ino))
                {
                    let message = format!(
                        "two parts of the cluster changed the same files; the other versions are in {}/",
                        String::from_utf8_lossy(&name)
                    );
                    storage.warn(claim, "VolumeMergeConflict", message);
                }
            }
        }
    }
}

impl Storage {
    /// Returns whether this was a log or an artifact, and is gone.
    pub(crate) async fn remove_file_of(&self, item: &Garbage) -> bool {
        let Some((volume, name)) = item.file() else { return false };
        let op = FileOp::Remove { parent: ROOT, name: name.clone(), directory: false };
        let request =
            Request::Files { volume: volume.into(), session: None, op, placed: Vec::new(), now_ns: 0 };
        matches!(self.try_commit(request).await, Some(Ok(()) | Err(Error::NotFound)))
    }
}

pub(crate) fn sweep_disk(
    storage: &Storage,
    records: Records,
    mut local: HashSet<Hash>,
    policy: &Policy,
) -> Result<(), Error> {
    let complete = local.is_empty() || has_all_seen_commits(&storage.config.dir, &records.clock());
    local.retain(|hash| match records.holders(*hash) {
        Some(holders) => !holders.contains(&policy.me) && policy.reachable(&holders).count() >= 2,
        None => complete,
    });
    storage.disk.sweep(&local, storage.config.grace)
}

/// Whether the state has every commit that this node has seen before. If it does not, pieces without a record may
/// belong to files that a merge has yet to bring back.
pub(crate) fn has_all_seen_commits(dir: &Path, clock: &Clock) -> bool {
    let file = dir.join("seen.json");
    let seen: Clock = load_json(&file).unwrap_or_default();
    let age = || fs::metadata(&file).ok()?.modified().ok()?.elapsed().ok();
    if !clock.contains_all(&seen) && age().is_none_or(|age| age < AWAIT_MERGE) {
        return false;
    }
    // The sweep goes on after a failure: it is what frees a full disk.
    if (*clock != seen || age().is_none_or(|age| age > AWAIT_MERGE / 14))
        && let Err(error) = save_json(&file, clock)
    {
        tracing::warn!(%error, file = %file.display(), "cannot write a file");
    }
    true
}
