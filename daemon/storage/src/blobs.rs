//! The blob store: getting a piece onto two nodes.

use crate::disk::Reserve;
use crate::moment::Moment;
use crate::packs::hash_of;
use crate::storage::{locked, prune};
use crate::{Peer, Storage};
use futures::future::join_all;
use gaggle_sched::storage::{Error, Hash, Ino, NodeId};
use serde_bytes::ByteBuf;
use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// The copies that a write waits for. Repair adds any further ones.
pub(crate) const WRITTEN_COPIES: usize = 2;
/// How long a read waits for a holder, and a write for a second node while there is quorum.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Pieces that this node sends or fetches at once.
const PARALLEL: usize = 8;

pub(crate) struct Transfers {
    pub slots: Semaphore,
    /// Indexed by the first byte of the hash, so that concurrent readers fetch a piece once.
    fetching: [tokio::sync::Mutex<()>; 256],
    /// The nodes that have recently stored a piece for this node, which a record may not name yet.
    copies: Mutex<HashMap<Hash, (Vec<NodeId>, Moment)>>,
    /// The order of nodes for each file that was recently written or repaired here, by its seed.
    orders: Mutex<HashMap<Hash, (Vec<NodeId>, Instant)>>,
}

impl Default for Transfers {
    fn default() -> Self {
        let fetching = std::array::from_fn(|_| tokio::sync::Mutex::new(()));
        Self { slots: Semaphore::new(PARALLEL), fetching, copies: Mutex::default(), orders: Mutex::default() }
    }
}

impl Transfers {
    /// To be held while a piece is fetched.
    pub(crate) async fn turn(&self, hash: Hash) -> tokio::sync::MutexGuard<'_, ()> {
        self.fetching[usize::from(hash.0[0])].lock().await
    }

    /// The nodes that have stored a piece for this node, however long ago.
    pub(crate) fn stored_on(&self, hash: Hash) -> Vec<NodeId> {
        locked(&self.copies).get(&hash).map(|(nodes, _)| nodes.clone()).unwrap_or_default()
    }

    /// The node may delete its copy from now on.
    pub(crate) fn forget_copy(&self, hash: Hash, holder: NodeId) {
        locked(&self.copies).entry(hash).and_modify(|(nodes, _)| nodes.retain(|node| *node != holder));
    }

    /// The time since a piece was stored, including suspends.
    fn age(&self, hash: Hash) -> Option<Duration> {
        locked(&self.copies).get(&hash).map(|(_, at)| at.elapsed())
    }

    #[cfg(test)]
    pub(crate) fn suspend(&self, length: Duration) {
        locked(&self.copies).values_mut().for_each(|(_, at)| *at = at.after_suspend(length));
    }
}

/// Small pieces with their hashes.
pub(crate) type SmallPieces = Arc<Vec<(Hash, ByteBuf)>>;

pub(crate) fn small_pieces(pieces: Vec<ByteBuf>) -> SmallPieces {
    Arc::new(pieces.into_iter().map(|bytes| (hash_of(&bytes), bytes)).collect())
}

/// What is stored in one step.
pub(crate) enum Payload<'a> {
    /// A file that is never written again.
    Piece(Hash, &'a Path),
    Small(SmallPieces),
}

impl Payload<'_> {
    pub(crate) fn hashes(&self) -> Vec<Hash> {
        match self {
            Self::Piece(hash, _) => vec![*hash],
            Self::Small(pieces) => pieces.iter().map(|(hash, _)| *hash).collect(),
        }
    }
}

/// Whether this node may refuse its own copy for lack of room.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    Check(Reserve),
    /// A pod's write was accepted with the room that it needs, which its scratch file may have taken since.
    Granted(Reserve),
}

impl Room {
    /// What other nodes leave free.
    fn reserve(self) -> Reserve {
        let (Self::Check(reserve) | Self::Granted(reserve)) = self;
        reserve
    }
}

/// The seed that places a file that is being written.
pub(crate) fn seed_of(ino: Ino) -> Hash {
    hash_of(&ino.to_be_bytes())
}

impl Storage {
    /// As [`Storage::order_nodes`], with the same answer for all pieces of the file.
    pub(crate) async fn order_for_file(
        &self,
        seed: Hash,
        preferred: impl FnOnce() -> Vec<NodeId>,
    ) -> Vec<NodeId> {
        let is_known = locked(&self.transfers.orders).contains_key(&seed);
        let new = if is_known { Vec::new() } else { self.order_nodes(seed, &preferred()).await };
        let mut orders = locked(&self.transfers.orders);
        let (order, used) = orders.entry(seed).or_insert((new, Instant::now()));
        *used = Instant::now();
        order.clone()
    }

    /// The nodes that take copies, those in `order` first. Nodes may have come or gone since it was made.
    pub(crate) fn candidates(&self, order: &[NodeId]) -> Vec<Peer> {
        let mut peers = self.config.cluster.peers();
        peers.retain(|peer| peer.takes_copies && peer.id != self.config.id);
        // A host is always its own last resort, even while it stops.
        peers.extend((!self.is_guest()).then(|| Peer {
            id: self.config.id,
            name: self.config.node.clone(),
            away: None,
            takes_copies: true,
            on_battery: false,
        }));
        peers.sort_by_cached_key(|peer| {
            (!peer.is_reachable(), order.iter().position(|id| *id == peer.id).unwrap_or(usize::MAX))
        });
        peers
    }

