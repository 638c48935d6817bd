//! The storage protocol between nodes: one request at a time on pooled connections. The bytes of a piece follow the
//! frame that announces their number.

use crate::Storage;
use crate::commit::Committed;
use crate::disk::{CHUNK_BYTES, Received, unless_silent};
use crate::storage::locked;
use gaggle_base::pods::Connection;
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_sched::state::Revision;
use gaggle_sched::storage::{Error, Hash, NodeId, Request};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The largest frame: an operation on the largest file.
pub const FRAME_BYTES: usize = 4 << 20;
/// A client reuses a connection for this long. The server closes it after `SILENCE`.
const IDLE: Duration = Duration::from_secs(20);
const MAX_IDLE_CONNECTIONS: usize = 32;
/// How often a waiting request checks that its peer is still reachable.
const CHECK_EVERY: Duration = Duration::from_millis(250);

type Link = Box<dyn Connection>;

#[derive(Serialize, Deserialize)]
enum Call {
    /// Answered with whether the bytes are needed, and if so again once they are durable.
    Put(Hash, u32),
    /// Answered with the size.
    Get(Hash),
    Commit(Arc<Request>),
    Revision,
}

#[derive(Default)]
pub struct Pool(Mutex<Vec<(NodeId, Instant, Link)>>);

impl Pool {
    fn take(&self, node: NodeId) -> Option<Link> {
        let mut idle = locked(&self.0);
        idle.retain(|(_, since, _)| since.elapsed() < IDLE);
        let index = idle.iter().rposition(|(to, ..)| *to == node)?;
        Some(idle.remove(index).2)
    }

    fn put(&self, node: NodeId, link: Link) {
        let mut idle = locked(&self.0);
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

async fn send(mut file: File, size: u32, link: &mut Link) -> io::Result<()> {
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
                    return locked(&self.pool.0).retain(|(to, ..)| *to != node);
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

    pub(crate) async fn put_to(&self, node: NodeId, hash: Hash, path: &Path) -> Result<(), Error> {
        let (file, size) = open(path).await?;
        self.converse(node, async {
            let (mut link, needed) = self.begin::<Result<bool, Error>>(node, Call::Put(hash, size)).await?;
            if needed? {
                send(file, size, &mut link).await?;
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

    /// `None`: the outcome is unknown.
    pub(crate) async fn commit_on(&self, node: NodeId, request: Arc<Request>) -> Option<Committed> {
        self.converse(node, async { Ok(self.begin(node, Call::Commit(request)).await?) }).await.ok()?
    }

    pub(crate) async fn revision_of(&self, node: NodeId) -> Result<Revision, Error> {
        self.converse(node, async { Ok(self.begin(node, Call::Revision).await?) }).await
    }

    async fn receive(&self, link: &mut Link, hash: Hash, size: u32) -> Result<Received, Error> {
        let piece = self.disk.receive(link, size).await?;
        (piece.hash == hash)
            .then_some(piece)
            .ok_or_else(|| Error::Io("the piece arrived incomplete or corrupt".into()))
    }

    /// Answers another node's requests until the connection ends or falls idle.
    pub async fn serve(&self, mut link: Box<dyn Connection>) -> io::Result<()> {
        loop {
            match read(&mut link).await? {
                Call::Put(hash, size) => self.serve_put(&mut link, hash, size).await?,
                Call::Get(hash) => match self.local_piece(hash).await {
                    Ok(path) => {
                        let (file, size) = open(&path).await?;
                        write_frame(&mut link, &Ok::<u32, Error>(size)).await?;
                        send(file, size, &mut link).await?;
                    }
                    Err(error) => write_frame(&mut link, &Err::<u32, Error>(error)).await?,
                },
                Call::Commit(request) => write_frame(&mut link, &self.commit_here(request).await).await?,
                Call::Revision => write_frame(&mut link, &self.config.view.revision()).await?,
            }
        }
    }

    async fn serve_put(&self, link: &mut Link, hash: Hash, size: u32) -> io::Result<()> {
        let needed = self.disk.run(move |disk| match disk.renew(hash) {
            true => disk.sync().map(|()| false),
            false => disk.check_room().map(|()| true),
        });
        let needed = needed.await;
        write_frame(link, &needed).await?;
        if needed == Ok(true) {
            let piece = self.receive(link, hash, size).await.map_err(io::Error::other)?;
            write_frame(link, &self.disk.run(move |disk| disk.keep(&piece.path, hash)).await).await?;
        }
        Ok(())
    }
}
