//! The queues of this node while it leads, and the connections of their workers.

use crate::core::{Queue, Uid};
use crate::driver::Driver;
use crate::run::{Readers, Run, locked};
use crate::volume::{Directory, NODES, ReadRange};
use gaggle_base::pods::Connection;
use gaggle_sched::controller::node::PEER;
use gaggle_sched::state::{Key, Propose, Store, View};
use gaggle_worker::protocol::{Ask, MAX_MESSAGE_BYTES, Reply};
use gaggle_worker::wire::{self, MAX_HEAD_BYTES, Wire};
use gaggle_workflow::names::WORKFLOWS;
use gaggle_workflow::pool::{Demand, Pool, workflow_of};
use gaggle_workflow::task::Report;
use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;

/// Between two looks at the store's changes.
const PAUSE: Duration = Duration::from_millis(20);
/// How long the answer to an idle worker waits for a task.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// The queues of all pools.
pub struct Service {
    view: View,
    propose: Arc<dyn Propose>,
    read: ReadRange,
    readers: Readers,
    /// By Workflow. Empty unless this node leads.
    runs: Mutex<HashMap<Key, Arc<Run>>>,
}

/// Ends the queues when this node stops leading.
struct Term<'a> {
    runs: &'a Mutex<HashMap<Key, Arc<Run>>>,
    drivers: HashMap<Key, AbortOnDropHandle<()>>,
}

impl Drop for Term<'_> {
    fn drop(&mut self) {
        locked(self.runs).clear();
    }
}

/// Whom a worker's request is for.
enum Addressee {
    Queue(Arc<Run>),
    /// Its pool has ended, so no other worker has its tasks.
    Nobody,
    /// It is not a worker of the pool, such as one from before a user's retry.
    Stranger,
}

impl Service {
    /// It answers no worker until [`Self::lead`] runs.
    pub fn new(view: View, propose: Arc<dyn Propose>, read: ReadRange) -> Self {
        Self { view, propose, read, readers: Readers::default(), runs: Mutex::default() }
    }

    /// Runs a queue for each pool. To be dropped at the end of this node's term as leader.
    pub async fn lead(&self) -> Infallible {
        let mut term = Term { runs: &self.runs, drivers: HashMap::new() };
        let mut revisions = self.view.subscribe();
        let mut seen = None;
        loop {
            let pools = self.view.read(|store| {
                let changes = seen.replace(store.seen()).and_then(|seen| store.changes_since(seen).ok());
                let keys: Vec<_> = match changes {
                    Some(changes) => changes
                        .iter()
                        .map(|it| &it.key)
                        .filter(|key| key.resource == WORKFLOWS)
                        .cloned()
                        .collect(),
                    None => store
                        .list(&WORKFLOWS, None)
                        .map(|(key, _)| key)
                        .chain(term.drivers.keys().cloned())
                        .collect(),
                };
                Vec::from_iter(keys.into_iter().map(|key| (Pool::of(store, &key), key)))
            });
            for (pool, key) in pools {
                let mut runs = locked(&self.runs);
                if runs.get(&key).map(|run| &run.round) != pool.as_ref().map(|pool| &pool.round) {
                    runs.remove(&key);
                    term.drivers.remove(&key);
                    term.drivers.extend(pool.map(|pool| (key.clone(), self.start(key, pool, &mut runs))));
                }
            }
            sleep(PAUSE).await;
            // The view outlives this.
            _ = revisions.changed().await;
        }
    }

    fn start(&self, key: Key, pool: Pool, runs: &mut HashMap<Key, Arc<Run>>) -> AbortOnDropHandle<()> {
        let view = self.view.clone();
        let propose = self.propose.clone();
        let list = match pool.list {
            Ok(list) => list,
            Err(error) => {
                return AbortOnDropHandle::new(tokio::spawn(refuse(view, propose, key, error.to_string())));
            }
        };
        let run = Arc::new(Run::new(pool.round, Queue::new(&list)));
        runs.insert(key.clone(), run.clone());
        let namespace = key.namespace.clone();
        let directory = Directory::new(view, self.read.clone(), namespace, &list);
        let driver = Driver { key, run, directory, propose, readers: self.readers.clone() };
        AbortOnDropHandle::new(tokio::spawn(driver.drive()))
    }

