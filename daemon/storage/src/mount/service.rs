//! The daemon's answers to the mount process.

use super::databases::is_index_name;
use super::protocol::{Call, Described, Location, Notice, PAGE, Query, Reserved, SCRATCH, Source, Space};
use super::socket::Stream;
use crate::Storage;
use crate::blobs::{PATIENCE, Payload, Room, seed_of, small_pieces};
use crate::disk::hash_file;
use crate::peers::FRAME_BYTES;
use crate::served::Served;
use crate::storage::{blocking, locked};
use gaggle_base::storage::INPUT_OFFLINE;
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_sched::scheduler::READS;
use gaggle_sched::state::Key;
use gaggle_sched::storage::{
    Durability, Error, FAIL_WHEN_FULL, FileOp, Hash, Ino, Inode, Kind, Lock, Name, NodeId, Operation,
    Outcome, Rejection, Session, Tree, pieces_of,
};
use serde::Serialize;
use serde_bytes::ByteBuf;
use std::collections::HashSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// An append waits this long for the join that it sets off.
const JOIN_WITHIN: Duration = Duration::from_secs(5);
/// A mount that still waits for a lock asks again after this time.
const AWAIT_UNLOCK: Duration = Duration::from_secs(5);
/// A pod that waits for a piece's nodes is told so after this time.
const REPORT_OFFLINE_AFTER: Duration = Duration::from_secs(3);
const OTHER_RELEASE: &str =
    "this node's mount process is of another release; replace all its pods with shared volumes";

pub(super) async fn serve(storage: Arc<Storage>, mut stream: Stream) -> io::Result<()> {
    loop {
        let Call { pod, volume, query } = match read_frame(&mut stream, FRAME_BYTES).await {
            // Without an answer, the mount would repeat the call for ever.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(%error, "{OTHER_RELEASE}");
                return write_frame(&mut stream, &Err::<(), _>(Error::Io(OTHER_RELEASE.into()))).await;
            }
            call => call?,
        };
        Mount { storage: &storage, pod, volume }.serve(query, &mut stream).await?;
    }
}

struct Mount<'a> {
    storage: &'a Arc<Storage>,
    pod: Key,
    volume: String,
}

