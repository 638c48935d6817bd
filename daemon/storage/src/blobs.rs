//! The blob store: getting a piece onto two nodes, and fetching it from whichever has it.

use crate::storage::locked;
use crate::{Peer, Storage};
use gaggle_sched::storage::{Error, Hash, NodeId, rank};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// How long a read waits for a holder, and a write for a second node while there is quorum.
const PATIENCE: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Pieces that this node sends or fetches at once.
const PARALLEL: usize = 8;

pub struct Transfers {
    slots: Semaphore,
    /// Indexed by the first byte of the hash, so that concurrent readers fetch a piece once.
    fetching: [tokio::sync::Mutex<()>; 256],
    /// The node that recently took the second copy of a piece.
    copies: Mutex<HashMap<Hash, (NodeId, Instant)>>,
}

impl Default for Transfers {
    fn default() -> Self {
        let fetching = std::array::from_fn(|_| tokio::sync::Mutex::new(()));
        Self { slots: Semaphore::new(PARALLEL), fetching, copies: Mutex::default() }
    }
}

impl Storage {
    /// Stores a file as a piece, here and on a second node.
    pub(crate) async fn store_piece(&self, path: &Path, hash: Hash) -> Result<(), Error> {
        let file = path.to_owned();
        let kept = self.disk.run(move |disk| disk.keep(&file, hash));
        let (kept, copied) = tokio::join!(kept, self.second_copy(hash, path));
        kept.and(copied.map(drop))
    }

    /// The holders to record for a piece stored earlier. It is copied again if the second copy may be gone by now.
    pub(crate) async fn placement(&self, hash: Hash, peers: &[Peer]) -> Result<Vec<NodeId>, Error> {
        let copy = locked(&self.transfers.copies).get(&hash).copied();
        let second = match copy.filter(|(_, at)| self.is_recent(*at)) {
            Some((node, _)) if peers.iter().any(|peer| peer.id == node && peer.is_reachable()) => Some(node),
            _ => self.second_copy(hash, &self.local_piece(hash).await?).await?,
        };
        Ok([self.config.id].into_iter().chain(second).collect())
    }

    fn is_recent(&self, copied: Instant) -> bool {
        copied.elapsed() < self.config.grace / 2
    }

    pub(crate) fn forget_old_copies(&self) {
        locked(&self.transfers.copies).retain(|_, (_, at)| self.is_recent(*at));
    }

    /// `None` if this is the only node that is switched on.
    async fn second_copy(&self, hash: Hash, path: &Path) -> Result<Option<NodeId>, Error> {
        let mut since = Instant::now();
        while self.config.cluster.peers().iter().any(|peer| peer.id != self.config.id && peer.takes_copies) {
            match self.copy_to_another(hash, path, &[]).await {
                Ok(node) => {
                    locked(&self.transfers.copies).insert(hash, (node, Instant::now()));
                    return Ok(Some(node));
                }
                Err(full @ Error::NoSpace(_)) => return Err(full),
                Err(_) if self.config.cluster.leader().is_none() => since = Instant::now(),
                Err(error) if since.elapsed() > PATIENCE => return Err(error),
                Err(_) => {}
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
        Ok(None)
    }

    /// Copies a piece to the best other node that takes it. The error is `NoSpace` only if all are full.
    pub(crate) async fn copy_to_another(
        &self,
        hash: Hash,
        path: &Path,
        except: &[NodeId],
    ) -> Result<NodeId, Error> {
        let _slot = self.transfers.slots.acquire().await;
        let holders = self.read(|records| records.holders(hash)).unwrap_or_default();
        let mut peers = self.config.cluster.peers();
        peers.retain(|peer| peer.takes_copies && peer.id != self.config.id && !except.contains(&peer.id));
        peers.sort_by_cached_key(|peer| {
            (!peer.is_reachable(), !holders.contains(&peer.id), peer.on_battery, rank(hash, peer.id))
        });
        let mut failure = None;
        for peer in peers {
            match self.put_to(peer.id, hash, path).await {
                Ok(()) => return Ok(peer.id),
                Err(full @ Error::NoSpace(_)) => failure = failure.or(Some(full)),
                Err(error) => {
                    failure = Some(Error::Io(format!("cannot copy data to node {}: {error}", peer.name)))
                }
            }
        }
        Err(failure.unwrap_or_else(|| Error::Io("no other node is available for a copy".into())))
    }

    pub(crate) async fn local_piece(&self, hash: Hash) -> Result<PathBuf, Error> {
        self.disk
            .run(move |disk| {
                disk.find(hash).ok_or_else(|| Error::Io("its copy is missing or corrupt".into()))
            })
            .await
    }

    /// A local file with the piece's verified content. The cache may evict it later.
    pub(crate) async fn fetch_piece(&self, hash: Hash) -> Result<PathBuf, Error> {
        let since = Instant::now();
        loop {
            match self.try_fetch(hash).await {
                Err(Error::Io(_)) if since.elapsed() < PATIENCE => tokio::time::sleep(RETRY_AFTER).await,
                done => return done,
            }
        }
    }

    async fn try_fetch(&self, hash: Hash) -> Result<PathBuf, Error> {
        let _turn = self.transfers.fetching[usize::from(hash.0[0])].lock().await;
        if let Ok(path) = self.local_piece(hash).await {
            return Ok(path);
        }
        let _slot = self.transfers.slots.acquire().await;
        let holders = self.read(|records| records.holders(hash)).unwrap_or_default();
        let mut peers = self.config.cluster.peers();
        peers.retain(|peer| peer.id != self.config.id && holders.contains(&peer.id));
        peers.sort_by_cached_key(|_| rand::random::<u32>());
        let mut problems = Vec::new();
        for peer in peers {
            if !peer.is_reachable() {
                problems.push(format!("node {} is off or unreachable, switch it on", peer.name));
                continue;
            }
            match self.get_from(peer.id, hash).await {
                Ok(piece) => return self.disk.run(move |disk| disk.cache(piece)).await,
                Err(full @ Error::NoSpace(_)) => return Err(full),
                Err(error) => problems.push(format!("node {}: {error}", peer.name)),
            }
        }
        if problems.is_empty() {
            problems.push("no node of the cluster has an intact copy".into());
        }
        problems.sort();
        Err(Error::Io(format!("cannot read a part of a file: {}", problems.join("; "))))
    }
}