    /// Stores pieces on the first two nodes that take them, or on one if no other host is switched on. Returns
    /// those nodes. The error is `NoSpace` only if all others are full.
    pub(crate) async fn store(
        &self,
        payload: &Payload<'_>,
        order: &[NodeId],
        room: Room,
    ) -> Result<Vec<NodeId>, Error> {
        let me = self.config.id;
        let mut holders: Vec<NodeId> = Vec::new();
        let mut refusals: Vec<(NodeId, Error)> = Vec::new();
        let mut since = Instant::now();
        while holders.len() < WRITTEN_COPIES {
            self.statuses.note_write();
            let mut next = self.candidates(order);
            next.retain(|peer| !holders.contains(&peer.id));
            if next.is_empty() && !holders.is_empty() {
                break;
            }
            next.retain(|peer| refusals.iter().all(|(id, _)| *id != peer.id));
            next.truncate(WRITTEN_COPIES - holders.len());
            if next.is_empty() {
                let errors = refusals.drain(..).map(|(_, error)| error);
                match errors.min_by_key(|error| matches!(error, Error::NoSpace(_))) {
                    Some(full @ Error::NoSpace(_)) => return Err(full),
                    _ if self.config.cluster.leader().is_none() => since = Instant::now(),
                    Some(error) if since.elapsed() > PATIENCE => return Err(error),
                    _ => {}
                }
                tokio::time::sleep(RETRY_AFTER).await;
                continue;
            }
            // A large piece leaves this node once: its second holder gets it from the first.
            if matches!(payload, Payload::Piece(..)) && next.iter().all(|peer| peer.id != me) {
                next.truncate(1);
            }
            let source = holders.iter().copied().find(|holder| *holder != me);
            for (peer, sent) in next
                .iter()
                .zip(join_all(next.iter().map(|peer| self.send(payload, peer, source, room))).await)
            {
                match sent {
                    Ok(()) => holders.push(peer.id),
                    Err(error) => refusals.push((peer.id, error)),
                }
            }
        }
        let stored = payload.hashes().into_iter().map(|hash| (hash, (holders.clone(), Moment::now())));
        locked(&self.transfers.copies).extend(stored);
        Ok(holders)
    }

    /// Makes a node keep a durable copy. `source` is another node that has one.
    pub(crate) async fn send(
        &self,
        payload: &Payload<'_>,
        to: &Peer,
        source: Option<NodeId>,
        room: Room,
    ) -> Result<(), Error> {
        let sent = match payload {
            Payload::Small(pieces) if to.id == self.config.id => {
                return self.keep_small(pieces.clone(), room, Some(to.id)).await;
            }
            Payload::Piece(hash, path) if to.id == self.config.id => {
                return self.keep(*hash, path, room).await;
            }
            Payload::Small(pieces) => self.put_small_to(to.id, pieces, room.reserve()).await,
            Payload::Piece(hash, path) => match self.relay(*hash, source, to.id, room.reserve()).await {
                Some(done @ (Ok(()) | Err(Error::NoSpace(_)))) => done,
                _ => {
                    let _slot = self.transfers.slots.acquire().await;
                    self.put_to(to.id, *hash, path, room.reserve()).await
                }
            },
        };
        sent.map_err(|error| match error {
            Error::NoSpace(_) => error,
            _ => Error::Io(format!("cannot copy data to node {}: {error}", to.name)),
        })
    }

    async fn relay(
        &self,
        hash: Hash,
        source: Option<NodeId>,
        to: NodeId,
        reserve: Reserve,
    ) -> Option<Result<(), Error>> {
        Some(self.pull_to(to, hash, source?, reserve).await)
    }

    async fn keep(&self, hash: Hash, path: &Path, room: Room) -> Result<(), Error> {
        let me = Some(self.config.id);
        if matches!(room, Room::Granted(_)) || self.needs_piece(hash, room.reserve(), me).await? {
            let file = path.to_owned();
            let claims = self.claims.clone();
            self.disk
                .run(move |disk| {
                    claims.add(disk, hash, me);
                    disk.keep(&file, hash)
                })
                .await?;
        }
        Ok(())
    }

    pub(crate) async fn keep_small(
        &self,
        pieces: SmallPieces,
        room: Room,
        writer: Option<NodeId>,
    ) -> Result<(), Error> {
        let claims = self.claims.clone();
        self.with_room(room.reserve(), move |disk| {
            if let Room::Check(reserve) = room {
                disk.check_room(reserve)?;
            }
            pieces.iter().for_each(|(hash, _)| claims.add(disk, *hash, writer));
            disk.keep_small(&pieces)
        })
        .await
    }