    /// Answers the worker in a pod of the node with this peer ID. On an error the worker connects again.
    pub async fn serve(&self, peer: &str, pod: &Key, uid: &str, worker: impl Connection) -> io::Result<()> {
        let mut worker = BufReader::new(worker);
        let uid = Uid::from(uid);
        loop {
            let ask = read_ask(&mut worker).await?;
            let addressee = self.view.read(|store| self.addressee(store, peer, pod, &uid));
            let reply = match addressee.ok_or(io::ErrorKind::NotConnected)? {
                Addressee::Queue(run) => self.answer(&run, &uid, &ask).await,
                Addressee::Nobody => Reply { is_dismissed: true, ..Reply::default() },
                Addressee::Stranger => Reply { is_dismissed: true, revoked: ask.holding, ..Reply::default() },
            };
            worker.write_all(&reply.encode()).await?;
            worker.flush().await?;
        }
    }

    /// `None` if the pod is not that node's, or if this node does not know its queue.
    fn addressee(&self, store: &Store, peer: &str, key: &Key, uid: &Uid) -> Option<Addressee> {
        let pod = store.get(key).filter(|pod| *pod.uid() == **uid && !pod.is_finished())?;
        let node = pod.node()?;
        store.get(&Key::new(NODES, "", node)).filter(|node| node.annotation(PEER) == Some(peer))?;
        let workflow = workflow_of(store, key)?;
        let run =
            locked(&self.runs).get(&workflow).filter(|run| run.is_loaded.load(Ordering::SeqCst)).cloned();
        if !run.as_ref().is_some_and(|run| locked(&run.workers).contains_key(uid)) {
            match Pool::of(store, &workflow) {
                None => return Some(Addressee::Nobody),
                Some(pool) if !pool.pods.contains(key) => return Some(Addressee::Stranger),
                Some(pool) => run.as_ref().filter(|run| run.round == pool.round)?.add_worker(key, pod),
            }
        }
        run.map(Addressee::Queue)
    }

    async fn answer(&self, run: &Run, uid: &Uid, ask: &Ask) -> Reply {
        let deadline = Instant::now() + MAX_WAIT;
        let revoked = locked(&run.queue).hear(uid, ask, run.now());
        self.note_reads(run, uid, ask);
        if locked(&run.queue).report().is_some() {
            run.has_ended.notify_one();
        }
        let mut reply = Reply { revoked, round: run.round.1, ..Reply::default() };
        loop {
            let changed = run.changed.notified();
            {
                let mut queue = locked(&run.queue);
                reply.leases = if ask.wants_tasks { queue.lease(uid, run.now()) } else { Vec::new() };
                reply.is_dismissed = queue.is_dismissed(uid);
            }
            let is_idle =
                ask.wants_tasks && ask.holding.is_empty() && reply.leases.is_empty() && !reply.is_dismissed;
            if !is_idle || timeout_at(deadline, changed).await.is_err() {
                return reply;
            }
        }
    }

    /// The next run of these inputs prefers this worker's node.
    fn note_reads(&self, run: &Run, uid: &Uid, ask: &Ask) {
        let Some((_, node)) = locked(&run.workers).get(uid).cloned() else { return };
        let inputs = locked(&run.inputs);
        let read = ask.ended.iter().filter_map(|ended| inputs.get(&(ended.lease.part, ended.lease.offset)));
        locked(&self.readers).extend(read.map(|input| (*input, node.clone())));
    }
}

/// Fails a pool whose annotation is malformed.
async fn refuse(view: View, propose: Arc<dyn Propose>, key: Key, why: String) {
    let report = Report { error: Some(format!("its task list is malformed: {why}")), ..Report::default() };
    let update = |store: &Store| {
        Pool::of(store, &key).filter(|pool| !pool.has_report)?;
        Pool::update(store, &key, Demand::default(), Some(report.clone()))
    };
    while let Some(write) = view.read(update) {
        // The next look shows whether it was committed.
        _ = propose.propose(write.into()).await;
        sleep(MAX_WAIT).await;
    }
}

async fn read_ask(from: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Ask> {
    let mut message = Vec::new();
    (&mut *from).take(MAX_HEAD_BYTES).read_until(b':', &mut message).await?;
    let length = wire::length(&message)
        .filter(|length| *length <= MAX_MESSAGE_BYTES)
        .ok_or(io::ErrorKind::InvalidData)?;
    from.take(length as u64 + 1).read_to_end(&mut message).await?;
    Ask::take(&mut &message[..]).ok_or(io::ErrorKind::InvalidData.into())
}
