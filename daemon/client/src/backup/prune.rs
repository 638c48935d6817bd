//! Removing backups, and the pieces that no other backup needs.
//!
//! Indexes go before pieces, so a run that is killed leaves only pieces that the next one removes.

use super::finished_backups;
use super::index::{Index, Unreadable};
use super::lock::{Lock, PRUNE, advice_if_killed};
use super::manifest::{ClusterUid, Series, all_pieces};
use super::pieces::{Pieces, REREAD_BYTES, Reading};
use super::repository::{COPIES, Repository, index_keys, is_hash, piece_key};
use crate::say;
use crate::volume::{PARALLEL, counter};
use anyhow::{anyhow, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::HumanBytes;
use std::collections::{HashMap, HashSet};
use std::fmt::Display;

/// The backups to remove.
pub(super) enum Selection<'a> {
    /// Those of one cluster that are older than the newest `keep` complete ones of their series. With a namespace, only
    /// backups of it. Without a cluster, the location must have only one.
    AllBut {
        keep: usize,
        namespace: Option<&'a str>,
        cluster: Option<ClusterUid>,
    },
    Named(&'a [String]),
}

#[derive(Default)]
struct Plan {
    /// Oldest first.
    backups: Vec<String>,
    kept: usize,
    /// Of pieces, and of the copies of listings.
    keys: Vec<String>,
    bytes: u64,
}

pub(super) async fn run(
    repository: &Repository,
    selection: &Selection<'_>,
    is_dry_run: bool,
) -> anyhow::Result<()> {
    if is_dry_run {
        let plan = Plan::make(repository, selection).await?;
        plan.backups.iter().for_each(|name| say(&format!("would remove backup {name}")));
        say(&format!("dry run: {} would be freed; backups kept: {}", HumanBytes(plan.bytes), plan.kept));
        return Ok(());
    }
    // A mistyped location must not be created.
    finished_backups(repository).await?;
    repository.prepare()?;
    Lock::hold(repository, PRUNE, async |lock| {
        if let Some(other) = lock.others().await?.first() {
            bail!(
                "another command is writing to {repository}; prune when it has ended; {}",
                advice_if_killed(other)
            );
        }
        let plan = Plan::make(repository, selection).await?;
        lock.remove_temporary_files().await?;
        plan.carry_out(repository, lock).await
    })
    .await
}

fn unknown_needs(name: &str, why: impl Display) -> anyhow::Error {
    anyhow!(
        "nothing was removed, since it is unknown what the backup {name} needs: {why}; \
         try --repair, or remove that backup with `--prune --backup {name}`"
    )
}

/// Whether `--keep` applies to a series. If no cluster has answered, `only` remembers the one that the location has.
fn is_own(series: &Series, own: Option<&ClusterUid>, only: &mut Option<ClusterUid>) -> anyhow::Result<bool> {
    let Some(cluster) = &series.cluster else { return Ok(false) };
    if let Some(own) = own {
        return Ok(cluster == own);
    }
    ensure!(
        only.get_or_insert_with(|| cluster.clone()) == cluster,
        "nothing was removed, since the backups are of several clusters, and no cluster answered which is yours; \
         prune while yours can be reached, or remove a backup with `--prune --backup NAME`"
    );
    Ok(true)
}

impl Plan {
    async fn make(repository: &Repository, selection: &Selection<'_>) -> anyhow::Result<Self> {
        let names = finished_backups(repository).await?;
        if let Selection::Named(named) = selection {
            for name in *named {
                ensure!(
                    names.contains(name),
                    "{repository} has no backup {name}; `restore --list` shows them"
                );
            }
        }
        let mut pieces = Pieces::open(repository, Reading::ChangedAnd(REREAD_BYTES)).await?;
        let mut plan = Self::default();
        let mut needed = HashSet::new();
        let mut complete: HashMap<Series, usize> = HashMap::new();
        let mut only_cluster = None;
        let mut foreign = 0;
        let bar = counter("reading", names.len(), "backups")?;
        for name in bar.wrap_iter(names.into_iter().rev()) {
            if matches!(selection, Selection::Named(named) if named.contains(&name)) {
                plan.backups.push(name);
                continue;
            }
            let index = match Index::read(repository, &name).await? {
                Ok(stored) => stored.content,
                Err(why @ Unreadable::Format(_)) => {
                    bail!("nothing was removed, because of the backup {name}: {why}")
                }
                Err(why) => return Err(unknown_needs(&name, why)),
            };
            let series = &index.manifest.series;
            let newer = complete.entry(series.clone()).or_default();
            let keep = match selection {
                Selection::AllBut { keep, namespace, cluster }
                    if namespace.is_none() || *namespace == series.namespace.as_deref() =>
                {
                    let is_own = is_own(series, cluster.as_ref(), &mut only_cluster)?;
                    foreign += usize::from(!is_own);
                    is_own.then_some(*keep)
                }
                _ => None,
            };
            if keep.is_some_and(|keep| *newer >= keep) {
                plan.backups.push(name);
                continue;
            }
            let mut is_complete = keep.is_none() || index.manifest.gaps().next().is_none();
            for volume in &index.manifest.volumes {
                let listing = index.listing(repository, volume).await?;
                let files = listing.map_err(|why| unknown_needs(&name, why))?.content;
                needed.insert(volume.listing.clone());
                needed.extend(all_pieces(&files).map(|(hash, _)| hash.to_owned()));
                if keep.is_some() {
                    pieces.check(&volume.full_name(), all_pieces(&files)).await?;
                    is_complete &= volume.missing.is_empty()
                        && all_pieces(&files).all(|(hash, _)| pieces.fault(hash).is_none());
                }
            }
            if !is_complete {
                bar.suspend(|| {
                    eprintln!("Warning: the backup {name} is incomplete or damaged, and does not count toward --keep")
                });
            }
            *newer += usize::from(is_complete);
            plan.kept += 1;
        }
        bar.finish_and_clear();
        if foreign > 0 {
            say(&format!(
                "backups that stay because they are of another cluster, or record none: {foreign}; \
                 `restore --list` shows them, and `--prune --backup NAME` removes one"
            ));
        }
        plan.backups.reverse();
        let stored =
            repository.pieces().await?.into_iter().map(|(hash, stamp)| (piece_key(&hash), hash, stamp));
        let copies = repository.list(COPIES).await?.into_iter().filter(|(name, _)| is_hash(name));
        let copies = copies.map(|(hash, stamp)| (format!("{COPIES}/{hash}"), hash, stamp));
        for (key, _, stamp) in stored.chain(copies).filter(|(_, hash, _)| !needed.contains(hash)) {
            plan.keys.push(key);
            plan.bytes += stamp.size;
        }
        Ok(plan)
    }

    async fn carry_out(&self, repository: &Repository, lock: &Lock<'_>) -> anyhow::Result<()> {
        for name in &self.backups {
            for key in index_keys(name).iter().rev() {
                repository.delete(key).await?;
            }
            say(&format!("removed backup {name}"));
        }
        repository.sync()?;
        let bar = counter("removing", self.keys.len(), "pieces")?;
        let deletions = stream::iter(&self.keys).map(async |key| {
            lock.ensure_unbroken()?;
            repository.delete(key).await.map(|()| bar.inc(1))
        });
        deletions.buffer_unordered(PARALLEL).try_collect::<()>().await?;
        bar.finish_and_clear();
        say(&format!("{} freed; backups kept: {}", HumanBytes(self.bytes), self.kept));
        Ok(())
    }
}
