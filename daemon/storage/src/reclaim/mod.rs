//! Freeing a full disk without waiting for the grace period.
//!
//! That period protects pieces whose commit has yet to come. A node that needs room asks the writers instead:
//!
//! 1. It notes which nodes have [claimed](claims) each of its unused pieces.
//! 2. Each node answers which of them it still [holds] or has open. For the others it forgets this node's copy, and so never commits it.
//! 3. After a commit of its own, its replica shows all that those nodes have committed.
//! 4. It leaves the records of the pieces that are still unused, by compare-and-set.
//! 5. It deletes those that nobody has claimed since step 1.

mod claims;
mod holds;
mod leftovers;
#[cfg(test)]
mod tests;

pub(crate) use claims::Claims;
pub(crate) use holds::Hold;
pub(crate) use holds::Holds;

use crate::Storage;
use crate::commit::DELETIONS_PER_TRANSACTION;
use crate::disk::{Disk, Reserve};
use crate::moment::Moment;
use crate::mount::open_pieces;
use crate::storage::blocking;
use crate::upkeep::has_all_seen_commits;
use claims::Claim;
use futures::future::join_all;
use gaggle_sched::state::{Key, Revision};
use gaggle_sched::storage::{Error, FileOp, Hash, LOGS, NodeId, Records, Request, Survey};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Their hashes fit one frame.
const MAX_PIECES_AT_ONCE: usize = 32_768;
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const COMMIT_WITHIN: Duration = Duration::from_secs(10);
/// Of a change to records that another node changes too.
const MAX_ATTEMPTS: usize = 4;
/// If the replica has not changed.
const SEARCH_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// A writer's answer.
#[derive(Serialize, Deserialize)]
pub(crate) struct Released {
    held: HashSet<Hash>,
    running_for: Duration,
}

/// A search that has found no room.
pub(crate) struct Fruitless {
    revision: Revision,
    ended: Instant,
    took: Duration,
    could_purge: bool,
}

impl Fruitless {
    /// Whether a write should fail without another search. One that reads many records must not run all the time.
    fn is_recent(&self, revision: Revision) -> bool {
        let unchanged = if revision == self.revision { SEARCH_AGAIN_AFTER } else { Duration::ZERO };
        self.ended.elapsed() < unchanged.max(self.took).min(ANSWER_WITHIN)
    }
}

impl Storage {
    /// Runs disk work that leaves this reserve. While that lacks room, it deletes unused pieces, then the logs and
    /// artifacts of deleted objects, and then deleted volumes.
    pub(crate) async fn with_room<T: Send + 'static>(
        &self,
        reserve: Reserve,
        work: impl Fn(&Disk) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<T, Error> {
        let work = Arc::new(work);
        let mut turn = None;
        loop {
            let work = work.clone();
            let done = self.disk.run(move |disk| work(disk)).await;
            if !matches!(done, Err(Error::NoSpace(_))) {
                return done;
            }
            let Some(fruitless) = &mut turn else {
                // Another write may have made room meanwhile.
                turn = Some(self.making_room.lock().await);
                continue;
            };
            // An upload that only prefers another disk is no reason to give up a volume.
            let may_purge = reserve == Reserve::Owner || self.has_fair_disks();
            if !self.make_room(fruitless, may_purge).await {
                return done;
            }
        }
    }

    async fn make_room(&self, fruitless: &mut Option<Fruitless>, may_purge: bool) -> bool {
        self.catch_up().await;
        let revision = || self.config.view.revision();
        if fruitless
            .as_ref()
            .is_some_and(|last| (last.could_purge || !may_purge) && last.is_recent(revision()))
        {
            return false;
        }
        let began = Instant::now();
        let before = self.snapshot();
        let made = async {
            let is_made = self.reclaim().await? > 0 || self.remove_leftovers().await?;
            Ok::<_, Error>(is_made || (may_purge && self.purge_for_room(before).await?))
        }
        .await;
        let is_made = made.inspect_err(|error| tracing::warn!(%error, "cannot free the disk")) == Ok(true);
        *fruitless = (!is_made).then(|| Fruitless {
            revision: revision(),
            ended: Instant::now(),
            took: began.elapsed(),
            could_purge: may_purge,
        });
        is_made
    }

    /// Whether the replica is the cluster's whole state, as far as this node can tell.
    pub(crate) fn is_settled(&self) -> bool {
        self.config.cluster.leader().is_some() && !self.config.cluster.is_merging()
    }

    /// Deletes the copies that no file uses and no commit can name. Returns their bytes.
    pub(crate) async fn reclaim(&self) -> Result<u64, Error> {
        if !self.is_settled() {
            return Ok(0);
        }
        let mut pieces = self.unused_copies().await?;
        self.keep_released(&mut pieces).await;
        if pieces.is_empty() {
            return Ok(0);
        }
        self.pass_barrier().await?;
        self.leave_records(&mut pieces).await?;
        let claims = self.claims.clone();
        let freed = self.disk.run(move |disk| {
            disk.unpack_all()?;
            Ok(pieces
                .iter()
                .map(|(hash, seen)| claims.delete(disk, *hash, seen))
                .sum::<std::io::Result<u64>>()?)
        });
        freed.await.inspect(|bytes| {
            tracing::info!(bytes, "deleted unused pieces early, since the disk is nearly full")
        })
    }

