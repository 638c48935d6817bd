//! The daemon's answers to the mount process.

use super::protocol::{Call, PAGE, Query, SCRATCH};
use super::socket::Stream;
use crate::Storage;
use crate::disk::{Disk, hash_file};
use crate::peers::FRAME_BYTES;
use crate::storage::blocking;
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_sched::state::Key;
use gaggle_sched::storage::{Error, Extent, FileOp, Hash, Ino, Inode, Kind, Name, Session, Tree};
use serde::Serialize;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// An append waits this long for the join that it sets off.
const JOIN_WITHIN: Duration = Duration::from_secs(5);

pub async fn serve(storage: Arc<Storage>, mut stream: Stream) -> io::Result<()> {
    loop {
        let Call { pod, volume, query } = read_frame(&mut stream, FRAME_BYTES).await?;
        let (mount, to) = (Mount { storage: &storage, pod, volume }, &mut stream);
        match query {
            Query::Lookup(parent, name) => {
                mount.answer(to, mount.stat(|tree| tree.lookup(parent, &name)).await).await
            }
            Query::Stat(ino) => mount.answer(to, mount.stat(|tree| tree.inode(ino)).await).await,
            Query::Open(ino) => {
                storage.catch_up().await;
                mount.answer(to, mount.read(|tree| tree.inode(ino))).await
            }
            Query::List(ino, after) => mount.answer(to, mount.list(ino, &after).await).await,
            Query::Usage => {
                let files = storage.read(|records| records.file_count());
                mount
                    .answer(
                        to,
                        mount.read(|tree| tree.room(0)).map(|(capacity, free)| (capacity, free, files)),
                    )
                    .await
            }
            Query::Room(bytes) => mount.answer(to, mount.room(bytes).await).await,
            Query::Fetch(hash) => {
                mount.answer(to, storage.fetch_piece(hash).await.map(|path| path.into_os_string())).await
            }
            Query::Store(name) => mount.answer(to, mount.store(&name).await).await,
            Query::Commit { session, op, new } => {
                mount.answer(to, mount.commit(session, *op, &new).await).await
            }
        }?;
    }
}

struct Mount<'a> {
    storage: &'a Arc<Storage>,
    pod: Key,
    volume: String,
}

impl Mount<'_> {
    async fn answer<T: Serialize>(&self, to: &mut Stream, answer: Result<T, Error>) -> io::Result<()> {
        if let Err(error) = &answer {
            self.storage.report(&self.pod, error);
        }
        write_frame(to, &answer).await
    }

    fn read<T>(&self, read: impl FnOnce(Tree) -> T) -> T {
        self.storage.read(|records| read(records.tree(&self.volume)))
    }

    async fn stat(&self, find: impl Fn(Tree) -> Result<Inode, Error>) -> Result<Inode, Error> {
        let inode = match self.read(&find) {
            Ok(inode) => inode,
            Err(_) => {
                self.storage.catch_up().await;
                self.read(&find)?
            }
        };
        let (size, step) = (inode.size(), u64::from(u32::MAX));
        let zeros =
            (0..size.div_ceil(step)).map(|index| Extent::Zeros((size - index * step).min(step) as u32));
        Ok(Inode { extents: zeros.collect(), ..inode })
    }

    async fn list(&self, ino: Ino, after: &Name) -> Result<Vec<(Name, Ino, Kind)>, Error> {
        if after.is_empty() {
            self.storage.catch_up().await;
        }
        self.read(|tree| tree.directory(ino).map(|_| tree.entries(ino, after).take(PAGE).collect()))
    }

    async fn room(&self, bytes: u64) -> Result<u64, Error> {
        self.storage.disk.run(Disk::check_room).await?;
        self.read(|tree| tree.room(bytes)).map(|(_, free)| free)
    }

    async fn store(&self, name: &str) -> Result<Hash, Error> {
        let path = self.storage.config.dir.join(SCRATCH).join(name);
        let (hash, path) = blocking(move || hash_file(&path).map(|hash| (hash, path))).await?;
        self.storage.store_piece(&path, hash).await.map(|()| hash)
    }

    async fn commit(&self, session: Session, op: FileOp, new: &[Hash]) -> Result<Option<Inode>, Error> {
        let (ino, appends) = (op.ino(), matches!(op, FileOp::Append { .. }));
        self.storage.commit(&self.volume, Some(session), op, new).await?;
        let inode = || self.read(|tree| tree.inode(ino?).ok());
        if appends && let Some(inode) = inode() {
            let joined =
                tokio::time::timeout(JOIN_WITHIN, self.storage.join_tail(&self.volume, &inode)).await;
            if !matches!(joined, Ok(Ok(()))) {
                tracing::debug!(?joined, "small extents were not joined; the next append tries again");
            }
        }
        Ok(inode())
    }
}
