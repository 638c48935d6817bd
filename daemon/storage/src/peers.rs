//! The storage protocol between nodes: one request at a time on pooled connections. The bytes of a piece follow the
//! frame that announces their number.

use crate::Storage;
use crate::blobs::{Room, SmallPieces, small_pieces};
use crate::commit::{Applied, Committed, Submission};
use crate::disk::{CHUNK_BYTES, Received, Reserve, unless_silent};
use crate::outline;
use crate::placement::Status;
use crate::reclaim::Released;
use crate::served::Served;
use crate::storage::{blocking, locked};
use futures::TryFutureExt;
use gaggle_base::pods::Connection;
use gaggle_base::served;
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_sched::state::Revision;
use gaggle_sched::storage::{Batch, Error, Hash, NodeId, Request};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::OwnedMutexGuard;

/// The largest frame: an operation on the largest file.
pub(crate) const FRAME_BYTES: usize = 4 << 20;
/// A client reuses a connection for this long. The server closes it after `SILENCE`.
const IDLE: Duration = Duration::from_secs(20);
const MAX_IDLE_CONNECTIONS: usize = 32;
/// How often a waiting request checks that its peer is still reachable.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A piece waits no longer for those before it, which may be stuck.
const TURN_WITHIN: Duration = Duration::from_secs(5);

type Link = Box<dyn Connection>;

#[derive(Serialize, Deserialize)]
enum Call {
    /// Answered with whether the bytes are needed, and if so again once they are durable.
    Put(Hash, u32),
    /// Answered with the size.
    Get(Hash),
    Commit(Arc<Request>),
    Revision,
    Batch(Arc<Batch>),
    /// Answered once the pieces are durable.
    PutSmall(Vec<ByteBuf>),
    /// Get a piece from that node. Answered once it is durable.
    Pull(Hash, NodeId),
    /// Restart the grace period of these pieces. Answered with those that the node has.
    Renew(Vec<Hash>),
    Status,
    /// Answered with the piece's outline.
    Outline(Hash),
    /// Answered with these bytes of the piece.
    GetRange(Hash, Range<u32>),
    /// Answered with whether the source of the served volume is connected to the node.
    IsAttached(String),
    /// Answered with the source's answer, or with none if it is not connected to the node.
    AskSource(Served, served::Request),
    /// The node wants to delete its copies of these pieces. Answered with [`Released`].
    Release(NodeId, Vec<Hash>),
    /// A call that stores pieces, and must leave room for other namespaces.
    Sparing(Store),
}

/// The calls that store pieces.
#[derive(Serialize, Deserialize)]
enum Store {
    Put(Hash, u32),
    PutSmall(Vec<ByteBuf>),
    Pull(Hash, NodeId),
}

impl Store {
    fn leaving(self, reserve: Reserve) -> Call {
        match (reserve, self) {
            (Reserve::OwnerAndOthers, store) => Call::Sparing(store),
            (Reserve::Owner, Self::Put(hash, size)) => Call::Put(hash, size),
            (Reserve::Owner, Self::PutSmall(pieces)) => Call::PutSmall(pieces),
            (Reserve::Owner, Self::Pull(hash, source)) => Call::Pull(hash, source),
        }
    }
}

#[derive(Default)]
pub(crate) struct Pool {
    idle: Mutex<Vec<(NodeId, Instant, Link)>>,
    sending: Mutex<HashMap<NodeId, Arc<tokio::sync::Mutex<()>>>>,
}

impl Pool {
    /// Pieces go to a node one after another, so that it syncs each while the next arrives. Sent together, they would
    /// end together and leave the link idle.
    async fn turn_to_send(&self, node: NodeId) -> Option<OwnedMutexGuard<()>> {
        let sending = locked(&self.sending).entry(node).or_default().clone();
        tokio::time::timeout(TURN_WITHIN, sending.lock_owned()).await.ok()
    }

    fn take(&self, node: NodeId) -> Option<Link> {
        let mut idle = locked(&self.idle);
        idle.retain(|(_, since, _)| since.elapsed() < IDLE);
        let index = idle.iter().rposition(|(to, ..)| *to == node)?;
        Some(idle.remove(index).2)
    }

    fn put(&self, node: NodeId, link: Link) {
        let mut idle = locked(&self.idle);
        if idle.len() == MAX_IDLE_CONNECTIONS {
            idle.remove(0);
        }
        idle.push((node, Instant::now(), link));
    }
}

async fn read<T: DeserializeOwned>(link: &mut Link) -> io::Result<T> {
    unless_silent(read_frame(link, FRAME_BYTES)).await
}

async fn exchange<T: DeserializeOwned>(mut link: Link, call: &Call) -> io::Result<(Link, T)> {
    unless_silent(write_frame(&mut link, call)).await?;
    let answer = read(&mut link).await?;
    Ok((link, answer))
}

async fn open(path: &Path) -> io::Result<(File, u32)> {
    let file = File::open(path).await?;
    let size = file.metadata().await?.len() as u32;
    Ok((file, size))
}

