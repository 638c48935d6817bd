//! The way from a worker's socket on this node to its queue on the leader.

use super::{SERVED, request, serve_accepted};
use crate::consensus::Consensus;
use gaggle_base::wire::write_frame;
use gaggle_common::tasks::spawn_forever;
use gaggle_gossip::PeerId;
use gaggle_gossip::transport::{Stream, Transport};
use gaggle_queue::{ReadRange, Reader, Service};
use gaggle_sched::state::{Key, View};
use gaggle_storage::Storage;
use std::io;
use std::sync::Arc;
use tokio::net::UnixStream;

const PROTOCOL: &str = "/gaggle/queue/1";
/// Each worker of the cluster has one stream.
const MAX_WORKERS: usize = 8192;

#[derive(Clone)]
pub(crate) struct ClusterQueues {
    service: Arc<Service>,
    pub reader: Reader,
    transport: Transport,
    consensus: Consensus,
}

impl ClusterQueues {
    /// Runs the queues whenever this node leads, and answers the workers of other nodes.
    pub(crate) fn start(
        view: &View,
        transport: &Transport,
        consensus: &Consensus,
        storage: Arc<Storage>,
    ) -> anyhow::Result<Self> {
        let read: ReadRange = Arc::new(move |extents, range| storage.read_range(extents, range));
        let reader = Reader::new(view.clone(), read.clone());
        let service = Arc::new(Service::new(view.clone(), consensus.propose.clone(), read));
        let queues = Self {
            service: service.clone(),
            reader,
            transport: transport.clone(),
            consensus: consensus.clone(),
        };
        let answer = move |peer: PeerId, mut stream: Stream| {
            let service = service.clone();
            async move {
                let (pod, uid): (Key, String) = request(&mut stream).await?;
                service.serve(&peer.to_string(), &pod, &uid, stream).await
            }
        };
        spawn_forever(
            "queue server",
            serve_accepted(transport.accept(PROTOCOL, SERVED)?, PROTOCOL, MAX_WORKERS, answer),
        );
        spawn_forever("task queues", queues.clone().lead());
        Ok(queues)
    }

    async fn lead(self) {
        let mut lead = self.consensus.lead.clone();
        let mut paused = self.consensus.paused.clone();
        loop {
            let term = lead.borrow_and_update().clone();
            // Results that have yet to be merged would run again.
            let is_paused = *paused.borrow_and_update();
            let has_changed = tokio::select! {
                never = self.service.lead(), if term.is_some() && !is_paused => match never {},
                changed = lead.wait_for(|now| *now != term) => changed.is_ok(),
                changed = paused.wait_for(|now| *now != is_paused) => changed.is_ok(),
            };
            if !has_changed {
                return std::future::pending().await;
            }
        }
    }

    async fn connect(&self, leader: PeerId, pod: Key, uid: String, mut worker: UnixStream) -> io::Result<()> {
        if leader == self.transport.local() {
            return self.service.serve(&leader.to_string(), &pod, &uid, worker).await;
        }
        let mut stream = self.transport.open(leader, PROTOCOL).await.map_err(io::Error::other)?;
        write_frame(&mut stream, &(pod, uid)).await?;
        // A worker must notice at once that the leader has closed its side.
        let (mut from_worker, mut to_worker) = worker.split();
        let (mut from_leader, mut to_leader) = tokio::io::split(stream);
        tokio::select! {
            copied = tokio::io::copy(&mut from_worker, &mut to_leader) => copied.map(drop),
            copied = tokio::io::copy(&mut from_leader, &mut to_worker) => copied.map(drop),
        }
    }
}

#[async_trait::async_trait]
impl gaggle_agent::Queues for ClusterQueues {
    async fn relay(&self, pod: Key, uid: String, worker: UnixStream) {
        let mut status = self.consensus.status.clone();
        let Some(leader) = status.borrow().leader else { return };
        // A leader that has lost its power closes nothing.
        let replaced = async { status.wait_for(|status| status.leader != Some(leader)).await.is_ok() };
        tokio::select! {
            ended = self.connect(leader, pod, uid, worker) => tracing::trace!(?ended, "a worker's connection ended"),
            _ = replaced => {}
        }
    }
}
