//! Raft's frames over the transport.

use super::rpc::{Rpc, serve};
use super::{PROPOSE, RAFT, Runtimes, propose};
use gaggle_gossip::PeerId;
use gaggle_gossip::transport::Transport;
use gaggle_sched::raft::{Group, MAX_FRAME_BYTES, Network};
use gaggle_sched::state::View;
use std::str::FromStr;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// The largest Raft frame is the group's own.
const FRAME_LIMIT: usize = MAX_FRAME_BYTES;
/// Keep-alives, votes and empty appends are no larger. Decoding more would hold up the gossip thread.
const SMALL_FRAME_BYTES: usize = 1024;
/// An upper bound; Raft's own timeouts are no longer.
const DEADLINE: Duration = Duration::from_secs(10);

/// A peer of the group sends Raft frames to this node, which has no Raft instance yet.
pub(super) struct Invitation {
    pub from: PeerId,
    pub answer: oneshot::Sender<Option<Group>>,
}

/// The client side.
pub(super) struct RaftNetwork {
    rpc: Rpc,
    runtimes: Runtimes,
}

impl RaftNetwork {
    pub(super) fn new(transport: Transport, runtimes: Runtimes) -> Self {
        Self { rpc: Rpc::new(transport, RAFT, FRAME_LIMIT), runtimes }
    }
}

#[async_trait::async_trait]
impl Network for RaftNetwork {
    async fn call(&self, to: &str, frame: Vec<u8>) -> Result<Vec<u8>, String> {
        let peer = PeerId::from_str(to).map_err(|_| format!("{to} is not a peer id"))?;
        self.rpc.call(peer, frame, DEADLINE).await.map_err(|error| error.to_string())
    }

    fn runtime(&self) -> Option<tokio::runtime::Handle> {
        Some(self.runtimes.raft.clone())
    }

    fn keep_alive_runtime(&self) -> Option<tokio::runtime::Handle> {
        Some(self.runtimes.gossip.clone())
    }

    fn is_stuck(&self) -> bool {
        self.runtimes.progress.is_stuck()
    }
}

/// Serves Raft until the transport ends. To be run on the gossip runtime.
pub(super) async fn serve_raft(
    transport: Transport,
    group: watch::Receiver<Option<Group>>,
    invitations: mpsc::Sender<Invitation>,
    runtimes: Runtimes,
) {
    let acceptor = match transport.accept(RAFT, 64) {
        Ok(acceptor) => acceptor,
        Err(error) => return tracing::error!(%error, "Raft cannot be served"),
    };
    serve(acceptor, FRAME_LIMIT, move |from, frame| {
        let group = group.borrow().clone();
        let invitations = invitations.clone();
        let elsewhere = (frame.len() > SMALL_FRAME_BYTES).then(|| runtimes.raft.clone());
        let reply = async move {
            let group = match group {
                Some(group) => Some(group),
                None => invited(from, &invitations).await,
            };
            match group {
                Some(group) => group.receive(&from.to_string(), &frame).await,
                None => Vec::new(),
            }
        };
        async move {
            match elsewhere {
                Some(runtime) => runtime.spawn(reply).await.unwrap_or_default(),
                None => reply.await,
            }
        }
    })
    .await;
}

/// Serves proposals until the transport ends.
pub(super) async fn serve_proposals(transport: Transport, view: View, group: watch::Receiver<Option<Group>>) {
    let acceptor = match transport.accept(PROPOSE, 256) {
        Ok(acceptor) => acceptor,
        Err(error) => return tracing::error!(%error, "proposals cannot be served"),
    };
    serve(acceptor, propose::REQUEST_LIMIT, move |from, request| {
        let (group, view) = (group.borrow().clone(), view.clone());
        async move { propose::answer(from, &request, group, &view).await }
    })
    .await;
}

async fn invited(from: PeerId, invitations: &mpsc::Sender<Invitation>) -> Option<Group> {
    let (answer, answered) = oneshot::channel();
    invitations.send(Invitation { from, answer }).await.ok()?;
    answered.await.ok()?
}
