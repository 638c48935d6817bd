//! Carry-over of results: saves a replica before it is replaced, merges it, then deletes it.
//!
//! What is merged is decided in [`gaggle_sched::results`]. While a merge is pending, this node says so with every lease, and the
//! leader pauses its controllers (`lease::arrivals`).

use super::ConsensusStatus;
use super::adoption::doc_key;
use anyhow::{Context, ensure};
use futures::StreamExt;
use gaggle_gossip::intent::Intent;
use gaggle_sched::state::{
    Applied, Expect, Key, Lineage, Propose, Refused, Store, Txn, Unavailable, View, Write,
};
use gaggle_sched::{raft, results};
use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

const EXTENSION: &str = "replica";
/// Transactions proposed at once.
const IN_FLIGHT: usize = 32;
const POLL: Duration = Duration::from_millis(100);
const MAX_RETRY: Duration = Duration::from_secs(5);
/// How long a merge waits for the leader to commit the next of the old replica's client writes.
const ADOPTION_PATIENCE: Duration = Duration::from_secs(20);
/// A merge that takes longer continues, but no longer pauses the cluster.
const MAX_PAUSE: Duration = Duration::from_secs(120);

#[derive(Clone)]
struct Replica {
    path: PathBuf,
    /// The content, if the file could not be written.
    unsaved: Option<Arc<Store>>,
}

#[derive(Default)]
struct Queue {
    replicas: VecDeque<Replica>,
    overdue: bool,
}

/// The replicas that this node has yet to merge. Clones share them.
#[derive(Clone, Default)]
pub(super) struct CarryOver {
    dir: PathBuf,
    queue: watch::Sender<Queue>,
}

impl CarryOver {
    /// Queues the replicas that an earlier run left in `dir`.
    pub(super) fn open(dir: PathBuf) -> anyhow::Result<Self> {
        let mut queue = Queue::default();
        let failed = || format!("cannot list the data directory {}", dir.display());
        for entry in std::fs::read_dir(&dir).with_context(failed)? {
            let path = entry.with_context(failed)?.path();
            if path.extension().is_some_and(|extension| extension == EXTENSION) {
                queue.replicas.push_back(Replica { path, unsaved: None });
            }
        }
        Ok(Self { dir, queue: watch::Sender::new(queue) })
    }

    pub(super) fn is_pending(&self) -> bool {
        !self.queue.borrow().replicas.is_empty()
    }

    /// Whether controllers and this node's agent should wait for a merge.
    pub(super) fn is_blocking(&self) -> bool {
        let queue = self.queue.borrow();
        !queue.replicas.is_empty() && !queue.overdue
    }

    /// Writes a replica to disk and queues it. Nothing may write to `view` meanwhile.
    pub(super) async fn save(&self, view: View) {
        let Some(lineage) = view.read(|store| store.lineage().cloned()) else { return };
        let path = self.dir.join(format!("unmerged-{}-{}.{EXTENSION}", lineage.epoch, view.revision()));
        if self.queue.borrow().replicas.iter().any(|replica| replica.path == path) {
            return;
        }
        let queue = self.queue.clone();
        let saved = spawn_blocking(move || {
            let unsaved = raft::save_view(&path, &view).err().map(|error| {
                tracing::error!(path = %path.display(), cause = ?error.source,
                    "cannot save the replica; keep this node running until its results are merged");
                Arc::new(copy(&view))
            });
            queue.send_modify(|queue| queue.replicas.push_back(Replica { path, unsaved }));
        });
        if let Err(error) = saved.await {
            tracing::error!(%error, "saving the replica failed");
        }
    }
}

/// The agent's way to the leader. Before it starts pods, a new agent confirms its view with an empty
/// transaction. That fails during a merge, when the view may show finished pods as running.
pub(super) struct AfterMerge(pub CarryOver, pub Arc<dyn Propose>);

#[async_trait::async_trait]
impl Propose for AfterMerge {
    async fn propose(&self, txn: Txn) -> Result<Result<Applied, Refused>, Unavailable> {
        let confirms = txn.writes.is_empty();
        let outcome = self.1.propose(txn).await;
        if confirms && self.0.is_blocking() {
            return Err(Unavailable::NoQuorum("this node's results are not merged yet".into()));
        }
        outcome
    }
}

/// A copy that is read without the view's lock. Blocks while it is indexed.
fn copy(view: &View) -> Store {
    let (lineage, frozen) = view.read(|store| (store.lineage().cloned(), store.freeze()));
    let mut store = Store::default();
    if let Some(lineage) = lineage {
        store.replace(Store::from_frozen(frozen), lineage);
    }
    store
}

/// The task that merges queued replicas, one at a time.
pub(super) struct Merger {
    pub carry_over: CarryOver,
    pub view: View,
    pub intent: Intent,
    pub propose: Arc<dyn Propose>,
    pub status: watch::Receiver<ConsensusStatus>,
    /// The lineage that this node follows.
    pub of: watch::Receiver<Option<Lineage>>,
}

impl Merger {
    pub(super) async fn run(self) {
        let queue = &self.carry_over.queue;
        loop {
            let next = queue
                .subscribe()
                .wait_for(|queue| !queue.replicas.is_empty())
                .await
                .map(|queue| queue.replicas[0].clone());
            let Ok(replica) = next else { return };
            let path = &replica.path;
            match load(replica.clone()).await {
                Ok(old) => {
                    tokio::select! {
                        () = self.merge(old) => {}
                        () = self.limit_pause(path) => return,
                    }
                    if let (Err(error), None) = (tokio::fs::remove_file(path).await, &replica.unsaved) {
                        tracing::warn!(path = %path.display(), %error, "cannot delete a merged replica");
                    }
                }
                Err(error) => tracing::error!(path = %path.display(), error = format!("{error:#}"),
                    "cannot read a saved replica; work that only it recorded runs again. Restore or delete the file"),
            }
            queue.send_modify(|queue| {
                queue.replicas.pop_front();
                queue.overdue = false;
            });
        }
    }

