//! Routing of proposals to the leader: through the local queue if this node leads, otherwise by request.

mod courier;

use super::rpc::Rpc;
use super::{ConsensusStatus, PROPOSE};
use courier::Courier;
use gaggle_gossip::PeerId;
use gaggle_gossip::transport::Transport;
use gaggle_sched::raft::{Group, ProposeError, Role};
use gaggle_sched::state::{
    Applied, Key, Propose, Refused, Resource, Revision, Store, Txn, TxnId, Unavailable, View, Write,
};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The largest request: one object of the largest accepted body and its document change, plus other waiting transactions.
pub(crate) const REQUEST_LIMIT: usize = 16 << 20;
/// The most transactions of one request.
const REQUEST_TXNS: usize = 256;
/// The largest answer.
const ANSWER_LIMIT: usize = 1 << 20;
/// How long one leader may take to answer.
const ANSWER: Duration = Duration::from_secs(6);
/// How long a write waits for a leader while a majority is present, or for its outcome after a lost answer. Elections take some
/// seconds, and longer with busy disks or CPUs.
const DEADLINE: Duration = Duration::from_secs(20);
/// How long a write waits for a leader without a majority present, before it becomes an offline write.
const LEADERLESS: Duration = Duration::from_millis(2500);
/// A peer that did not lead is asked again after this, if nothing else is heard.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// The least time for the local replica to catch up with an acknowledged commit, so that clients read their own writes. A write
/// that has not waited yet may wait until its [`DEADLINE`].
const CATCH_UP: Duration = Duration::from_secs(3);

/// A request to the leader: the writes that arrived while earlier requests were in flight.
#[derive(Serialize, Deserialize)]
struct Request {
    /// Individually encoded, at most [`REQUEST_TXNS`].
    txns: Vec<ByteBuf>,
}

/// The leader's answers, in the order of the transactions.
#[derive(Debug, Serialize, Deserialize)]
struct Answers(Vec<Answer>);

/// The leader's answer to one transaction.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    #[serde(rename = "Ordered")]
    Committed(Result<Applied, Refused>),
    /// Not committed.
    NotLeader,
    Unavailable(Unavailable),
}

/// Sends transactions to the current leader.
pub(crate) struct ToLeader {
    me: PeerId,
    view: View,
    courier: Courier,
    status: watch::Receiver<ConsensusStatus>,
    group: watch::Receiver<Option<Group>>,
}

impl ToLeader {
    pub(super) fn new(
        transport: Transport,
        view: View,
        status: watch::Receiver<ConsensusStatus>,
        group: watch::Receiver<Option<Group>>,
    ) -> Self {
        let me = transport.local();
        let courier = Courier::start(Rpc::new(transport, PROPOSE, ANSWER_LIMIT));
        Self { me, view, courier, status, group }
    }

    pub(crate) fn me(&self) -> PeerId {
        self.me
    }

    async fn attempt(&self, txn: &Txn, leader: PeerId) -> Answer {
        if leader == self.me {
            let group = self.group.borrow().clone();
            return match group {
                Some(group) => order(&group, txn.clone()).await,
                None => Answer::NotLeader,
            };
        }
        match rmp_serde::to_vec_named(txn) {
            Ok(txn) => self.courier.bring(leader, txn).await,
            Err(error) => unknown(&error),
        }
    }
}

/// It is unknown whether the transaction was committed.
fn unknown(why: &impl ToString) -> Answer {
    Answer::Unavailable(Unavailable::Unknown(why.to_string()))
}

#[async_trait::async_trait]
impl Propose for ToLeader {
    /// Resends a transaction until a leader answers; its ID ensures that it applies once. The outcome is unknown after
    /// [`DEADLINE`] only if the leader was lost and has no successor.
    async fn propose(&self, mut txn: Txn) -> Result<Result<Applied, Refused>, Unavailable> {
        let begun = Instant::now();
        txn.id.get_or_insert_with(|| TxnId(rand::random(), rand::random()));
        let mut status = self.status.clone();
        // Once a leader has left a request unanswered, the transaction may have been committed.
        let mut lost: Option<String> = None;
        let mut no_quorum: Option<String> = None;
        loop {
            let leader = status.borrow_and_update().leader;
            if let Some(leader) = leader {
                let answer = tokio::select! {
                    answer = self.attempt(&txn, leader) => answer,
                    () = deposed(status.clone(), leader) => {
                        Answer::Unavailable(Unavailable::Unknown(format!("{leader} is no longer the leader")))
                    }
                };
                match answer {
                    Answer::Committed(Ok(applied)) => {
                        self.catch_up(applied.revision, begun).await;
                        return Ok(Ok(applied));
                    }
                    Answer::Committed(Err(refused)) => {
                        // The leader is ahead of this replica: the caller retries on a fresher one.
                        if let Refused::Conflict { current, .. } = &refused {
                            self.catch_up(*current, begun).await;
                        }
                        return Ok(Err(refused));
                    }
                    Answer::Unavailable(Unavailable::Unknown(why)) => {
                        tracing::debug!(peer = %leader, why, "a write was not answered; it is sent again");
                        lost = Some(why);
                    }
                    // A new or delayed leader may have quorum in a moment.
                    Answer::Unavailable(Unavailable::NoQuorum(why)) => no_quorum = Some(why),
                    Answer::Unavailable(never @ Unavailable::Never(_)) => return Err(never),
                    Answer::Unavailable(unavailable) if lost.is_none() => return Err(unavailable),
                    Answer::Unavailable(unavailable) => {
                        tracing::debug!(%unavailable, "a write is sent again")
                    }
                    Answer::NotLeader => tracing::debug!(peer = %leader, "not the leader (any more)"),
                }
            }
            let hopeful = lost.is_some() || status.borrow().gathered;
            let give_up = begun + if hopeful { DEADLINE } else { LEADERLESS };
            // Another leader may be known soon, or the same one reachable again.
            match tokio::time::timeout(ASK_AGAIN, status.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(unavailable(lost, "this daemon is stopping")),
                Err(_) if Instant::now() < give_up => {}
                Err(_) => {
                    let why = no_quorum.unwrap_or_else(|| self.status.borrow().why.clone());
                    return Err(unavailable(lost, &why));
                }
            }
        }
    }
}

