//! The choice of the voter that this node replicates from.

use super::{STALE, Shell};
use crate::consensus::follow::{self, Heard};
use gaggle_common::tasks::supervised;
use gaggle_gossip::PeerId;
use gaggle_gossip::identity::peer_text;
use gaggle_gossip::membership::{Member, Role as GossipRole};
use gaggle_sched::raft;
use gaggle_sched::state::{Lineage, Store, View};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// A stream that broke is not opened again sooner.
const FOLLOW_AGAIN: Duration = Duration::from_millis(100);

/// A voter that has known no leader with quorum for this long is left for one that does: it may have been removed without notice,
/// together with the voters that it still hears.
const LEADERLESS: Duration = Duration::from_secs(3);

/// The leader has each change first, but encodes it once per stream. Above this many members the voters share that work.
const SPREAD_ABOVE: usize = 64;

/// An open replication stream.
pub(super) struct Following {
    pub from: PeerId,
    pub task: JoinHandle<String>,
    /// Since when it has known no leader with a quorum.
    leaderless: Option<Instant>,
}

impl Following {
    fn heard(&mut self, status: &raft::Status, now: Instant) {
        let led = status.leader.is_some() && status.quorum;
        self.leaderless = if led { None } else { self.leaderless.or(Some(now)) };
    }

    fn is_left_for(&self, best: Option<(bool, PeerId)>, now: Instant) -> bool {
        let leaderless = self.leaderless.is_some_and(|since| now.duration_since(since) >= LEADERLESS);
        leaderless && best.is_some_and(|(quorum, peer)| quorum && peer != self.from)
    }
}

impl Shell {
    /// The group's status: from the local Raft instance if it hears a leader, otherwise from the followed voter.
    pub(super) fn known(&self) -> Option<raft::Status> {
        let me = peer_text(self.me);
        let own = self.own_status().filter(|own| own.failed.is_none() && own.voters.contains(&me));
        if let Some(own) = own.as_ref().filter(|own| own.leader.is_some()) {
            return Some(own.clone());
        }
        // While the leader that it names asks for leases, the stream is only slow.
        let leader = self.quorate_leader().map(peer_text);
        let is_valid = |(heard, at): &&(Heard, Instant)| {
            let is_confirmed = leader.is_some() && heard.status.leader == leader;
            at.elapsed() < if is_confirmed { raft::follow::SLOW_SILENCE } else { STALE }
        };
        let heard = self.heard.as_ref().filter(is_valid);
        heard.map(|(heard, _)| heard.status.clone()).or(own)
    }

    pub(super) async fn hear(&mut self, news: Heard) {
        let followed = self.following.as_mut().filter(|following| following.from == news.from);
        let followed = followed.map(|following| following.heard(&news.status, Instant::now())).is_some();
        let of = self.of.borrow().clone();
        let Some(of) = of.filter(|of| followed && of.group == news.status.group.as_str()) else { return };
        if news.status.epoch > of.epoch {
            let to = Lineage { epoch: news.status.epoch, ..of };
            self.merge_into(to, "the cluster recovered into a new epoch".into()).await;
            self.told_by = Some(news.from);
            return;
        }
        self.unfollowed = None;
        self.heard = Some((news, Instant::now()));
    }

    pub(super) fn stop_following(&mut self) {
        if let Some(following) = self.following.take() {
            following.task.abort();
        }
    }

    /// A voter's state machine writes its replica; every other node's replica follows a voter.
    pub(super) async fn keep_following(&mut self, members: &[Member]) {
        if let Some(ended) = self.following.take_if(|following| following.task.is_finished()) {
            if let Ok(why) = ended.task.await {
                let news = self.unfollowed.replace(why.clone()).is_none_or(|before| before != why);
                match news {
                    true => tracing::info!(peer = %ended.from, why, "following ended"),
                    false => tracing::debug!(peer = %ended.from, why, "the replication stream ended again"),
                }
            }
            self.follow_after = Instant::now() + FOLLOW_AGAIN;
        }
        let me = peer_text(self.me);
        let own = self.own_status();
        if own.is_some_and(|own| own.failed.is_none() && own.voters.contains(&me) && own.leader.is_some()) {
            self.stop_following();
            return;
        }
        let now = Instant::now();
        let of = self.of.borrow().clone();
        let best = of.and_then(|of| self.best_source(&of, members));
        if let Some(left) = self.following.take_if(|following| following.is_left_for(best, now)) {
            tracing::info!(peer = %left.from, "the source voter knows no leader, but others do; replicating from another voter");
            left.task.abort();
        }
        if self.following.is_some() || now < self.follow_after {
            return;
        }
        let best = best.map(|(_, peer)| peer).or(self.told_by);
        let Some(from) = best.filter(|from| *from != self.me) else { return };
        // While the local Raft instance owns the replica, only listen: this node may have been removed without notice.
        let (view, expected) = match self.view.read(Store::is_owned) {
            true => (View::default(), None),
            false => (self.view.clone(), self.of.borrow().clone()),
        };
        let leader = self.promises.heard();
        let is_alive =
            move || leader.borrow().as_ref().is_some_and(|leader| leader.peer == from && leader.is_recent());
        let task = follow::follow_peer(
            self.transport.clone(),
            from,
            view,
            expected,
            self.heard_tx.clone(),
            is_alive,
        );
        self.following =
            Some(Following { from, task: tokio::spawn(supervised("replication", task)), leaderless: None });
    }

