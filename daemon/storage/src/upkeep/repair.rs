//! Keeping enough copies of each piece. Every node decides from its own replica what it has to do.

use crate::blobs::{Payload, Room, WRITTEN_COPIES};
use crate::disk::Reserve;
use crate::{Peer, Storage};
use futures::{StreamExt, stream};
use gaggle_sched::storage::{Demand, Error, Hash, NodeId, Request, rank};
use std::time::{Duration, Instant};

/// With this many nodes switched on, each piece gets a third copy.
const THIRD_COPY_FROM: usize = 5;
/// Further copies are dropped, unless a claim asks for them.
const MAX_COPIES: usize = 3;
const PARALLEL: usize = 2;
/// Extra copies between two checks for writers.
const EXTRA_PER_CHECK: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    /// Send a copy to another node.
    Copy,
    /// The same for a copy beyond the second, which waits while new data is written.
    Extra,
    /// Record the copy that this node has.
    Offer,
    /// Record that this node's copy is gone.
    Withdraw,
    /// Give up a surplus copy, if so many others remain.
    Drop(usize),
}

/// Since when extra copies have been waiting for writers.
#[derive(Default)]
pub(super) struct Deferral(Option<Instant>);

impl Deferral {
    /// They stop waiting once there have been writers without a pause for `limit`.
    fn goes_on(&mut self, has_writers: bool, now: Instant, limit: Duration) -> bool {
        self.0 = has_writers.then(|| self.0.unwrap_or(now));
        self.0.is_some_and(|since| now - since < limit)
    }
}

pub(super) struct Policy<'a> {
    pub me: NodeId,
    pub peers: &'a [Peer],
    /// A node that was a host before may hold copies. They can be read, but do not count.
    pub guests: &'a [NodeId],
    pub(crate) replace_after: Duration,
}

impl Policy<'_> {
    pub(super) fn reachable(&self, holders: &[NodeId]) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|peer| peer.is_reachable() && holders.contains(&peer.id)).map(|peer| peer.id)
    }

    pub(super) fn repair(&self, demand: Demand, holders: &[NodeId], is_here: bool) -> Option<Repair> {
        match (holders.contains(&self.me), is_here) {
            (false, false) => return None,
            (true, false) => return Some(Repair::Withdraw),
            (false, true) => {
                let enough = if self.guests.contains(&self.me) { 1 } else { WRITTEN_COPIES };
                return (self.reachable(holders).count() < enough).then_some(Repair::Offer);
            }
            (true, true) => {}
        }
        let usable = || self.peers.iter().filter(|peer| peer.is_reachable() && peer.takes_copies);
        // One node repairs all pieces of a file, and so sends them to the same nodes.
        let seed = demand.first;
        let asked = demand.copies;
        let wanted = match asked {
            0 => 0,
            _ if usable().count() >= THIRD_COPY_FROM => asked.max(MAX_COPIES),
            _ => asked,
        };
        let most = wanted.max(MAX_COPIES);
        let counts = |peer: &&Peer| {
            holders.contains(&peer.id)
                && !self.guests.contains(&peer.id)
                && peer.away.is_none_or(|away| away < self.replace_after)
        };
        let position =
            || self.reachable(holders).filter(|node| rank(seed, *node) < rank(seed, self.me)).count();
        match self.peers.iter().filter(counts).count() {
            copies if copies < wanted => {
                let repair = if copies < WRITTEN_COPIES { Repair::Copy } else { Repair::Extra };
                (usable().any(|peer| !holders.contains(&peer.id)) && position() == 0).then_some(repair)
            }
            copies => (copies > most && position() >= most).then_some(Repair::Drop(most)),
        }
    }
}

/// Returns how many repairs succeeded.
pub(super) async fn run(
    storage: &Storage,
    repairs: Vec<(Hash, Demand, Repair)>,
    deferral: &mut Deferral,
) -> usize {
    let (extra, urgent): (Vec<_>, Vec<_>) =
        repairs.into_iter().partition(|(.., repair)| *repair == Repair::Extra);
    let mut repaired = run_now(storage, urgent).await;
    if extra.is_empty() {
        *deferral = Deferral::default();
    }
    for repairs in extra.chunks(EXTRA_PER_CHECK) {
        if deferral.goes_on(storage.has_writers().await, Instant::now(), storage.config.grace / 2) {
            break;
        }
        repaired += run_now(storage, repairs.to_vec()).await;
    }
    repaired
}

