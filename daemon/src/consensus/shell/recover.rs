//! Continuing without a majority, on request (`gaggle recover`) or by configuration (`--autonomy`).
//!
//! Nothing proves that the other nodes are dead, so this starts a new group from the local state, not a new epoch. If the others
//! are alive they may continue too; when the groups meet, they merge like separately bootstrapped ones.

use super::Shell;
use crate::consensus::events::Begun;
use crate::consensus::handle::RecoverOrder;
use crate::consensus::lease::{Answer, MAX_EPOCH, Request, ask};
use gaggle_gossip::PeerId;
use gaggle_gossip::membership::Member;
use gaggle_sched::controller::node;
use gaggle_sched::quorum::founding::Position;
use gaggle_sched::quorum::roster::{Count, Roster};
use gaggle_sched::raft::GroupId;
use gaggle_sched::state::{Expect, Lineage, Write};
use rand::Rng;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the node with the newest replica may take to start the group.
const BEGINS_WITHIN: Duration = Duration::from_secs(15);
/// The number and interval of requests to join. Nodes that miss them join some seconds later, by the rules for merging groups.
const CALLS: u32 = 5;
const CALL_WITHIN: Duration = Duration::from_secs(10);
const CALL_AGAIN: Duration = Duration::from_millis(300);
/// How far the new group's epoch lies above the old one. The lower bound leaves room for new epochs of the
/// old group; the width makes it unlikely that two sides that both recover draw the same.
const EPOCH_STEP: std::ops::Range<u64> = 64..2048;

/// Why a new group is started.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Command,
    Autonomy,
    /// See `sched::quorum::resume`.
    Resume,
}

impl Shell {
    /// The command was given on this node; the node with the newest replica carries it out.
    pub(super) async fn recover_for_people(&mut self, order: RecoverOrder) {
        let members = self.membership.members().borrow().clone();
        let best = match self.few_are_here(&members) {
            Ok((_, best)) => best,
            Err(why) => {
                let _ = order.answer.send(Err(why));
                return;
            }
        };
        if best == self.me {
            let _ = order.answer.send(self.recover(&members, Cause::Command).await);
            return;
        }
        let group = self.of.borrow().as_ref().map(|of| of.group.clone()).unwrap_or_default();
        let rpc = self.rpc.clone();
        tokio::spawn(async move {
            let done = match ask(&rpc, best, &Request::Recover { group }, BEGINS_WITHIN).await {
                Ok(Answer::Done(done)) => done,
                Ok(other) => Err(format!("{best}, which holds the newest state, refused: {other:?}")),
                Err(error) => Err(format!("{best}, which holds the newest state, does not answer: {error}")),
            };
            // The requester may have given up.
            let _ = order.answer.send(done);
        });
    }

    /// The command was given on another node, and this one has the newest replica.
    pub(super) async fn recover_for_peer(&mut self, group: &str) -> Answer {
        let of = self.of.borrow().clone();
        if of.is_none_or(|of| of.group != group) {
            return Answer::Done(Err("this node has joined another Raft group in the meantime".into()));
        }
        let members = self.membership.members().borrow().clone();
        Answer::Done(self.recover(&members, Cause::Command).await)
    }

    /// Continues without a majority once the `--autonomy` delay has passed.
    pub(super) async fn go_on_alone(&mut self, members: &[Member]) {
        match self.recover(members, Cause::Autonomy).await {
            Ok(done) => {
                tracing::warn!(done, "recovering without a majority because of --autonomy")
            }
            Err(why) => tracing::debug!(why, "not recovering without a majority"),
        }
    }