    /// Ends the pause after [`MAX_PAUSE`] with quorum. Returns when the daemon stops.
    async fn limit_pause(&self, path: &Path) {
        let mut status = self.status.clone();
        while status.wait_for(|status| status.quorum).await.is_ok() {
            if tokio::time::timeout(MAX_PAUSE, status.wait_for(|status| !status.quorum)).await.is_err() {
                tracing::warn!(path = %path.display(), "results are not merged yet; controllers continue without them");
                self.carry_over.queue.send_modify(|queue| queue.overdue = true);
            } else if status.has_changed().is_err() {
                return;
            }
        }
    }

    async fn merge(&self, old: Arc<Store>) {
        let mut retry = POLL;
        loop {
            let Some(lineage) = self.target() else {
                sleep(POLL).await;
                continue;
            };
            match self.merge_into(&old, &lineage).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "failed to merge results; will retry")
                }
            }
            sleep(retry).await;
            retry = (retry * 2).min(MAX_RETRY);
        }
    }

    /// The lineage that this node follows, once it has quorum and the view holds its state.
    fn target(&self) -> Option<Lineage> {
        let of = self.of.borrow().clone()?;
        let quorum = self.status.borrow().quorum;
        (quorum && self.view.read(|store| store.lineage() == Some(&of))).then_some(of)
    }

    async fn merge_into(&self, old: &Arc<Store>, lineage: &Lineage) -> anyhow::Result<()> {
        let barrier = self.propose.propose(Txn::default()).await??;
        ensure!(self.view.revision() >= barrier.revision, "the local replica lags behind the leader");
        if !self.view.read(|current| results::includes(old, current, old.revision())) {
            self.await_adoption(old).await?;
        }
        let mut created = BTreeSet::new();
        loop {
            let done = self.view.read(|current| results::includes(old, current, old.revision()));
            let mut txns = Vec::new();
            if !done {
                let (old, view) = (old.clone(), self.view.clone());
                txns = spawn_blocking(move || {
                    let current = copy(&view);
                    [results::merge, gaggle_workflow::merge]
                        .iter()
                        .flat_map(|merge| merge(&old, &current))
                        .collect()
                })
                .await?;
            }
            ensure!(self.target().as_ref() == Some(lineage), "the group changed or lost quorum");
            if done {
                return Ok(());
            }
            // An object that is gone again was deleted on purpose.
            txns.retain(|txn| creates(txn).is_none_or(|key| !created.contains(&key)));
            if txns.is_empty() {
                tracing::info!(revision = %old.revision(), "merged the results of a replaced replica");
                txns.extend(self.view.read(|current| results::record_merge(old, current)));
            }
            let mut outcomes = futures::stream::iter(txns)
                .map(|txn| async move { (creates(&txn), self.propose.propose(txn).await) })
                .buffer_unordered(IN_FLIGHT);
            while let Some((key, outcome)) = outcomes.next().await {
                match outcome? {
                    Ok(_) => created.extend(key),
                    Err(refused) => tracing::debug!(%refused, "a merge write is planned again"),
                }
            }
            sleep(if self.carry_over.is_blocking() { POLL } else { MAX_RETRY }).await;
        }
    }

    /// Waits until the leader has committed what clients wrote to `old`, since results attach to that.
    async fn await_adoption(&self, old: &Arc<Store>) -> anyhow::Result<()> {
        let mut keys: Vec<Key> = old.freeze().adopted.iter().map(|(place, _)| place.key()).collect();
        let mut progressed = Instant::now();
        loop {
            let before = keys.len();
            let (old, view, intent) = (old.clone(), self.view.clone(), self.intent.clone());
            keys = spawn_blocking(move || {
                keys.retain(|key| awaits_adoption(&old, &view, &intent, key));
                keys
            })
            .await?;
            let Some(first) = keys.first() else { return Ok(()) };
            if keys.len() < before {
                progressed = Instant::now();
            } else if progressed.elapsed() > ADOPTION_PATIENCE {
                tracing::warn!(%first, count = keys.len(), "merging results although some offline writes are not committed");
                return Ok(());
            }
            sleep(POLL).await;
        }
    }
}

fn awaits_adoption(old: &Store, view: &View, intent: &Intent, key: &Key) -> bool {
    let (adopted, exists) = view.read(|current| (current.adopted(key).cloned(), current.get(key).is_some()));
    // The leader leaves unknown pods to this merge, so that they never exist without their status.
    let is_unknown_pod = key.resource.as_str() == "pods" && adopted.is_none();
    if adopted.as_ref() == old.adopted(key) || is_unknown_pod {
        return false;
    }
    let doc = doc_key(key);
    let is_gone = !exists && (intent.is_deleted(&doc) || intent.is_tombstoned(&doc));
    !is_gone && intent.heads(&doc).is_some_and(|heads| Some(heads) != adopted)
}

/// The key of the Kubernetes object that a transaction creates, if that is all it does.
fn creates(txn: &Txn) -> Option<Key> {
    match txn.writes.as_slice() {
        [Write::Put { key, value, expect: Expect::Absent, .. }] if value.get("metadata").is_some() => {
            Some(key.clone())
        }
        _ => None,
    }
}

async fn load(replica: Replica) -> anyhow::Result<Arc<Store>> {
    if let Some(store) = replica.unsaved {
        return Ok(store);
    }
    let store =
        spawn_blocking(move || raft::load_view(&replica.path)).await?.map_err(|error| error.source)?;
    store.map(Arc::new).context("the file is gone")
}