async fn run_now(storage: &Storage, repairs: Vec<(Hash, Demand, Repair)>) -> usize {
    // A node that stops needs its link for the handover, and then to give up its vote.
    let repairs = repairs.into_iter().take_while(|_| !storage.statuses.is_leaving());
    let outcomes = stream::iter(repairs).map(|(hash, demand, repair)| storage.repair(hash, demand, repair));
    let outcomes: Vec<_> = outcomes.buffer_unordered(PARALLEL).collect().await;
    if let Some(Err(error)) = outcomes.iter().find(|outcome| outcome.is_err()) {
        tracing::warn!(%error, "cannot restore all missing copies of volume data; will retry");
    }
    outcomes.iter().flatten().count()
}

fn no_quorum() -> Error {
    Error::Io("the cluster has no quorum".into())
}

impl Storage {
    async fn repair(&self, hash: Hash, demand: Demand, repair: Repair) -> Result<(), Error> {
        let me = vec![self.config.id];
        match repair {
            Repair::Copy | Repair::Extra => {
                let peers = self.config.cluster.peers();
                let targets = peers.iter().filter(|peer| peer.is_reachable()).map(|peer| peer.id);
                self.add_copy(hash, demand, &targets.collect::<Vec<_>>()).await
            }
            Repair::Drop(keep) => self.change_holders(hash, Vec::new(), me, keep).await,
            Repair::Offer | Repair::Withdraw => {
                match self.disk.run(move |disk| Ok(disk.renew(hash))).await? {
                    true => self.change_holders(hash, me, Vec::new(), 0).await,
                    false => self.change_holders(hash, Vec::new(), me, 0).await,
                }
            }
        }
    }