    /// Starts a new group with the nodes present.
    pub(super) async fn recover(&mut self, members: &[Member], cause: Cause) -> Result<String, String> {
        self.few_are_here(members)?;
        let old = self.of.borrow().clone().ok_or("this node knows no Raft group")?;
        self.settle_on_best().await?;
        let known = self.best_known().ok_or("this node has no member list")?;
        let mut here = self.here(members);
        let others: BTreeSet<PeerId> =
            here.iter().filter_map(|peer| peer.parse().ok()).filter(|peer| *peer != self.me).collect();
        let me = self.me.to_string();
        let recent = self.view.read(node::recently_seen);
        here.retain(|peer| *peer == me || known.roster.names(peer) || recent.contains_key(peer));
        let after_shutdown = cause == Cause::Resume || !known.roster.names(&me);
        let missing = known.roster.members.difference(&here).cloned().collect();
        let count = Count { there: here.len(), of: known.roster.members.union(&here).count() };
        let roster = Roster { members: here, before: None, evicted: known.roster.evicted };
        let write =
            Write::Put { key: Roster::key(), value: roster.object(), expect: Expect::Any, intent: None };
        let (id, epoch) = {
            let mut random = rand::rng();
            // Above the kept state, so that no revision of the absent nodes is mistaken for one of this group.
            let epoch = known.position.revision.epoch() + random.random_range(EPOCH_STEP);
            (GroupId::from_random(random.random()), epoch.min(MAX_EPOCH - EPOCH_STEP.end))
        };
        tracing::warn!(group = %id, epoch, there = count.there, of = count.of, "starting a new group without the missing members");
        let to = Lineage { group: id.to_string(), epoch };
        // This is the replica's only writer: the node follows no voter and runs no Raft instance.
        let prepared = self.view.write(|store| {
            // First, so that these writes take no revision that the old group may have given to others.
            store.found(to.clone());
            if after_shutdown {
                store.apply(&node::start_awaiting(store, &missing, &crate::app::now()))?;
            }
            if cause != Cause::Resume {
                store.apply(&node::stop_awaiting(store))?;
            }
            store.apply(&write.into())
        });
        prepared.map_err(|refused| refused.to_string())?;
        if !self.begin_group(id, epoch).await {
            return Err("failed to start a new Raft group: see the daemon's log".into());
        }
        let said = match cause {
            Cause::Command => "gaggle recover",
            Cause::Autonomy => "--autonomy",
            Cause::Resume => "the nodes that stopped last are not back",
        };
        let why = format!("{} of {} nodes continue without the others ({said})", count.there, count.of);
        self.begun = Some(Begun { of: to.clone(), reason: "GroupFoundedApart", why, missing });
        for peer in others {
            let (rpc, request) = (self.rpc.clone(), Request::Join { from: old.clone(), to: to.clone() });
            tokio::spawn(async move {
                for _ in 0..CALLS {
                    match ask(&rpc, peer, &request, CALL_WITHIN).await {
                        Ok(Answer::Done(Ok(_))) => return,
                        answer => {
                            tracing::info!(%peer, ?answer, "a node has not joined the new Raft group yet")
                        }
                    }
                    tokio::time::sleep(CALL_AGAIN).await;
                }
            });
        }
        Ok(format!("{} of {} nodes continue in Raft group {}", count.there, count.of, to.group))
    }

    /// The count of present nodes, and the one with the newest replica.
    fn few_are_here(&self, members: &[Member]) -> Result<(Count, PeerId), String> {
        if let Some(leader) = self.quorate_leader() {
            return Err(format!(
                "the cluster has quorum, with {leader} as its leader: there is nothing to recover"
            ));
        }
        let known = self.best_known().ok_or("cannot recover: this node knows no Raft group")?;
        let survivors = self.survivors(members);
        let me = self.me.to_string();
        let there = |peer: &str| peer == me || survivors.iter().any(|survivor| survivor.peer == peer);
        let count = known.roster.count(there);
        if known.roster.has_majority(there) {
            return Err(format!(
                "{} of {} nodes are reachable, more than half: the cluster will recover by itself in a \
                 few seconds",
                count.there, count.of
            ));
        }
        let others = survivors.iter().map(|survivor| (survivor.position, Reverse(survivor.peer.clone())));
        let best: Option<(Position, Reverse<String>)> = others.chain([(known.position, Reverse(me))]).max();
        let best = best.and_then(|(_, Reverse(peer))| peer.parse().ok()).unwrap_or(self.me);
        Ok((count, best))
    }

    /// A peer has started a new group with the nodes present, including this one.
    pub(super) async fn join(&mut self, from: PeerId, old: &Lineage, to: Lineage) -> Answer {
        let of = self.of.borrow().clone();
        if of.as_ref() == Some(&to) {
            return Answer::Done(Ok(String::new()));
        }
        if of.is_none_or(|of| of.group != old.group) {
            return Answer::Done(Err("this node belongs to another Raft group".into()));
        }
        if self.quorate_leader().is_some() {
            return Answer::Done(Err("this node's cluster has quorum".into()));
        }
        self.merge_into(to, "the cluster continues with the nodes present".into()).await;
        self.told_by = Some(from);
        Answer::Done(Ok(String::new()))
    }
}