fn unavailable(lost: Option<String>, why: &str) -> Unavailable {
    match lost {
        Some(lost) => Unavailable::Unknown(lost),
        None => Unavailable::NoQuorum(why.to_owned()),
    }
}

/// Returns when that peer is no longer known to lead: an answer would only come by chance.
async fn deposed(mut status: watch::Receiver<ConsensusStatus>, leader: PeerId) {
    if status.wait_for(|status| status.leader != Some(leader)).await.is_err() {
        std::future::pending::<()>().await;
    }
}

impl ToLeader {
    async fn catch_up(&self, revision: Revision, begun: Instant) {
        let until = (begun + DEADLINE).max(Instant::now() + CATCH_UP);
        if tokio::time::timeout_at(until, self.view.reached(revision)).await.is_err() {
            tracing::warn!(%revision, view = %self.view.revision(), "the local replica lags behind a write made through this node");
        }
    }
}

async fn order(group: &Group, txn: Txn) -> Answer {
    if group.status().borrow().role != Role::Leader {
        return Answer::NotLeader;
    }
    match group.propose(txn).await {
        Ok(outcome) => Answer::Committed(outcome),
        // A leader without quorum counts as none: it may gain quorum soon, or be replaced.
        Err(ProposeError::NotLeader(_) | ProposeError::NotQuorate) => Answer::NotLeader,
        Err(error) => Answer::Unavailable(error.into()),
    }
}

/// The leader's side: commits a node's transactions, if the node may send them.
pub(super) async fn answer(from: PeerId, request: &[u8], group: Option<Group>, view: &View) -> Vec<u8> {
    let txns = match rmp_serde::from_slice(request) {
        Ok(Request { txns }) if txns.len() <= REQUEST_TXNS => txns,
        // The sender notices the missing answers.
        Ok(_) | Err(_) => Vec::new(),
    };
    let from = from.to_string();
    let answers = txns.iter().map(|txn| answer_one(&from, txn, group.as_ref(), view));
    let answers = Answers(futures::future::join_all(answers).await);
    rmp_serde::to_vec_named(&answers).unwrap_or_default()
}

async fn answer_one(from: &str, txn: &[u8], group: Option<&Group>, view: &View) -> Answer {
    let txn: Txn = match rmp_serde::from_slice(txn) {
        Ok(txn) => txn,
        Err(error) => return unknown(&error),
    };
    let Some(group) = group else { return Answer::NotLeader };
    if let Some(key) = view.read(|store| foreign_report(store, &txn, from)) {
        tracing::warn!(peer = %from, %key, "refused a status report about a pod of another node");
        return Answer::Committed(Err(Refused::NotFound(key)));
    }
    order(group, txn).await
}

/// A report is accepted only from the pod's own node. Returns the key of a pod that another node reports.
fn foreign_report(store: &Store, txn: &Txn, from: &str) -> Option<Key> {
    txn.writes.iter().find_map(|write| {
        let Write::Status { key, uid, .. } = write else { return None };
        if key.resource != Resource::fixed("pods") {
            return None;
        }
        // The store ignores a report about an earlier pod of that name, which may well have been the sender's.
        let pod = store.get(key).filter(|pod| pod.uid() == uid)?;
        let node = pod.value().pointer("/spec/nodeName")?.as_str()?;
        let node = store.get(&Key::new(Resource::fixed("nodes"), "", node))?;
        (node.annotation("gaggle.dev/peer")? != from).then(|| key.clone())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_sched::state::Expect;
    use serde_json::json;

    #[test]
    fn only_the_bound_desktop_reports_on_a_pod() {
        let mut store = Store::default();
        let (pod, node) = (
            Key::new(Resource::fixed("pods"), "default", "a"),
            Key::new(Resource::fixed("nodes"), "", "ada"),
        );
        let put =
            |key: &Key, value| Write::Put { key: key.clone(), value, expect: Expect::Any, intent: None };
        let writes = vec![
            put(&pod, json!({"metadata": {"uid": "u"}, "spec": {"nodeName": "ada"}})),
            put(&node, json!({"metadata": {"annotations": {"gaggle.dev/peer": "peer-of-ada"}}})),
        ];
        store.apply(&Txn::from(writes)).unwrap();
        let report = Write::Status { key: pod.clone(), uid: "u".into(), status: json!({}), seen: None };
        let report = Txn::from(report);
        assert_eq!(foreign_report(&store, &report, "peer-of-ada"), None);
        assert_eq!(foreign_report(&store, &report, "peer-of-bob"), Some(pod.clone()));
        let late =
            Txn::from(Write::Status { key: pod, uid: "earlier".into(), status: json!({"a": 1}), seen: None });
        assert_eq!(foreign_report(&store, &late, "peer-of-bob"), None);
        let revision = store.revision();
        store.apply(&late).unwrap();
        assert_eq!(store.revision(), revision, "it changes nothing");
    }
}