    /// Copies a piece from this node to the best of `targets` that takes it. Withdraws a copy that is gone.
    pub(crate) async fn add_copy(&self, hash: Hash, demand: Demand, targets: &[NodeId]) -> Result<(), Error> {
        self.config.cluster.leader().ok_or_else(no_quorum)?;
        let mut failure = Error::Io("no other node is available for a copy".into());
        if targets.is_empty() {
            return Err(failure);
        }
        if !self.disk.run(move |disk| Ok(disk.renew(hash))).await? {
            return self.change_holders(hash, Vec::new(), vec![self.config.id], 0).await;
        }
        let path = self.local_piece(hash).await?;
        let holders = |hash| self.read(|records| records.holders(hash)).unwrap_or_default();
        let order = self.order_for_file(demand.first, || holders(demand.first)).await;
        let mut holders = holders(hash);
        for peer in self.candidates(&order) {
            if peer.id == self.config.id || holders.contains(&peer.id) || !targets.contains(&peer.id) {
                continue;
            }
            match self.send(&Payload::Piece(hash, &path), &peer, None, Room::Check(Reserve::Owner)).await {
                Ok(()) => {
                    let members = self.config.cluster.peers();
                    holders.retain(|holder| members.iter().all(|member| member.id != *holder));
                    return self.change_holders(hash, vec![peer.id], holders, WRITTEN_COPIES).await;
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn change_holders(
        &self,
        hash: Hash,
        add: Vec<NodeId>,
        remove: Vec<NodeId>,
        keep: usize,
    ) -> Result<(), Error> {
        self.try_commit(Request::Holders { hash, add, remove, keep }).await.ok_or_else(no_quorum)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy, PartialEq)]
    enum Cluster {
        AllHosts,
        FirstIsGuest,
    }

    /// The repairs that all reachable nodes decide on. `away` gives each node's absence in minutes.
    fn decided(away: &[u64], holders: &[u64], on_disk: &[u64]) -> Vec<Repair> {
        decided_for(2, Cluster::AllHosts, away, holders, on_disk)
    }

    fn decided_for(
        copies: usize,
        cluster: Cluster,
        away: &[u64],
        holders: &[u64],
        on_disk: &[u64],
    ) -> Vec<Repair> {
        let guests = Vec::from_iter((cluster == Cluster::FirstIsGuest).then_some(NodeId(0)));
        let peer = |(id, minutes): (u64, &u64)| Peer {
            id: NodeId(id),
            name: id.to_string(),
            away: (*minutes > 0).then(|| Duration::from_mins(*minutes)),
            takes_copies: *minutes == 0 && !guests.contains(&NodeId(id)),
            on_battery: false,
        };
        let peers: Vec<Peer> = (0..).zip(away).map(peer).collect();
        let holders: Vec<NodeId> = holders.iter().copied().map(NodeId).collect();
        let decide = |me: &Peer| {
            let policy =
                Policy { me: me.id, peers: &peers, guests: &guests, replace_after: Duration::from_mins(10) };
            let demand = Demand { first: Hash([2; 32]), copies, mtime_ns: 0 };
            policy.repair(demand, &holders, on_disk.contains(&me.id.0))
        };
        peers.iter().filter(|peer| peer.is_reachable()).filter_map(decide).collect()
    }

    #[test]
    fn exactly_one_node_repairs_a_piece() {
        assert_eq!(decided(&[0, 9, 0], &[0, 1], &[0, 1]), [], "a short absence");
        assert_eq!(decided(&[0, 11, 0], &[0, 1], &[0, 1]), [Repair::Copy]);
        assert_eq!(decided(&[0, 0], &[0, 7], &[0]), [Repair::Copy], "a holder has left the cluster");
        assert_eq!(decided(&[0, 11], &[0, 1], &[0, 1]), [], "no node could take a copy");
        assert_eq!(decided(&[0; 5], &[0, 1], &[0, 1]), [Repair::Extra], "the third copy");
        assert_eq!(decided(&[0; 5], &[0, 1, 2, 3], &[0, 1, 2, 3]), [Repair::Drop(3)]);
        assert_eq!(decided(&[0, 0, 0, 1], &[0, 1, 2, 3], &[0, 1, 2, 3]), []);
        assert_eq!(decided(&[0, 0], &[0, 1], &[0]), [Repair::Withdraw]);
        assert_eq!(decided(&[0, 0], &[7], &[1]), [Repair::Offer], "a disk returns under a new key");
    }

    #[test]
    fn a_guests_copy_does_not_count() {
        let decided = |holders, on_disk| decided_for(2, Cluster::FirstIsGuest, &[0; 3], holders, on_disk);
        assert_eq!(decided(&[0, 1], &[0, 1]), [Repair::Copy]);
        assert_eq!(decided(&[1, 2], &[0, 1, 2]), []);
        assert_eq!(decided(&[1], &[0, 1]), [Repair::Copy], "a guest offers no second copy");
        assert_eq!(decided(&[7], &[0]), [Repair::Offer], "but it offers the last");
    }

    #[test]
    fn third_copies_wait_while_data_arrives_but_not_for_ever() {
        assert_eq!(decided(&[0; 5], &[0], &[0]), [Repair::Copy], "the second does not wait");
        let start = Instant::now();
        let mut deferral = Deferral::default();
        let checks =
            [(false, 0), (true, 1), (false, 2), (true, 3), (true, 12), (true, 14), (false, 15), (true, 16)];
        let busy = checks.map(|(has_writers, minutes)| {
            deferral.goes_on(has_writers, start + Duration::from_mins(minutes), Duration::from_mins(10))
        });
        assert_eq!(busy, [false, true, false, true, true, false, false, true]);
    }

    #[test]
    fn a_claim_gets_the_copies_that_it_asks_for() {
        let on = [0; 6];
        assert_eq!(decided_for(4, Cluster::AllHosts, &on, &[0, 1, 2], &[0, 1, 2]), [Repair::Extra]);
        assert_eq!(decided_for(4, Cluster::AllHosts, &on, &[0, 1, 2, 3], &[0, 1, 2, 3]), []);
        assert_eq!(
            decided_for(4, Cluster::AllHosts, &on, &[0, 1, 2, 3, 4], &[0, 1, 2, 3, 4]),
            [Repair::Drop(4)]
        );
        assert_eq!(decided_for(0, Cluster::AllHosts, &on, &[0], &[0]), [], "a deleted volume");
    }
}