    /// The voter to follow, and whether it sees quorum.
    fn best_source(&self, of: &Lineage, members: &[Member]) -> Option<(bool, PeerId)> {
        let voters = members.iter().filter_map(|member| {
            let group = member.group.as_ref()?;
            let serves = matches!(group.role, GossipRole::Leader | GossipRole::Voter);
            let ours = group.group == of.group && group.epoch == of.epoch;
            (member.peer != self.me && member.connected && serves && ours).then_some(Source {
                quorum: group.quorum,
                leads: group.role == GossipRole::Leader,
                revision: group.revision,
                peer: member.peer,
            })
        });
        choose(self.me, members.len(), voters).map(|source| (source.quorum, source.peer))
    }
}

/// A voter to follow. The better one sorts last: with quorum, then the leader, then the furthest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    quorum: bool,
    leads: bool,
    revision: u64,
    peer: PeerId,
}

/// The best voter or, in a large cluster, this node's pick among those with quorum by rendezvous hashing.
fn choose(me: PeerId, members: usize, voters: impl Iterator<Item = Source>) -> Option<Source> {
    let spread = |voter: &Source| {
        let hash = || *blake3::hash(&[me.to_bytes(), voter.peer.to_bytes()].concat()).as_bytes();
        (voter.quorum && members > SPREAD_ABOVE).then(hash)
    };
    voters.max_by_key(|voter| (spread(voter), *voter))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_sched::raft::{GroupId, Role};
    use gaggle_sched::state::Revision;

    fn status(leader: Option<&str>, quorum: bool) -> raft::Status {
        raft::Status {
            group: GroupId::from_random([7; 8]),
            epoch: 1,
            term: 1,
            revision: Revision::default(),
            leader: leader.map(str::to_owned),
            voters: Default::default(),
            named_at: 0,
            role: Role::Voter,
            quorum,
            applied: 0,
            failed: None,
            caught_up: true,
        }
    }

    #[test]
    fn a_small_cluster_follows_its_leader_and_a_large_one_all_voters_with_quorum() {
        let voter = |quorum, leads| Source { quorum, leads, revision: 7, peer: PeerId::random() };
        let voters = [voter(true, true), voter(true, false), voter(true, false), voter(false, false)];
        let served = |members: usize| {
            let pick = |_| choose(PeerId::random(), members, voters.into_iter()).unwrap().peer;
            let picks: Vec<PeerId> = (0..members).map(pick).collect();
            voters.map(|voter| picks.iter().filter(|pick| **pick == voter.peer).count())
        };
        assert_eq!(served(30), [30, 0, 0, 0]);
        let [with_quorum @ .., without] = served(900);
        assert!(
            without == 0 && with_quorum.iter().all(|count| (200..400).contains(count)),
            "{with_quorum:?}"
        );
    }

    #[tokio::test]
    async fn a_voter_that_knows_no_leader_is_left_for_one_that_does_and_not_at_once() {
        let (from, other) = (PeerId::random(), PeerId::random());
        let task = tokio::spawn(async { String::new() });
        let mut following = Following { from, task, leaderless: None };
        let began = Instant::now();
        let after = |millis| began + Duration::from_millis(millis);
        following.heard(&status(None, false), began);
        following.heard(&status(None, false), after(2000));
        assert!(!following.is_left_for(Some((true, other)), after(2900)), "an election takes its time");
        assert!(following.is_left_for(Some((true, other)), after(3000)));
        for best in [None, Some((false, other)), Some((true, from))] {
            assert!(!following.is_left_for(best, after(3000)), "nobody knows more: {best:?}");
        }
        following.heard(&status(Some("a"), true), after(3100));
        // A leader that was voted out goes on taking itself for one.
        following.heard(&status(Some("a"), false), after(3200));
        assert!(!following.is_left_for(Some((true, other)), after(6100)));
        assert!(following.is_left_for(Some((true, other)), after(6200)));
    }
}