    /// `false` if this node has a durable copy already. Fails if it has no room for one.
    pub(crate) async fn needs_piece(
        &self,
        hash: Hash,
        reserve: Reserve,
        writer: Option<NodeId>,
    ) -> Result<bool, Error> {
        let claims = self.claims.clone();
        self.with_room(reserve, move |disk| {
            claims.add(disk, hash, writer);
            match disk.renew(hash) {
                true => disk.sync(hash).map(|()| false),
                false => disk.check_room(reserve).map(|()| true),
            }
        })
        .await
    }

    /// The nodes that have stored a piece for this node, and will not have collected it yet.
    fn recent_holders(&self, hash: Hash) -> Vec<NodeId> {
        let copies = locked(&self.transfers.copies);
        copies
            .get(&hash)
            .filter(|(_, at)| self.is_recent(at.elapsed_awake()))
            .map(|(nodes, _)| nodes.clone())
            .unwrap_or_default()
    }

    /// The holders to record for a piece stored earlier. It is stored again if a copy may be gone by now.
    pub(crate) async fn placement(&self, hash: Hash, peers: &[Peer]) -> Result<Vec<NodeId>, Error> {
        let me = self.config.id;
        let mut holders = self.recent_holders(hash);
        holders.retain(|id| *id == me || peers.iter().any(|peer| peer.id == *id && peer.is_reachable()));
        let is_on_all = peers.iter().all(|peer| holders.contains(&peer.id) || !peer.takes_copies);
        let is_alone = is_on_all && (holders == [me] || (self.is_guest() && !holders.is_empty()));
        if holders.len() >= WRITTEN_COPIES || is_alone {
            return Ok(holders);
        }
        let path = self.fetch_piece(hash).await?;
        holders.extend(holders.is_empty().then_some(me));
        self.store(
            &Payload::Piece(hash, &path),
            &self.order_nodes(hash, &holders).await,
            Room::Check(Reserve::Owner),
        )
        .await
    }

    /// Asks the holders of these pieces whether they still have them, if this node may have been suspended for long
    /// since it stored them. A guest always asks, as all clocks of a virtual machine may have stood still.
    pub(crate) async fn confirm_copies(&self, mut hashes: Vec<Hash>, peers: &[Peer]) -> Result<(), Error> {
        if !self.is_guest() {
            hashes.retain(|hash| self.transfers.age(*hash).is_some_and(|age| !self.is_recent(age)));
            if hashes.is_empty() {
                return Ok(());
            }
        }
        for peer in peers.iter().filter(|peer| peer.is_reachable() && peer.id != self.config.id) {
            let is_there = |hash: &Hash| self.transfers.stored_on(*hash).contains(&peer.id);
            let asked: Vec<_> = hashes.iter().copied().filter(is_there).collect();
            if asked.is_empty() {
                continue;
            }
            let kept: HashSet<_> = self.renew_on(peer.id, asked.clone()).await?.into_iter().collect();
            for lost in asked.into_iter().filter(|hash| !kept.contains(hash)) {
                self.transfers.forget_copy(lost, peer.id);
            }
        }
        Ok(())
    }

    /// Keeps the unrecorded pieces of a long upload from being collected.
    pub(crate) async fn renew_copies(&self, hashes: Vec<Hash>) {
        self.disk.protect(hashes.iter().copied());
        let mut by_node: HashMap<NodeId, Vec<Hash>> = HashMap::new();
        for hash in &hashes {
            for node in self.transfers.stored_on(*hash) {
                by_node.entry(node).or_default().push(*hash);
            }
        }
        let asked = Moment::now();
        let mut renewed: HashMap<Hash, Vec<NodeId>> = HashMap::new();
        for (node, hashes) in by_node {
            let kept = match node == self.config.id {
                true => self.touch_copies(hashes, Some(node)).await,
                false => self.renew_on(node, hashes).await,
            };
            kept.into_iter().flatten().for_each(|hash| renewed.entry(hash).or_default().push(node));
        }
        locked(&self.transfers.copies)
            .extend(renewed.into_iter().map(|(hash, nodes)| (hash, (nodes, asked))));
    }

    /// Returns those that this node has.
    pub(crate) async fn touch_copies(
        &self,
        mut hashes: Vec<Hash>,
        writer: Option<NodeId>,
    ) -> Result<Vec<Hash>, Error> {
        let claims = self.claims.clone();
        self.disk
            .run(move |disk| {
                hashes.iter().for_each(|hash| claims.add(disk, *hash, writer));
                hashes.retain(|hash| disk.touch(*hash));
                Ok(hashes)
            })
            .await
    }

    fn is_recent(&self, age: Duration) -> bool {
        age < self.config.grace / 2
    }

    /// To be called with quorum only: without it no node collects, and a waiting write still needs its holders.
    pub(crate) fn forget_old_copies(&self) {
        prune(&mut locked(&self.transfers.copies), |(_, at)| {
            at.elapsed_awake() < self.config.grace + PATIENCE
        });
        prune(&mut locked(&self.transfers.orders), |(_, at)| self.is_recent(at.elapsed()));
        if self.claims.expire() {
            self.holds.expire(self.config.grace + PATIENCE);
        }
    }
}
