//! Wiring of the storage service to membership, Raft and the data port.

use crate::datadir::DataDir;
use crate::flock::Flock;
use crate::pods::{Connection, PodStreams};
use crate::remote::data_port::DataPort;
use anyhow::Context;
use gaggle_common::tasks;
use gaggle_gossip::membership::{Members, Membership};
use gaggle_sched::claims::SHARED_VOLUMES_LABEL;
use gaggle_sched::controller::Note;
use gaggle_sched::controller::node::PEER;
use gaggle_sched::state::View;
use gaggle_sched::storage::NodeId;
use gaggle_storage::mount::PodMounts;
use gaggle_storage::{Cluster, Config, DEFAULT_GRACE, Peer, PodLogs, Storage};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, mpsc, watch};

const PROTOCOL: &str = "/gaggle/storage/1";
const MAX_CONNECTIONS: usize = 1024;
const WAITING_CONNECTIONS: usize = 64;
/// Overrides the storage grace period, in seconds.
const GRACE_VARIABLE: &str = "GAGGLE_STORAGE_GRACE";
/// How long a stopping daemon spends on storing logs, and on unmounting.
const AT_SHUTDOWN: Duration = Duration::from_secs(10);

pub fn start(
    nodes: Nodes,
    flock: &Flock,
    (name, peer): (&str, &str),
    dir: &DataDir,
    events: mpsc::Sender<Note>,
) -> anyhow::Result<(Arc<Storage>, Arc<PodMounts>)> {
    let (dir, port) = (std::path::absolute(dir.path("storage"))?, nodes.port.clone());
    let unusable = || format!("cannot use {} for volume data", dir.display());
    let config = Config {
        id: NodeId::of(peer),
        node: name.to_owned(),
        dir: dir.clone(),
        grace: grace()?,
        view: nodes.view.clone(),
        propose: flock.propose.clone(),
        cluster: Arc::new(nodes),
        events,
    };
    let store = Storage::start(config).with_context(unusable)?;
    serve(store.clone(), &port)?;
    Ok((store.clone(), PodMounts::start(store).with_context(unusable)?))
}

/// The running parts, and their steps in a shutdown.
pub struct Service {
    pub store: Arc<Storage>,
    pub logs: Arc<PodLogs>,
    mounts: Arc<PodMounts>,
}

impl Service {
    pub fn new(store: Arc<Storage>, mounts: Arc<PodMounts>, pods: Arc<dyn PodStreams>) -> Self {
        Self { logs: PodLogs::start(store.clone(), pods), store, mounts }
    }

    pub async fn store_logs(&self) {
        if tokio::time::timeout(AT_SHUTDOWN, self.logs.store_pending()).await != Ok(true) {
            tracing::warn!("some logs of finished pods were not copied to other nodes");
        }
    }

    pub async fn hand_over(&self, tell: &(dyn Fn(String) + Sync)) {
        if let Err(error) = self.store.hand_over(tell).await {
            tell(format!(
                "warning: some volume data has no copy on a reachable node ({error}). Keep this data directory: \
                 `gaggle up` makes the data available again"
            ));
        }
    }

    pub async fn release_mounts(&self) {
        let released = tokio::time::timeout(AT_SHUTDOWN, self.mounts.release_unused()).await;
        if released != Ok(Ok(())) {
            tracing::warn!(?released, "some volumes stay mounted until the next start");
        }
    }
}

fn grace() -> anyhow::Result<Duration> {
    let Ok(text) = std::env::var(GRACE_VARIABLE) else { return Ok(DEFAULT_GRACE) };
    let seconds = text.parse().ok().filter(|seconds| *seconds > 0);
    seconds
        .map(Duration::from_secs)
        .with_context(|| format!("{GRACE_VARIABLE}={text} is not a positive number of seconds"))
}

/// The node label that says whether pods can mount shared volumes here. With either value, it also tells other nodes
/// that this release has a blob store.
pub fn label(report: impl Fn(String)) -> (String, String) {
    let supported = gaggle_storage::mount::check_support();
    if let Err(remedy) = &supported {
        report(format!("pods with shared volumes cannot run on this node: {remedy}"));
    }
    (SHARED_VOLUMES_LABEL.to_owned(), supported.is_ok().to_string())
}

/// Answers other nodes until the transport shuts down.
fn serve(storage: Arc<Storage>, port: &DataPort) -> io::Result<()> {
    let mut incoming = port.accept(PROTOCOL, WAITING_CONNECTIONS)?;
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    tasks::spawn_forever("storage server", async move {
        while let Ok(slot) = slots.clone().acquire_owned().await
            && let Some((peer, connection)) = incoming.next().await
        {
            let storage = storage.clone();
            tokio::spawn(async move {
                let ended = storage.serve(connection).await;
                tracing::trace!(%peer, ?ended, "a storage connection ended");
                drop(slot);
            });
        }
    });
    Ok(())
}

pub struct Nodes {
    view: View,
    members: watch::Receiver<Members>,
    flock: Flock,
    port: DataPort,
    started: Instant,
}

impl Nodes {
    pub fn new(view: &View, membership: &Membership, flock: &Flock, port: &DataPort) -> Self {
        let (members, flock) = (membership.members(), flock.clone());
        Self { view: view.clone(), members, flock, port: port.clone(), started: Instant::now() }
    }
}

#[async_trait::async_trait]
impl Cluster for Nodes {
    fn peers(&self) -> Vec<Peer> {
        let members = self.members.borrow().clone();
        let members: Vec<_> = members.iter().map(|member| (member.peer.to_string(), member)).collect();
        self.view.read(|store| {
            let peers = store.list(&super::facts::nodes(), None).filter_map(|(key, node)| {
                let peer = node.annotation(PEER).filter(|_| node.label(SHARED_VOLUMES_LABEL).is_some())?;
                let member = members.iter().find(|(id, _)| id == peer).map(|(_, member)| member);
                let facts = member.and_then(|member| member.node.as_ref());
                let away = match member {
                    Some(member) if member.alive => (!member.connected).then_some(Duration::ZERO),
                    Some(member) => Some(member.since.elapsed()),
                    None => Some(self.started.elapsed()),
                };
                let is_on = away.is_none() || super::facts::node_is_ready(store, &key.name);
                Some(Peer {
                    id: NodeId::of(peer),
                    name: key.name,
                    away,
                    takes_copies: is_on && !facts.is_some_and(|facts| facts.leaving),
                    on_battery: facts.is_some_and(|facts| facts.on_battery == Some(true)),
                })
            });
            peers.collect()
        })
    }

    /// A leader of an older release cannot commit file operations, and counts as none.
    fn leader(&self) -> Option<NodeId> {
        let leader = {
            let status = self.flock.status.borrow();
            status.leader.filter(|_| status.quorum && status.current)?
        };
        let members = self.members.borrow();
        let facts = members.iter().find(|member| member.peer == leader)?.node.as_ref()?;
        facts.labels.contains_key(SHARED_VOLUMES_LABEL).then(|| NodeId::of(&leader.to_string()))
    }

    fn is_merging(&self) -> bool {
        self.flock.has_unmerged_results()
    }

    async fn connect(&self, node: NodeId) -> io::Result<Box<dyn Connection>> {
        let peer = self
            .members
            .borrow()
            .iter()
            .map(|member| member.peer)
            .find(|peer| NodeId::of(&peer.to_string()) == node);
        self.port.open(peer.ok_or(io::ErrorKind::HostUnreachable)?, PROTOCOL).await
    }
}