    async fn unused_copies(&self) -> Result<HashMap<Hash, Claim>, Error> {
        let snapshot = self.snapshot();
        let claims = self.claims.clone();
        let dir = self.config.dir.clone();
        // Only this node's copy tells where the uncommitted pieces of such mounts are.
        let spares_unrecorded = self.found_mounts && !claims.is_complete();
        let unused = self.disk.run(move |disk| {
            let records = Records(&snapshot);
            if !has_all_seen_commits(&dir, &records.clock()) {
                return Ok(HashMap::new());
            }
            let used = Survey::of(records)?.pieces();
            let unused = disk.list()?.into_iter().filter(|hash| !used.contains(hash));
            let unused = unused.map(|hash| (hash, claims.on(disk, hash))).filter(|(hash, claim)| {
                !(spares_unrecorded && claim.writers.is_empty() && records.holders(*hash).is_none())
            });
            Ok(unused.take(MAX_PIECES_AT_ONCE).collect())
        });
        unused.await
    }

    /// Keeps the pieces that no node holds, and that all their writers have released.
    async fn keep_released(&self, pieces: &mut HashMap<Hash, Claim>) {
        if pieces.is_empty() {
            return;
        }
        let hashes = Vec::from_iter(pieces.keys().copied());
        let me = self.config.id;
        let ask = async |node: NodeId| match node == me {
            true => Some((node, self.release(me, hashes.clone()).await)),
            false => {
                Some((node, timeout(ANSWER_WITHIN, self.ask_release(node, hashes.clone())).await.ok()?.ok()?))
            }
        };
        let peers = self.config.cluster.peers();
        let others = peers.iter().filter(|peer| peer.is_reachable() && peer.id != me).map(|peer| peer.id);
        let asked = Moment::now();
        let answers: HashMap<_, _> =
            join_all(others.chain([me]).map(ask)).await.into_iter().flatten().collect();
        pieces.retain(|hash, claim| {
            let knows_its_claim = |(writer, since): &(Option<NodeId>, Moment)| {
                let answer = writer.and_then(|writer| answers.get(&writer));
                answer.is_some_and(|answer| answer.running_for >= asked.after(*since))
            };
            claim.writers.iter().all(knows_its_claim)
                && answers.values().all(|answer| !answer.held.contains(hash))
        });
    }

    /// The answer to a node that wants to delete its copies of these pieces.
    pub(crate) async fn release(&self, holder: NodeId, mut hashes: Vec<Hash>) -> Released {
        let running_for = self.holds.running_for();
        // Its unmerged files may have any piece.
        if self.config.cluster.is_merging() {
            return Released { held: hashes.into_iter().collect(), running_for };
        }
        let open = open_pieces(&self.config.dir, &hashes).await;
        hashes.retain(|hash| !open.contains(hash));
        let snapshot = self.snapshot();
        let is_running = |pod: &Key| snapshot.get(pod).is_some_and(|pod| !pod.is_finished());
        let held = self.holds.release(hashes, is_running, |hash| self.transfers.forget_copy(hash, holder));
        Released { held: held.into_iter().chain(open).collect(), running_for }
    }

    /// Returns once the replica shows all that was committed before, even by an earlier leader.
    pub(crate) async fn pass_barrier(&self) -> Result<(), Error> {
        let nothing = Request::Files {
            volume: LOGS.into(),
            session: None,
            op: FileOp::Confirm,
            placed: Vec::new(),
            now_ns: 0,
        };
        let passed = timeout(COMMIT_WITHIN, self.try_commit(nothing)).await.ok().flatten();
        passed.ok_or_else(|| Error::Io("the leader does not answer".into()))?
    }

    /// Keeps the pieces that are unused, and whose record does not name this node any more.
    async fn leave_records(&self, pieces: &mut HashMap<Hash, Claim>) -> Result<(), Error> {
        for attempt in 0..=MAX_ATTEMPTS {
            let snapshot = self.snapshot();
            let surveyed = snapshot.clone();
            let used = blocking(move || Ok::<_, Error>(Survey::of(Records(&surveyed))?.pieces())).await?;
            pieces.retain(|hash, _| !used.contains(hash));
            let writes = pieces
                .keys()
                .filter_map(|hash| Some((*hash, Records(&snapshot).withdrawal(*hash, self.config.id)?)));
            let (named, writes): (Vec<_>, Vec<_>) = writes.unzip();
            if attempt == MAX_ATTEMPTS {
                named.iter().for_each(|hash| drop(pieces.remove(hash)));
                break;
            }
            let mut is_done = true;
            for writes in writes.chunks(DELETIONS_PER_TRANSACTION) {
                let proposed =
                    timeout(COMMIT_WITHIN, self.config.propose.propose(writes.to_vec().into())).await;
                is_done &= proposed
                    .ok()
                    .and_then(Result::ok)
                    .ok_or_else(|| Error::Io("the cluster has no quorum".into()))?
                    .is_ok();
            }
            if is_done {
                break;
            }
            self.pass_barrier().await?;
        }
        Ok(())
    }
}