async fn send(mut file: impl AsyncRead + Unpin, size: u32, link: &mut Link) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES.min(size as usize)];
    for offset in (0..size as usize).step_by(CHUNK_BYTES) {
        let part = &mut chunk[..CHUNK_BYTES.min(size as usize - offset)];
        file.read_exact(part).await?;
        unless_silent(link.write_all(part)).await?;
    }
    unless_silent(link.flush()).await
}

impl Storage {
    /// Sends a call and reads its first answer. The peer may have closed a pooled connection, so a failure on one
    /// is retried on a new one.
    async fn begin<T: DeserializeOwned>(&self, node: NodeId, call: Call) -> io::Result<(Link, T)> {
        if let Some(link) = self.pool.take(node)
            && let Ok(answered) = exchange(link, &call).await
        {
            return Ok(answered);
        }
        exchange(unless_silent(self.config.cluster.connect(node)).await?, &call).await
    }

    /// Runs a conversation, gives up as soon as the peer is unreachable, and pools the connection afterwards.
    async fn converse<T>(
        &self,
        node: NodeId,
        work: impl Future<Output = Result<(Link, T), Error>>,
    ) -> Result<T, Error> {
        let lost = async {
            loop {
                tokio::time::sleep(CHECK_EVERY).await;
                if !self.config.cluster.peers().iter().any(|peer| peer.id == node && peer.is_reachable()) {
                    return locked(&self.pool.idle).retain(|(to, ..)| *to != node);
                }
            }
        };
        let (link, value) = tokio::select! {
            done = work => done?,
            () = lost => return Err(Error::Io("the node is unreachable".into())),
        };
        self.pool.put(node, link);
        Ok(value)
    }

    pub(crate) async fn put_to(
        &self,
        node: NodeId,
        hash: Hash,
        path: &Path,
        reserve: Reserve,
    ) -> Result<(), Error> {
        let (file, size) = open(path).await?;
        self.converse(node, async {
            let turn = self.pool.turn_to_send(node).await;
            let (mut link, needed) =
                self.begin::<Result<bool, Error>>(node, Store::Put(hash, size).leaving(reserve)).await?;
            if needed? {
                send(file, size, &mut link).await?;
                drop(turn);
                read::<Result<(), Error>>(&mut link).await??;
            }
            Ok((link, ()))
        })
        .await
    }

    pub(crate) async fn get_from(&self, node: NodeId, hash: Hash) -> Result<Received, Error> {
        self.converse(node, async {
            let (mut link, size) = self.begin::<Result<u32, Error>>(node, Call::Get(hash)).await?;
            let piece = self.receive(&mut link, hash, size?).await?;
            Ok((link, piece))
        })
        .await
    }

    async fn call<T: DeserializeOwned>(&self, node: NodeId, call: Call) -> Result<T, Error> {
        self.converse(node, async { Ok(self.begin(node, call).await?) }).await
    }

    pub(crate) async fn outline_from(&self, node: NodeId, hash: Hash) -> Result<ByteBuf, Error> {
        self.call(node, Call::Outline(hash)).await?
    }

    pub(crate) async fn range_from(
        &self,
        node: NodeId,
        hash: Hash,
        range: Range<u32>,
    ) -> Result<ByteBuf, Error> {
        self.call(node, Call::GetRange(hash, range)).await?
    }

    pub(crate) async fn put_small_to(
        &self,
        node: NodeId,
        pieces: &SmallPieces,
        reserve: Reserve,
    ) -> Result<(), Error> {
        let pieces = pieces.iter().map(|(_, bytes)| bytes.clone()).collect();
        self.call(node, Store::PutSmall(pieces).leaving(reserve)).await?
    }

    pub(crate) async fn pull_to(
        &self,
        node: NodeId,
        hash: Hash,
        source: NodeId,
        reserve: Reserve,
    ) -> Result<(), Error> {
        self.call(node, Store::Pull(hash, source).leaving(reserve)).await?
    }

    pub(crate) async fn ask_release(&self, node: NodeId, hashes: Vec<Hash>) -> Result<Released, Error> {
        self.call(node, Call::Release(self.config.id, hashes)).await
    }

    pub(crate) async fn renew_on(&self, node: NodeId, hashes: Vec<Hash>) -> Result<Vec<Hash>, Error> {
        self.call(node, Call::Renew(hashes)).await?
    }

    pub(crate) async fn ask_status(&self, node: NodeId) -> Result<Status, Error> {
        self.call(node, Call::Status).await?
    }

    /// `None`: the outcome is unknown.
    pub(crate) async fn submit_to(&self, node: NodeId, submission: Submission) -> Option<Applied> {
        match submission {
            Submission::Batch(batch) => self.call(node, Call::Batch(batch)).await.ok()?,
            Submission::Request(request) => {
                self.call::<Option<Committed>>(node, Call::Commit(request)).await.ok()?.map(Applied::from)
            }
        }
    }

