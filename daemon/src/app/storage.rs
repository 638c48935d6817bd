//! Wiring of the storage service to membership, Raft and the data port.

use super::leave::Departure;
use crate::consensus::Consensus;
use crate::node::datadir::DataDir;
use crate::node::options::NodeKind;
use crate::remote::data_port::DataPort;
use anyhow::Context;
use gaggle_base::pods::{Connection, PodStreams};
use gaggle_common::tasks;
use gaggle_gossip::PeerId;
use gaggle_gossip::membership::{Members, Membership};
use gaggle_sched::claims::SHARED_VOLUMES_LABEL;
use gaggle_sched::controller::Note;
use gaggle_sched::controller::node::{PEER, has_guest_label, is_guest};
use gaggle_sched::state::View;
use gaggle_sched::storage::NodeId;
use gaggle_storage::mount::PodMounts;
use gaggle_storage::{Cluster, Config, DEFAULT_GRACE, MIN_SAFE_GRACE, Peer, PodLogs, Storage};
use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, mpsc, watch};

const PROTOCOL: &str = "/gaggle/storage/1";
const MAX_CONNECTIONS: usize = 1024;
const WAITING_CONNECTIONS: usize = 64;
/// Overrides the storage grace period, in seconds.
const GRACE_VARIABLE: &str = "GAGGLE_STORAGE_GRACE";
/// How long a stopping daemon spends on storing logs, and on unmounting.
const AT_SHUTDOWN: Duration = Duration::from_secs(10);
/// How long a node that is switched off spends on handing over its last copies.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(30);

pub(super) fn start(
    nodes: Nodes,
    consensus: &Consensus,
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
        propose: consensus.propose.clone(),
        cluster: Arc::new(nodes),
        events,
    };
    let store = Storage::start(config).with_context(unusable)?;
    serve(store.clone(), &port)?;
    Ok((store.clone(), PodMounts::start(store).with_context(unusable)?))
}

/// The running parts, and their steps in a shutdown.
pub(crate) struct Service {
    pub store: Arc<Storage>,
    pub logs: Arc<PodLogs>,
    mounts: Arc<PodMounts>,
}

impl Service {
    pub(super) fn new(store: Arc<Storage>, mounts: Arc<PodMounts>, pods: Arc<dyn PodStreams>) -> Self {
        Self { logs: PodLogs::start(store.clone(), pods), store, mounts }
    }

    pub(super) async fn store_logs(&self) {
        if tokio::time::timeout(AT_SHUTDOWN, self.logs.store_before_stop()).await != Ok(true) {
            tracing::warn!("some logs of finished pods were not copied to other nodes");
        }
    }

    /// A node that leaves for good takes as long as it needs.
    pub(super) async fn hand_over(&self, departure: Departure, tell: &(dyn Fn(String) + Sync)) {
        self.store.announce_leaving();
        let within = if departure == Departure::Down { Duration::MAX } else { HAND_OVER_WITHIN };
        match tokio::time::timeout(within, self.store.hand_over(tell)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tell(format!("some volume data stays on this node only: {error}")),
            Err(_) => tell(format!("stopped handing over volume data after {} s", within.as_secs())),
        }
    }

    /// Notes what becomes unreadable for `gaggle reset`, and warns of it unless all other nodes are off.
    pub(super) async fn report_last_copies(&self, is_alone: bool, tell: &(dyn Fn(String) + Sync)) {
        match self.store.note_last_copies().await {
            Ok(last) if last.is_empty() || is_alone => {}
            Ok(last) => tell(format!(
                "warning: no running node has a copy of {last}. Keep this data directory: `gaggle up` makes the data \
                 available again. `gaggle volume check` names the files"
            )),
            Err(error) => {
                tell(format!("warning: cannot tell whether other nodes have all volume data: {error}"))
            }
        }
    }

    /// For a node that is about to be erased. After a failure there is no note, so that all copies stay.
    pub(super) async fn keep_only_last_copies(&self, tell: &(dyn Fn(String) + Sync)) {
        if let Err(error) = self.store.keep_only_last_copies().await {
            tell(format!("warning: cannot tell whether other nodes have all volume data: {error}"));
        }
    }

    pub(super) async fn stop(&self) {
        let released = tokio::time::timeout(AT_SHUTDOWN, self.mounts.release_unused()).await;
        if released != Ok(Ok(())) {
            tracing::warn!(?released, "some volumes stay mounted until the next start");
        }
    }
}

fn grace() -> anyhow::Result<Duration> {
    let Ok(text) = std::env::var(GRACE_VARIABLE) else { return Ok(DEFAULT_GRACE) };
    let seconds = text.parse().ok().filter(|seconds| *seconds > 0);
    let seconds =
        seconds.with_context(|| format!("{GRACE_VARIABLE}={text} is not a positive number of seconds"))?;
    let safe = MIN_SAFE_GRACE.as_secs();
    if seconds < safe {
        tracing::warn!("with {GRACE_VARIABLE} below {safe}, a stalled commit can lose its data");
    }
    Ok(Duration::from_secs(seconds))
}

