//! The lease protocol's server: it answers at once where it can, and otherwise asks the shell.

use super::{Answer, FRAME_LIMIT, LEASE_PROTOCOL, MAX_EPOCH, Promises, Request};
use crate::consensus::Runtimes;
use crate::consensus::rpc::serve;
use gaggle_gossip::PeerId;
use gaggle_gossip::transport::Transport;
use gaggle_sched::raft::GroupId;
use gaggle_sched::state::Lineage;
use tokio::sync::{mpsc, oneshot};

/// A peer's request for the shell, which owns this node's group membership.
pub(in crate::consensus) struct Errand {
    pub(crate) from: PeerId,
    pub(crate) request: Request,
    pub(crate) answer: oneshot::Sender<Answer>,
}

/// Serves peers until the transport ends, and reports leaders of newer epochs to the shell.
///
/// To be run on the gossip runtime. Only lease requests are answered there, since the others read the store.
pub(in crate::consensus) async fn serve_leases(
    transport: Transport,
    promises: Promises,
    errands: mpsc::Sender<Errand>,
    runtimes: Runtimes,
) {
    let acceptor = match transport.accept(LEASE_PROTOCOL, 256) {
        Ok(acceptor) => acceptor,
        Err(error) => return tracing::error!(%error, "cannot serve lease requests"),
    };
    serve(acceptor, FRAME_LIMIT, move |from, frame| {
        let (promises, errands) = (promises.clone(), errands.clone());
        let is_stuck = runtimes.progress.is_stuck();
        let consensus = runtimes.consensus.clone();
        async move {
            let answer = match rmp_serde::from_slice(&frame) {
                Ok(Request::Lease(_)) if is_stuck => Answer::Unable("this node is stuck".into()),
                Ok(request @ Request::Lease(_)) => answer(from, request, &promises, &errands).await,
                Ok(request) => {
                    let answered =
                        consensus.spawn(async move { answer(from, request, &promises, &errands).await });
                    answered.await.unwrap_or_else(|_| Answer::Unable("this node is stopping".into()))
                }
                Err(error) => Answer::Unable(format!("the request does not decode: {error}")),
            };
            rmp_serde::to_vec_named(&answer).unwrap_or_default()
        }
    })
    .await;
}

async fn answer(
    from: PeerId,
    request: Request,
    promises: &Promises,
    errands: &mpsc::Sender<Errand>,
) -> Answer {
    if let Some(lineage) = lineage_of(&request).filter(|lineage| !is_plausible(lineage)) {
        return Answer::Unable(format!("there is no epoch {} of a group {:?}", lineage.epoch, lineage.group));
    }
    match &request {
        Request::Lease(ask) => {
            let answer = promises.lease(from, ask).await;
            if matches!(answer, Answer::NoLease(_)) {
                // The shell decides whether to follow a newer epoch. Its answer is not awaited.
                let (told, _) = oneshot::channel();
                let _ = errands.try_send(Errand { from, request, answer: told });
            }
            answer
        }
        Request::Preview(ask) => match promises.consent(from, ask).await {
            Ok(()) => Answer::Promised,
            Err(no_promise) => Answer::NoPromise(no_promise),
        },
        Request::Promise(ask) => match promises.preview(from, ask).await {
            // An early refusal saves reading the log.
            Err(no_promise) => Answer::NoPromise(no_promise),
            Ok(()) => hand_over(from, request, errands).await,
        },
        Request::Recover { .. } | Request::Join { .. } => hand_over(from, request, errands).await,
    }
}

async fn hand_over(from: PeerId, request: Request, errands: &mpsc::Sender<Errand>) -> Answer {
    let (answer, answered) = oneshot::channel();
    // If that fails, so does the wait for the answer.
    let _ = errands.send(Errand { from, request, answer }).await;
    answered.await.unwrap_or_else(|_| Answer::Unable("this node is stopping".into()))
}

fn lineage_of(request: &Request) -> Option<&Lineage> {
    match request {
        Request::Lease(ask) => Some(&ask.lineage),
        Request::Preview(ask) | Request::Promise(ask) => Some(&ask.lineage),
        Request::Join { to, .. } => Some(to),
        Request::Recover { .. } => None,
    }
}

/// A promise of an epoch beyond the bound would be permanent: no epoch could follow it.
fn is_plausible(lineage: &Lineage) -> bool {
    lineage.epoch <= MAX_EPOCH && lineage.group.parse::<GroupId>().is_ok()
}