    pub(crate) async fn is_attached_on(&self, node: NodeId, handle: &str) -> Result<bool, Error> {
        self.call(node, Call::IsAttached(handle.into())).await
    }

    pub(crate) async fn ask_source_on(
        &self,
        node: NodeId,
        volume: Served,
        request: served::Request,
    ) -> Result<Option<served::Answer>, Error> {
        self.call(node, Call::AskSource(volume, request)).await
    }

    pub(crate) async fn revision_of(&self, node: NodeId) -> Result<Revision, Error> {
        self.call(node, Call::Revision).await
    }

    async fn receive(&self, link: &mut Link, hash: Hash, size: u32) -> Result<Received, Error> {
        let piece = self.disk.receive(link, size).await?;
        (piece.hash == hash)
            .then_some(piece)
            .ok_or_else(|| Error::Io("the piece arrived incomplete or corrupt".into()))
    }

    /// Answers another node's requests until the connection ends or falls idle.
    pub async fn serve_node(&self, node: NodeId, mut link: Box<dyn Connection>) -> io::Result<()> {
        let peer = Some(node);
        loop {
            match read(&mut link).await? {
                Call::Put(hash, size) => {
                    self.serve_store(&mut link, Store::Put(hash, size), Reserve::Owner, peer).await?
                }
                Call::PutSmall(pieces) => {
                    self.serve_store(&mut link, Store::PutSmall(pieces), Reserve::Owner, peer).await?
                }
                Call::Pull(hash, source) => {
                    self.serve_store(&mut link, Store::Pull(hash, source), Reserve::Owner, peer).await?
                }
                Call::Sparing(store) => {
                    self.serve_store(&mut link, store, Reserve::OwnerAndOthers, peer).await?
                }
                Call::Release(holder, hashes) => {
                    write_frame(&mut link, &self.release(holder, hashes).await).await?
                }
                Call::Get(hash) => match self.local_piece(hash).await {
                    Ok(path) => {
                        let (file, size) = open(&path).await?;
                        write_frame(&mut link, &Ok::<u32, Error>(size)).await?;
                        send(file, size, &mut link).await?;
                    }
                    Err(error) => write_frame(&mut link, &Err::<u32, Error>(error)).await?,
                },
                Call::Commit(request) => {
                    let applied = self.submit_here(Submission::Request(request)).await;
                    write_frame(&mut link, &applied.and_then(Committed::of)).await?;
                }
                Call::Revision => write_frame(&mut link, &self.config.view.revision()).await?,
                Call::Batch(batch) => {
                    write_frame(&mut link, &self.submit_here(Submission::Batch(batch)).await).await?;
                }
                Call::Renew(hashes) => write_frame(&mut link, &self.touch_copies(hashes, peer).await).await?,
                Call::Status => write_frame(&mut link, &self.status().await).await?,
                Call::Outline(hash) => write_frame(&mut link, &self.local_outline(hash).await).await?,
                Call::IsAttached(handle) => {
                    write_frame(&mut link, &self.sources.is_attached(&handle)).await?
                }
                Call::AskSource(volume, request) => {
                    write_frame(&mut link, &self.ask_attached(&volume, &request).await).await?;
                }
                Call::GetRange(hash, range) => {
                    write_frame(&mut link, &self.local_range(hash, range).await).await?
                }
            }
        }
    }

    async fn local_outline(&self, hash: Hash) -> Result<ByteBuf, Error> {
        let path = self.local_piece(hash).await?;
        blocking(move || Ok(outline::encode(&std::fs::read(path)?).into())).await
    }

    async fn local_range(&self, hash: Hash, range: Range<u32>) -> Result<ByteBuf, Error> {
        let path = self.local_piece(hash).await?;
        blocking(move || {
            let mut bytes = vec![0; range.len().min(FRAME_BYTES)];
            std::fs::File::open(path)?.read_exact_at(&mut bytes, range.start.into())?;
            Ok(bytes.into())
        })
        .await
    }

    async fn serve_store(
        &self,
        link: &mut Link,
        store: Store,
        reserve: Reserve,
        writer: Option<NodeId>,
    ) -> io::Result<()> {
        let keep = |piece: Received| self.disk.run(move |disk| disk.keep(&piece.path, piece.hash));
        let stored = match store {
            Store::PutSmall(pieces) => {
                self.keep_small(small_pieces(pieces), Room::Check(reserve), writer).await
            }
            Store::Pull(hash, source) => match self.needs_piece(hash, reserve, writer).await {
                Ok(true) => self.get_from(source, hash).and_then(keep).await,
                answer => answer.map(drop),
            },
            Store::Put(hash, size) => {
                let needed = self.needs_piece(hash, reserve, writer).await;
                write_frame(link, &needed).await?;
                if needed != Ok(true) {
                    return Ok(());
                }
                keep(self.receive(link, hash, size).await.map_err(io::Error::other)?).await
            }
        };
        write_frame(link, &stored).await
    }
}