impl Mount<'_> {
    async fn serve(&self, query: Query, to: &mut Stream) -> io::Result<()> {
        let storage = self.storage;
        if self.depends_on_own_commits(&query) {
            storage.unapplied.wait(&self.pod).await;
        }
        match query {
            Query::Find(parent, name, source) => {
                self.answer(to, self.describe(source, |tree| tree.lookup(parent, &name)).await).await
            }
            Query::Describe(ino, source) => {
                self.answer(to, self.describe(source, |tree| tree.inode(ino)).await).await
            }
            Query::List(ino, after) => self.answer(to, self.list(ino, &after).await).await,
            Query::Space => self.answer(to, self.space()).await,
            Query::Durability => self.answer(to, Ok(self.durability())).await,
            Query::Room(bytes) => self.answer(to, self.room(bytes).await).await,
            Query::Locate(hash, size, range) => self.answer(to, self.locate(hash, size, range).await).await,
            Query::StorePiece(ino, name) => self.answer(to, self.store_piece(ino, &name).await).await,
            Query::StoreSmall(ino, pieces) => self.answer(to, self.store_small(ino, pieces).await).await,
            Query::Reserve { mount, ino, parent, name, lease } => {
                let mut operations = vec![Operation::Reserve { mount, ino, parent, name }];
                operations.extend(lease.then_some(Operation::Lease { mount, id: ino, directory: parent }));
                self.answer(to, self.reserve(parent, &operations).await).await
            }
            Query::Batch { session, operations, new } => {
                self.answer(to, Ok(self.commit(session, &operations, &new).await)).await
            }
            Query::Conflict(ino, lock) => {
                storage.catch_up().await;
                self.answer(to, Ok(self.conflict(ino, &lock))).await
            }
            Query::AwaitUnlock(ino, lock) => {
                let mut revisions = storage.config.view.subscribe();
                let unlocked = async {
                    while self.conflict(ino, &lock).is_some() && revisions.changed().await.is_ok() {}
                };
                let _ = tokio::time::timeout(AWAIT_UNLOCK, unlocked).await;
                self.answer(to, Ok(())).await
            }
            Query::Notify(notice) => {
                self.notify(notice);
                self.answer(to, Ok(())).await
            }
            Query::Served(request) => {
                let volume = Served { namespace: self.pod.namespace.clone(), handle: self.volume.clone() };
                self.answer(to, Ok(storage.ask_source(&volume, request).await)).await
            }
        }
    }

    /// The exceptions are the queries with which a pod writes one new file after another.
    fn depends_on_own_commits(&self, query: &Query) -> bool {
        match query {
            Query::Find(parent, name, Source::Lease) => {
                self.storage.unapplied.may_create(&self.pod, name)
                    || self.read(|tree| tree.lookup(*parent, name).is_ok())
            }
            Query::StoreSmall(..) | Query::Batch { .. } | Query::Served(_) => false,
            _ => true,
        }
    }

    async fn answer<T: Serialize>(&self, to: &mut Stream, answer: Result<T, Error>) -> io::Result<()> {
        if let Err(error) = &answer {
            self.report(error);
        }
        write_frame(to, &answer).await
    }

    fn report(&self, error: &Error) {
        self.storage.report(&self.pod, error);
        if !matches!(error, Error::NoSpace(_)) {
            return;
        }
        let state = self.storage.snapshot();
        let Some(pod) = state.get(&self.pod).filter(|pod| pod.annotation(FAIL_WHEN_FULL) == Some("true"))
        else {
            return;
        };
        let mut refused = locked(&self.storage.refused_pods);
        refused
            .retain(|key, (uid, _)| state.get(key).is_some_and(|pod| pod.uid() == uid && !pod.is_finished()));
        refused.entry(self.pod.clone()).or_insert_with(|| (pod.uid().to_owned(), error.clone()));
    }

    fn read<T>(&self, read: impl FnOnce(Tree) -> T) -> T {
        self.storage.read(|records| read(records.tree(&self.volume)))
    }

    /// What the replica lacks is looked for again once it has caught up.
    async fn describe(
        &self,
        source: Source,
        find: impl Fn(Tree) -> Result<Inode, Error>,
    ) -> Result<Described, Error> {
        let describe =
            || self.read(|tree| find(tree).map(|inode| Described { links: tree.links(inode.ino), inode }));
        match (source, describe()) {
            (Source::Lease, found) | (Source::Replica, found @ Ok(_)) => found,
            _ => {
                self.storage.catch_up().await;
                describe()
            }
        }
    }

    async fn list(&self, ino: Ino, after: &Name) -> Result<Vec<(Name, Ino, Kind)>, Error> {
        if after.is_empty() {
            self.storage.catch_up().await;
        }
        self.read(|tree| tree.directory(ino).map(|_| tree.entries(ino, after).take(PAGE).collect()))
    }

    /// A pod that names its inputs waits for their nodes. A program may take `EIO` for the end of the file.
    async fn locate(&self, hash: Hash, size: u32, range: Range<u32>) -> Result<Location, Error> {
        let mut awaited = None;
        let patience = || {
            awaited = self.storage.holders_if_off(hash).filter(|_| self.names_its_inputs());
            if awaited.is_some() { REPORT_OFFLINE_AFTER } else { PATIENCE }
        };
        match self.storage.fetch_range(hash, size, range, patience).await {
            Err(error @ Error::Io(_)) => awaited.map(Location::Awaited).ok_or(error),
            fetched => fetched.map(Location::Found),
        }
    }

    /// False once the pod has ended, so that no read outlasts it for long.
    fn names_its_inputs(&self) -> bool {
        self.storage.config.view.read(|store| {
            store.get(&self.pod).is_some_and(|pod| pod.annotation(READS).is_some() && !pod.is_finished())
        })
    }

    fn space(&self) -> Result<Space, Error> {
        self.storage.read(|records| {
            let (capacity, free_bytes) = records.tree(&self.volume).room(0)?;
            let [files, max_files] = [records.file_count(), records.limits().files].map(|count| count as u64);
            Ok(Space { capacity, free_bytes, files, max_files })
        })
    }

    fn durability(&self) -> Durability {
        self.storage
            .read(|records| records.volume(&self.volume).map(|volume| records.durability(&volume)))
            .unwrap_or_default()
    }

    async fn room(&self, bytes: u64) -> Result<u64, Error> {
        let reserve = self.storage.reserve_for(&self.volume);
        let check = || self.storage.with_room(reserve, move |disk| disk.check_room(reserve));
        self.storage.awaiting_room(&self.pod, check).await?;
        self.read(|tree| tree.room(bytes)).map(|(_, free)| free)
    }

    /// This node keeps a copy until the commit: after a restart of the daemon, nothing else says where the pieces are.
    async fn order(&self, ino: Ino) -> Vec<NodeId> {
        let me = self.storage.config.id;
        let preferred = || {
            let first = self.read(|tree| pieces_of(&tree.inode(ino).ok()?.extents).next());
            let mut nodes = first
                .and_then(|(hash, _)| self.storage.read(|records| records.holders(hash)))
                .unwrap_or_default();
            nodes.push(me);
            nodes
        };
        let mut order = self.storage.order_for_file(seed_of(ino), preferred).await;
        order.insert(0, me);
        order
    }

    async fn store_piece(&self, ino: Ino, name: &str) -> Result<Hash, Error> {
        let path = self.storage.config.dir.join(SCRATCH).join(name);
        let (hash, path) = blocking(move || hash_file(&path).map(|hash| (hash, path))).await?;
        self.store(ino, &Payload::Piece(hash, &path)).await.map(|()| hash)
    }

    async fn store_small(&self, ino: Ino, pieces: Vec<ByteBuf>) -> Result<(), Error> {
        self.store(ino, &Payload::Small(small_pieces(pieces))).await
    }

    async fn store(&self, ino: Ino, payload: &Payload<'_>) -> Result<(), Error> {
        let storage = self.storage;
        let _hold = storage.holds.hold(payload.hashes());
        let order = self.order(ino).await;
        let store = || storage.store(payload, &order, Room::Granted(storage.reserve_for(&self.volume)));
        storage.awaiting_room(&self.pod, store).await?;
        storage.holds.hold_for(&self.pod, payload.hashes());
        Ok(())
    }

    /// `operations` are the reservation, and perhaps a lease.
    async fn reserve(&self, parent: Ino, operations: &[Operation]) -> Result<Reserved, Error> {
        match self.storage.commit_all(&self.volume, None, operations, &[]).await {
            Outcome { done: 0, rejection: Some(rejection) } => Err(rejection.into()),
            Outcome { done, .. } => {
                Ok(Reserved { directory: self.read(|tree| tree.directory(parent))?, is_leased: done > 1 })
            }
        }
    }

    async fn commit(&self, session: Session, operations: &[Operation], new: &[Hash]) -> Outcome {
        let refusal = locked(&self.storage.refused_pods).get(&self.pod).cloned();
        if let Some((_, error)) = refusal.filter(|(uid, _)| *uid == session.pod_uid) {
            return Outcome { done: 0, rejection: Some(error.into()) };
        }
        let outcome = self.storage.commit_all(&self.volume, Some(session), operations, new).await;
        if let Some(Rejection::Failed(error)) = &outcome.rejection {
            self.report(error);
        }
        let is_new: HashSet<&Hash> = new.iter().collect();
        for operation in &operations[..outcome.done] {
            let hashes = pieces_of(operation.extents()).map(|(hash, _)| hash);
            self.storage.holds.note_committed(&self.pod, hashes.filter(|hash| is_new.contains(hash)));
            if let Operation::File(FileOp::Append { ino, .. }) = operation
                && let Ok(inode) = self.read(|tree| tree.inode(*ino))
            {
                let joined =
                    tokio::time::timeout(JOIN_WITHIN, self.storage.join_tail(&self.volume, &inode)).await;
                if !matches!(joined, Ok(Ok(()))) {
                    tracing::debug!(?joined, "small extents were not joined; the next append tries again");
                }
            }
        }
        outcome
    }

    fn conflict(&self, ino: Ino, lock: &Lock) -> Option<Lock> {
        self.storage.read(|records| records.locks(&self.volume, ino).conflict(lock))
    }

    fn notify(&self, notice: Notice) {
        let (reason, message) = match notice {
            Notice::Overwritten(ino) => {
                let name = self.name_of(ino).unwrap_or_else(|| "a file".into());
                (
                    "VolumeWriteConflict",
                    format!("this pod rewrote {name} while another pod changed it; this pod's version stays"),
                )
            }
            Notice::DatabaseInUse(index) => {
                let name = self.name_of(index).unwrap_or_else(|| "a file".into());
                let pods = self.storage.read(|records| records.lock_holders(&self.volume, index));
                let others =
                    pods.iter().filter(|pod| **pod != self.pod).map(|pod| format!(" ({})", pod.name));
                (
                    "VolumeDatabaseInUse",
                    format!(
                        "another pod{} uses {name}, and an SQLite database in WAL mode cannot be written while two pods have it \
                         open; run `PRAGMA journal_mode=DELETE` on it once",
                        others.take(1).collect::<String>()
                    ),
                )
            }
            Notice::MappedTwice(ino) => {
                // Only pods that read a database share its index.
                let Some(name) = self.entry_of(ino).filter(|name| !is_index_name(name)) else { return };
                let name = quoted(&name);
                (
                    "VolumeWriteConflict",
                    format!(
                        "this pod changed {name} through a memory mapping while another pod changed it; where both changed \
                         one page of 4 KiB, only this pod's version stays"
                    ),
                )
            }
            Notice::Blocked(why) => (
                "VolumeError",
                format!(
                    "a file could not be saved ({why}); until the pod is replaced, it can only read and remove files"
                ),
            ),
            Notice::ReadFailed(why) => {
                ("VolumeError", format!("{why}; the task will fail, and saves no more files"))
            }
            Notice::Unavailable(why) => (INPUT_OFFLINE, why),
            Notice::Waiting(ino, nodes) => {
                let name = self.name_of(ino).unwrap_or_else(|| "a file".into());
                (INPUT_OFFLINE, format!("{name} is on nodes that are off: switch on {}", nodes.join(" or ")))
            }
        };
        self.storage.warn(&self.pod, reason, message);
    }

    fn entry_of(&self, ino: Ino) -> Option<Name> {
        self.read(|tree| {
            Some(tree.entries(tree.inode(ino).ok()?.parent, b"").find(|entry| entry.1 == ino)?.0)
        })
    }

    fn name_of(&self, ino: Ino) -> Option<String> {
        self.entry_of(ino).as_ref().map(quoted)
    }
}

fn quoted(name: &Name) -> String {
    format!("{:?}", String::from_utf8_lossy(name))
}
