//! Fetching a piece, or a part of one, from whichever node has it.

use crate::blobs::{PATIENCE, RETRY_AFTER};
use crate::outline::Outline;
use crate::packs::SMALL_BYTES;
use crate::partial::{Located, Partial};
use crate::storage::blocking;
use crate::{Peer, Storage};
use gaggle_sched::storage::{Error, Hash, NodeId};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Repeats a read while its holders are away, for as long as `patience` says after each failure.
async fn retried<T, F: Future<Output = Result<T, Error>>>(
    mut patience: impl FnMut() -> Duration,
    attempt: impl Fn() -> F,
) -> Result<T, Error> {
    let since = Instant::now();
    loop {
        match attempt().await {
            Err(Error::Io(_)) if since.elapsed() < patience() => tokio::time::sleep(RETRY_AFTER).await,
            done => return done,
        }
    }
}

impl Storage {
    pub(crate) async fn local_piece(&self, hash: Hash) -> Result<PathBuf, Error> {
        self.disk
            .run(move |disk| {
                disk.find(hash).ok_or_else(|| Error::Io("its copy is missing or corrupt".into()))
            })
            .await
    }

    /// A local file with the piece's verified content. The cache may evict it later.
    pub(crate) async fn fetch_piece(&self, hash: Hash) -> Result<PathBuf, Error> {
        retried(
            || PATIENCE,
            || async {
                let _turn = self.transfers.turn(hash).await;
                match self.local_piece(hash).await {
                    Ok(path) => Ok(path),
                    Err(_) => self.download(hash).await,
                }
            },
        )
        .await
    }

    /// As [`Storage::fetch_piece`], for a range within a piece of this size.
    pub(crate) async fn fetch_range(
        &self,
        hash: Hash,
        size: u32,
        range: Range<u32>,
        patience: impl FnMut() -> Duration,
    ) -> Result<Located, Error> {
        if range.is_empty() || range.end > size {
            return Err(Error::Io(format!("a piece of {size} bytes has no range {range:?}")));
        }
        // Without waiting for a read-ahead in the same piece.
        if let Some(present) = self.disk.partials.locate(hash, &range) {
            return Ok(present);
        }
        retried(patience, || self.try_fetch_range(hash, size, &range)).await
    }

    async fn try_fetch_range(&self, hash: Hash, size: u32, range: &Range<u32>) -> Result<Located, Error> {
        let whole = |path: PathBuf| Located { path: path.into(), range: 0..size };
        let _turn = self.transfers.turn(hash).await;
        if let Ok(path) = self.local_piece(hash).await {
            return Ok(whole(path));
        }
        let is_most = size as usize - range.len() <= SMALL_BYTES.max(size as usize / 4);
        let partial = match self.disk.partials.get(hash) {
            Some(partial) => partial,
            None if is_most => return self.download(hash).await.map(whole),
            None => self.ask_holders(hash, |node| self.begin_partial(node, hash, size)).await?,
        };
        while let Some(blocks) = partial.missing(range) {
            self.ask_holders(hash, |node| self.add_blocks(node, hash, partial.clone(), blocks.clone()))
                .await?;
        }
        let part = partial.locate(range).ok_or_else(|| Error::Io("a fetched part is missing".into()))?;
        let complete = self
            .disk
            .run(move |disk| disk.partials.update(hash, partial).map(|piece| disk.cache(piece)).transpose());
        Ok(complete.await?.map_or(part, whole))
    }

    async fn download(&self, hash: Hash) -> Result<PathBuf, Error> {
        let piece = self.ask_holders(hash, |node| self.get_from(node, hash)).await?;
        self.disk.run(move |disk| disk.cache(piece)).await
    }

    async fn begin_partial(&self, node: NodeId, hash: Hash, size: u32) -> Result<Arc<Partial>, Error> {
        let outline = Outline::verify(&self.outline_from(node, hash).await?, hash, size)
            .ok_or_else(|| Error::Io("the piece's block hashes arrived corrupt".into()))?;
        self.disk
            .run(move |disk| Ok(Partial::new(disk.incoming()?.into_temp_path(), size, outline).into()))
            .await
    }

    async fn add_blocks(
        &self,
        node: NodeId,
        hash: Hash,
        partial: Arc<Partial>,
        blocks: Range<usize>,
    ) -> Result<(), Error> {
        let bytes = self.range_from(node, hash, partial.bytes_of(&blocks)).await?;
        blocking(move || partial.add(blocks, &bytes)).await
    }

    /// The names of the piece's recorded holders, if there are any and none is reachable.
    pub(crate) fn holders_if_off(&self, hash: Hash) -> Option<Vec<String>> {
        let holders = self.read(|records| records.holders(hash))?;
        let mut peers = self.config.cluster.peers();
        peers.retain(|peer| holders.contains(&peer.id));
        let are_off = !peers.is_empty() && !peers.iter().any(Peer::is_reachable);
        are_off.then(|| peers.into_iter().map(|peer| peer.name).collect())
    }

    /// Asks the piece's holders in random order, until one succeeds.
    async fn ask_holders<T, F: Future<Output = Result<T, Error>>>(
        &self,
        hash: Hash,
        ask: impl Fn(NodeId) -> F,
    ) -> Result<T, Error> {
        let _slot = self.transfers.slots.acquire().await;
        let mut holders = self.read(|records| records.holders(hash)).unwrap_or_default();
        holders.extend(self.transfers.stored_on(hash));
        let mut peers = self.config.cluster.peers();
        peers.retain(|peer| peer.id != self.config.id && holders.contains(&peer.id));
        peers.sort_by_cached_key(|_| rand::random::<u32>());
        let mut problems = Vec::new();
        for peer in peers {
            if !peer.is_reachable() {
                problems.push(format!("node {} is off or unreachable, switch it on", peer.name));
                continue;
            }
            match ask(peer.id).await {
                done @ (Ok(_) | Err(Error::NoSpace(_))) => return done,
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
