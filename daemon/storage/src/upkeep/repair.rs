//! Keeping enough copies of each piece. Every node decides from its own replica what it has to do.

use crate::storage::blocking;
use crate::{Peer, Storage};
use futures::{StreamExt, stream};
use gaggle_sched::storage::{Error, Hash, NodeId, Records, Request, Survey, rank};
use std::time::{Duration, Instant};

/// With this many nodes switched on, each piece gets a third copy.
const THIRD_COPY_FROM: usize = 5;
const MAX_COPIES: usize = 3;
const PARALLEL: usize = 2;
const PROGRESS_EVERY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Send a copy to another node.
    Copy,
    /// Record the copy that this node has.
    Offer,
    /// Record that this node's copy is gone.
    Withdraw,
    /// Give up a surplus copy.
    Drop,
}

pub struct Policy<'a> {
    pub me: NodeId,
    pub peers: &'a [Peer],
    pub replace_after: Duration,
}

impl Policy<'_> {
    pub fn reachable(&self, holders: &[NodeId]) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|peer| peer.is_reachable() && holders.contains(&peer.id)).map(|peer| peer.id)
    }

    pub fn repair(&self, hash: Hash, holders: &[NodeId], is_here: bool) -> Option<Repair> {
        match (holders.contains(&self.me), is_here) {
            (false, false) => return None,
            (true, false) => return Some(Repair::Withdraw),
            (false, true) => return (self.reachable(holders).count() < 2).then_some(Repair::Offer),
            (true, true) => {}
        }
        let usable = || self.peers.iter().filter(|peer| peer.is_reachable() && peer.takes_copies);
        let wanted = if usable().count() >= THIRD_COPY_FROM { MAX_COPIES } else { 2 };
        let counts = |peer: &&Peer| {
            holders.contains(&peer.id) && peer.away.is_none_or(|away| away < self.replace_after)
        };
        let position =
            || self.reachable(holders).filter(|node| rank(hash, *node) < rank(hash, self.me)).count();
        match self.peers.iter().filter(counts).count() {
            copies if copies < wanted => {
                (usable().any(|peer| !holders.contains(&peer.id)) && position() == 0).then_some(Repair::Copy)
            }
            copies => (copies > MAX_COPIES && position() >= MAX_COPIES).then_some(Repair::Drop),
        }
    }
}

/// Returns how many repairs succeeded.
pub async fn run(storage: &Storage, repairs: Vec<(Hash, Repair)>) -> usize {
    let outcomes = stream::iter(repairs).map(|(hash, repair)| storage.repair(hash, repair));
    let outcomes: Vec<_> = outcomes.buffer_unordered(PARALLEL).collect().await;
    if let Some(Err(error)) = outcomes.iter().find(|outcome| outcome.is_err()) {
        tracing::warn!(%error, "cannot restore all missing copies of volume data; will retry");
    }
    outcomes.iter().flatten().count()
}

impl Storage {
    async fn repair(&self, hash: Hash, repair: Repair) -> Result<(), Error> {
        let no_quorum = || Error::Io("the cluster has no quorum".into());
        self.config.cluster.leader().ok_or_else(no_quorum)?;
        let me = vec![self.config.id];
        let is_here = self.disk.run(move |disk| Ok(disk.renew(hash))).await?;
        let (add, remove, keep) = match repair {
            _ if !is_here => (Vec::new(), me, 0),
            Repair::Offer | Repair::Withdraw => (me, Vec::new(), 0),
            Repair::Drop => (Vec::new(), me, MAX_COPIES),
            Repair::Copy => {
                let mut holders = self.read(|records| records.holders(hash)).unwrap_or_default();
                let node = self.copy_to_another(hash, &self.local_piece(hash).await?, &holders).await?;
                let peers = self.config.cluster.peers();
                holders.retain(|holder| !peers.iter().any(|peer| peer.id == *holder));
                (vec![node], holders, 2)
            }
        };
        self.try_commit(Request::Holders { hash, add, remove, keep }).await.ok_or_else(no_quorum)?
    }

    /// Before this node leaves for good: copies the pieces that no other reachable node holds.
    pub async fn hand_over(&self, progress: &(dyn Fn(String) + Sync)) -> Result<(), Error> {
        let (snapshot, me, mut others) = (self.snapshot(), self.config.id, self.config.cluster.peers());
        if others.iter().all(|peer| peer.id == me) {
            return Ok(());
        }
        others.retain(|peer| peer.id != me && peer.is_reachable() && peer.takes_copies);
        let last = blocking(move || {
            let is_last = |holders: Vec<NodeId>| {
                holders.contains(&me) && !others.iter().any(|peer| holders.contains(&peer.id))
            };
            let mut pieces = Survey::of(Records(&snapshot))?.pieces();
            pieces.retain(|hash| Records(&snapshot).holders(*hash).is_some_and(is_last));
            Ok::<_, Error>(pieces)
        });
        let (last, mut next_report) = (last.await?, Instant::now());
        for (done, hash) in last.iter().enumerate() {
            if Instant::now() >= next_report {
                progress(format!("copying volume data to other nodes: {done} of {} pieces", last.len()));
                next_report = Instant::now() + PROGRESS_EVERY;
            }
            self.repair(*hash, Repair::Copy).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The repairs that all reachable nodes decide on. `away` gives each node's absence in minutes.
    fn decided(away: &[u64], holders: &[u64], on_disk: &[u64]) -> Vec<Repair> {
        let peer = |(id, minutes): (u64, &u64)| Peer {
            id: NodeId(id),
            name: id.to_string(),
            away: (*minutes > 0).then(|| Duration::from_mins(*minutes)),
            takes_copies: *minutes == 0,
            on_battery: false,
        };
        let peers: Vec<Peer> = (0..).zip(away).map(peer).collect();
        let holders: Vec<NodeId> = holders.iter().copied().map(NodeId).collect();
        let decide = |me: &Peer| {
            let policy = Policy { me: me.id, peers: &peers, replace_after: Duration::from_mins(10) };
            policy.repair(Hash([1; 32]), &holders, on_disk.contains(&me.id.0))
        };
        peers.iter().filter(|peer| peer.is_reachable()).filter_map(decide).collect()
    }

    #[test]
    fn exactly_one_node_repairs_a_piece() {
        assert_eq!(decided(&[0, 9, 0], &[0, 1], &[0, 1]), [], "a short absence");
        assert_eq!(decided(&[0, 11, 0], &[0, 1], &[0, 1]), [Repair::Copy]);
        assert_eq!(decided(&[0, 0], &[0, 7], &[0]), [Repair::Copy], "a holder has left the cluster");
        assert_eq!(decided(&[0, 11], &[0, 1], &[0, 1]), [], "no node could take a copy");
        assert_eq!(decided(&[0; 5], &[0, 1], &[0, 1]), [Repair::Copy], "the third copy");
        assert_eq!(decided(&[0; 5], &[0, 1, 2, 3], &[0, 1, 2, 3]), [Repair::Drop]);
        assert_eq!(decided(&[0, 0, 0, 1], &[0, 1, 2, 3], &[0, 1, 2, 3]), []);
        assert_eq!(decided(&[0, 0], &[0, 1], &[0]), [Repair::Withdraw]);
        assert_eq!(decided(&[0, 0], &[7], &[1]), [Repair::Offer], "a disk returns under a new key");
    }
}