/// The first node label says whether pods can mount shared volumes here. With either value, it also tells other nodes
/// that this release has a blob store.
pub(super) fn labels(report: impl Fn(String)) -> [(String, String); 2] {
    let supported = gaggle_storage::mount::check_support();
    if let Err(remedy) = &supported {
        report(format!("pods with shared volumes cannot run on this node: {remedy}"));
    }
    [
        (SHARED_VOLUMES_LABEL.into(), supported.is_ok().to_string()),
        // Release 0.4.0 turns features of volumes off while a node lacks this, and its stored pods require it.
        ("gaggle.dev/volume-features".into(), "3".into()),
    ]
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
                let ended = storage.serve_node(NodeId::of(&peer.to_string()), connection).await;
                tracing::trace!(%peer, ?ended, "a storage connection ended");
                drop(slot);
            });
        }
    });
    Ok(())
}

pub(super) struct Nodes {
    view: View,
    members: watch::Receiver<Members>,
    consensus: Consensus,
    port: DataPort,
    started: Instant,
    /// Encoding and hashing a peer id for every commit would show in its cost.
    ids: Mutex<HashMap<PeerId, (Arc<str>, NodeId)>>,
}

impl Nodes {
    pub(super) fn new(view: &View, membership: &Membership, consensus: &Consensus, port: &DataPort) -> Self {
        let (members, consensus) = (membership.members(), consensus.clone());
        Self {
            view: view.clone(),
            members,
            consensus,
            port: port.clone(),
            started: Instant::now(),
            ids: Mutex::default(),
        }
    }

    /// A peer id as text, and its short form.
    fn id_of(&self, peer: PeerId) -> (Arc<str>, NodeId) {
        let mut ids = self.ids.lock().unwrap_or_else(PoisonError::into_inner);
        ids.entry(peer).or_insert_with(|| (peer.to_string().into(), NodeId::of(&peer.to_string()))).clone()
    }
}

#[async_trait::async_trait]
impl Cluster for Nodes {
    fn peers(&self) -> Vec<Peer> {
        let members = self.members.borrow().clone();
        let members: Vec<_> = members.iter().map(|member| (self.id_of(member.peer), member)).collect();
        self.view.read(|store| {
            let peers = store.list(&super::facts::nodes(), None).filter_map(|(key, node)| {
                let peer = node.annotation(PEER).filter(|_| node.label(SHARED_VOLUMES_LABEL).is_some())?;
                let found = members.iter().find(|((text, _), _)| **text == *peer);
                let member = found.map(|(_, member)| member);
                let facts = member.and_then(|member| member.node.as_ref());
                let away = match member {
                    Some(member) if member.alive => (!member.connected).then_some(Duration::ZERO),
                    Some(member) => Some(member.since.elapsed()),
                    None => Some(self.started.elapsed()),
                };
                let is_on = away.is_none() || super::facts::node_is_ready(store, &key.name);
                let is_host = !is_guest(node) && !facts.is_some_and(|facts| has_guest_label(&facts.labels));
                Some(Peer {
                    id: found.map_or_else(|| NodeId::of(peer), |((_, id), _)| *id),
                    name: key.name,
                    away,
                    takes_copies: is_host && is_on && !facts.is_some_and(|facts| facts.leaving),
                    on_battery: facts.is_some_and(|facts| facts.on_battery == Some(true)),
                })
            });
            peers.collect()
        })
    }

    fn is_guest(&self, id: NodeId) -> bool {
        if id == self.id_of(self.consensus.propose.me()).1 {
            return self.consensus.kind == NodeKind::Guest;
        }
        self.view.read(|store| {
            let mut guests = store.list(&super::facts::nodes(), None).filter(|(_, node)| is_guest(node));
            guests.any(|(_, node)| node.annotation(PEER).is_some_and(|peer| NodeId::of(peer) == id))
        })
    }

    fn leader(&self) -> Option<NodeId> {
        let leader = {
            let status = self.consensus.status.borrow();
            status.leader.filter(|_| status.quorum && status.current)?
        };
        Some(self.id_of(leader).1)
    }

    fn voters(&self) -> usize {
        self.consensus.status.borrow().voters.len()
    }

    fn is_merging(&self) -> bool {
        self.consensus.has_unmerged_results()
    }

    async fn connect(&self, node: NodeId) -> io::Result<Box<dyn Connection>> {
        let peer =
            self.members.borrow().iter().map(|member| member.peer).find(|peer| self.id_of(*peer).1 == node);
        self.port.open(peer.ok_or(io::ErrorKind::HostUnreachable)?, PROTOCOL).await
    }
}
