//! The two sockets of a worker's pod. One leads to its run's queue, and the other tells how its container differs from its image.
//!
//! Any user can make such a pod, so nothing that arrives here is trusted.

use crate::engine::Engine;
use crate::files::{self, FileError};
use crate::identity::PodId;
use futures::StreamExt;
use gaggle_sched::state::Key;
use gaggle_worker::overlay::Overlay;
use gaggle_worker::paths;
use gaggle_worker::protocol::{Change, Inspect, MAX_MESSAGE_BYTES};
use gaggle_worker::wire::{self, Wire};
use k8s_openapi::api::core::v1::Pod;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

/// On each socket of a pod. Further ones wait until one closes.
pub(crate) const MAX_CONNECTIONS: usize = 4;
const MAX_INSPECT_BYTES: usize = 1024;
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The queues of tasks, wherever they are.
#[async_trait::async_trait]
pub trait Queues: Send + Sync + 'static {
    /// Connects a worker to the queue of its pod's run, until either side closes.
    async fn relay(&self, pod: Key, uid: String, worker: UnixStream);
}

/// What answers on one pod's sockets.
pub(crate) struct Server {
    pub pod: PodId,
    pub queues: Option<Arc<dyn Queues>>,
    pub engine: watch::Receiver<Option<Arc<dyn Engine>>>,
    /// The ids of the pod's containers that have the sockets and have not ended.
    pub containers: watch::Receiver<Vec<String>>,
}

impl Server {
    /// Binds the sockets. The future serves them until `containers` loses its sender.
    pub(crate) fn listen(self, pod_dir: &Path) -> Result<impl Future<Output = ()> + Send + use<>, FileError> {
        let queue = files::worker::listen(pod_dir, paths::QUEUE_SOCKET)?;
        let changes = files::worker::listen(pod_dir, paths::CHANGES_SOCKET)?;
        Ok(async move {
            let mut containers = self.containers.clone();
            let ended = async { while containers.changed().await.is_ok() {} };
            tokio::select! {
                () = ended => {}
                () = connections(queue).for_each_concurrent(MAX_CONNECTIONS, |worker| self.relay(worker)) => {}
                () = connections(changes).for_each_concurrent(MAX_CONNECTIONS, |worker| self.tell(worker)) => {}
            }
        })
    }

    async fn relay(&self, worker: UnixStream) {
        let Some(queues) = &self.queues else { return };
        let key = Key::of::<Pod>(self.pod.namespace.clone(), self.pod.name.clone());
        queues.relay(key, self.pod.uid.clone(), worker).await;
    }

    /// Answers each [`Inspect`], until the connection closes or carries something else.
    async fn tell(&self, worker: UnixStream) {
        let pid = worker.peer_cred().ok().and_then(|peer| u32::try_from(peer.pid()?).ok());
        let ids = self.containers.borrow().clone();
        let found = tokio::task::spawn_blocking(move || identify(pid, ids)).await;
        let (container, mut overlay) = found.unwrap_or_default();
        let mut worker = BufReader::new(worker);
        while read_request(&mut worker).await.is_some() {
            let changes = match walk(&mut overlay).await {
                Some(changes) => changes,
                None => self.ask_engine(container.as_deref()).await,
            };
            let mut answer = changes.encode();
            if answer.len() > MAX_MESSAGE_BYTES {
                answer = None::<Vec<Change>>.encode();
            }
            if worker.write_all(&answer).await.is_err() {
                return;
            }
        }
    }

    async fn ask_engine(&self, container: Option<&str>) -> Option<Vec<Change>> {
        let engine = self.engine.borrow().clone()?;
        let changes = engine.changes(container?).await;
        changes.inspect_err(|error| tracing::debug!(%error, "cannot list a container's changes")).ok()
    }
}

fn connections(listener: UnixListener) -> futures::stream::BoxStream<'static, UnixStream> {
    let accepted = futures::stream::unfold(listener, |listener| async move {
        loop {
            match listener.accept().await {
                Ok((worker, _)) => return Some((worker, listener)),
                Err(error) => tracing::warn!(%error, "cannot accept a worker's connection"),
            }
            tokio::time::sleep(ACCEPT_AGAIN_AFTER).await;
        }
    });
    accepted.boxed()
}

/// Which of these containers has the process, and its layers if they can be read.
fn identify(pid: Option<u32>, mut ids: Vec<String>) -> (Option<String>, Option<Overlay>) {
    let overlay = pid.and_then(|pid| Overlay::of_process(pid).ok().filter(|_| has_our_users(pid)));
    // Read last, so that it also rules out a process that has taken over the pid.
    let groups = pid.and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/cgroup")).ok());
    let groups = groups.unwrap_or_default();
    let has =
        |id: &&String| groups.split(|letter: char| !letter.is_ascii_alphanumeric()).any(|word| word == *id);
    match ids.iter().find(has) {
        Some(id) => (Some(id.clone()), overlay),
        // The process is not visible from here, but only the pod's containers have the socket.
        None if ids.len() == 1 => (ids.pop(), None),
        None => (None, None),
    }
}

/// In a user namespace of its own, a process can mount an overlay whose options name any directory of the node.
fn has_our_users(pid: u32) -> bool {
    let namespace = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/user")).ok();
    namespace(&pid.to_string()).is_some_and(|theirs| Some(theirs) == namespace("self"))
}

/// The answer according to the layers. `None` if they cannot be read.
async fn walk(overlay: &mut Option<Overlay>) -> Option<Option<Vec<Change>>> {
    if let Some(changes) = overlay.as_ref()?.same_changes() {
        return Some(Some(changes));
    }
    let mut layers = overlay.take()?;
    let walked = tokio::task::spawn_blocking(move || (layers.changes(), layers));
    let (changes, layers) = walked.await.ok()?;
    *overlay = Some(layers);
    changes.ok()
}

async fn read_request(worker: &mut BufReader<UnixStream>) -> Option<Inspect> {
    let mut head = Vec::new();
    (&mut *worker).take(wire::MAX_HEAD_BYTES).read_until(b':', &mut head).await.ok()?;
    let length = wire::length(&head).filter(|length| *length <= MAX_INSPECT_BYTES)?;
    let mut content = vec![0; length + 1];
    worker.read_exact(&mut content).await.ok()?;
    Inspect::from_content(content.strip_suffix(b",")?)
}
