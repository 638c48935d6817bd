//! Logs of finished pods. Each node copies those of its own pods into an internal volume, from which any node serves
//! them until the pod is deleted.

mod filter;

use crate::Storage;
use crate::files::reader;
use crate::retry::Retry;
use filter::{Filter, Joiner};
use futures::{StreamExt, TryStreamExt, future};
use gaggle_base::pods::{
    ByteStream, Connection, LogOptions, PodRef, PodStreams, Process, ProcessOptions, Reach, StreamError,
};
use gaggle_common::tasks;
use gaggle_sched::state::{Key, Object, Seen};
use gaggle_sched::storage::{Error, Inode, LOGS, ROOT, log_name};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// The shortest time between two looks at the replica.
const GATHER: Duration = Duration::from_millis(50);
const RETRY_AFTER: Duration = Duration::from_secs(3);

/// The streams of pods, with stored logs in front of them.
pub struct PodLogs {
    storage: Arc<Storage>,
    live: Arc<dyn PodStreams>,
    backlog: Mutex<Backlog>,
}

#[derive(Default)]
struct Backlog {
    seen: Option<Seen>,
    pods: BTreeSet<Key>,
}

fn ended_containers(pod: &Object) -> Vec<&str> {
    let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
    let statuses = lists.iter().filter_map(|list| pod.value()["status"][list].as_array()).flatten();
    statuses
        .filter(|status| status["state"]["terminated"].is_object())
        .filter_map(|status| status["name"].as_str())
        .collect()
}

impl PodLogs {
    /// Starts the task that stores the logs of this node's finished pods. `live` reads them from the containers.
    pub fn start(storage: Arc<Storage>, live: Arc<dyn PodStreams>) -> Arc<Self> {
        let logs = Arc::new(Self { storage, live, backlog: Mutex::default() });
        tasks::spawn("log storage", logs.clone().run());
        logs
    }

    async fn run(self: Arc<Self>) {
        let mut revisions = self.storage.config.view.subscribe();
        loop {
            if !self.store_pending().await {
                tokio::time::sleep(RETRY_AFTER).await;
                continue;
            }
            tokio::time::sleep(GATHER).await;
            if revisions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Like [`Self::store_pending`], but retries for the length of an election.
    pub async fn store_before_stop(&self) -> bool {
        let mut retry = Retry::default();
        while !self.store_pending().await {
            if !retry.wait().await {
                return false;
            }
        }
        true
    }

    /// Stores the logs of the pods that have finished on this node. Returns whether none is left.
    pub(crate) async fn store_pending(&self) -> bool {
        let Backlog { seen, pods } = &mut *self.backlog.lock().await;
        self.storage.config.view.read(|store| {
            match seen.replace(store.seen()).map(|seen| store.changes_since(seen)) {
                Some(Ok(changes)) => {
                    let here = changes
                        .iter()
                        .filter(|change| change.object.as_deref().is_some_and(|pod| self.is_due(pod)));
                    pods.extend(here.map(|change| change.key.clone()));
                }
                _ => pods.extend(store.on_node(&self.storage.config.node).cloned()),
            };
        });
        pods.retain(|key| key.resource.as_str() == "pods");
        for key in pods.clone() {
            match self.store(&key).await {
                Ok(()) => {}
                Err(full @ Error::NoSpace(_)) => {
                    self.storage.warn(
                        &key,
                        "LogNotStored",
                        format!("the log stays on the pod's node only: {full}"),
                    );
                }
                Err(error) => {
                    tracing::debug!(pod = %key, %error, "cannot store a log yet");
                    continue;
                }
            }
            pods.remove(&key);
        }
        pods.is_empty()
    }

    fn is_due(&self, pod: &Object) -> bool {
        pod.node() == Some(&*self.storage.config.node) && pod.is_finished() && !pod.is_terminating()
    }

    fn stored(&self, pod: &PodRef, container: &str) -> Option<Inode> {
        self.storage.read(|records| records.tree(LOGS).lookup(ROOT, &log_name(&pod.uid, container)).ok())
    }

    async fn store(&self, key: &Key) -> Result<(), Error> {
        let object = self.storage.read(|records| records.0.get(key).cloned());
        let Some(object) = object.filter(|pod| self.is_due(pod)) else { return Ok(()) };
        let Key { namespace, name, .. } = key.clone();
        let pod =
            PodRef { namespace, name, uid: object.uid().to_owned(), node: self.storage.config.node.clone() };
        for container in ended_containers(&object) {
            if self.stored(&pod, container).is_some() {
                continue;
            }
            self.storage.config.cluster.leader().ok_or_else(|| Error::Io("no quorum".into()))?;
            let options =
                LogOptions { container: container.to_owned(), timestamps: true, ..LogOptions::default() };
            let log = match self.live.logs(&pod, &options).await {
                Ok(log) => log,
                Err(StreamError::Unavailable(why)) => return Err(Error::Io(why)),
                // The container never ran or has been removed, which a reader of the log is told.
                Err(StreamError::BadRequest(_) | StreamError::NotFound(_)) => continue,
            };
            let mut joiner = Joiner::default();
            let log = reader(log.map_ok(move |message| joiner.feed(message)).boxed());
            self.storage
                .write_for_namespace(&pod.namespace, LOGS, log_name(&pod.uid, container), log)
                .await?;
        }
        Ok(())
    }

    async fn open(&self, log: Inode, options: &LogOptions) -> std::io::Result<ByteStream> {
        let (mut lines, mut unterminated) = (0, false);
        if options.tail_lines.is_some() {
            let mut chunks = self.storage.read_extents(log.extents.clone());
            while let Some(chunk) = chunks.try_next().await? {
                lines += chunk.iter().filter(|byte| **byte == b'\n').count() as u64;
                unterminated = !chunk.ends_with(b"\n");
            }
        }
        let mut filter = Filter::new(options, lines + u64::from(unterminated), gaggle_base::now().0);
        let mut chunks = self.storage.read_extents(log.extents).fuse();
        let first = futures::stream::iter(chunks.try_next().await?.map(Ok));
        let filtered = first.chain(chunks).map_ok(move |chunk| filter.feed(&chunk));
        Ok(filtered.try_filter(|chunk| future::ready(!chunk.is_empty())).boxed())
    }
}

#[async_trait::async_trait]
impl PodStreams for PodLogs {
    async fn logs(&self, pod: &PodRef, options: &LogOptions) -> Result<ByteStream, StreamError> {
        match self.stored(pod, &options.container).filter(|_| !options.previous) {
            Some(log) => {
                self.open(log, options).await.map_err(|error| StreamError::Unavailable(error.to_string()))
            }
            None => self.live.logs(pod, options).await,
        }
    }

    async fn process(&self, pod: &PodRef, options: &ProcessOptions) -> Result<Process, StreamError> {
        self.live.process(pod, options).await
    }

    async fn port(&self, pod: &PodRef, port: u16, reach: Reach) -> Result<Box<dyn Connection>, StreamError> {
        self.live.port(pod, port, reach).await
    }
}
