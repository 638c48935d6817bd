//! Sequences of operations, which the leader applies in order up to the first one that it rejects.

use super::ops::Edit;
use super::record::{SESSIONS, clock_key, piece_key};
use super::{
    Attributes, Draft, Error, Extent, FileOp, Hash, Ino, Lock, MAX_FILES, Measure, Name, NodeId, Records,
    Request, Reservations, Session, VolumeSnapshot, fingerprint,
};
use crate::state::Key;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// More than a mount creates during one lease.
const FILES_PER_LEASE: u64 = 1000;

/// Operations on one volume that a node sends to the leader together.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Batch {
    /// The name of the tree: a volume's handle, or `HANDLE@ID` for a snapshot.
    pub volume: String,
    /// That of the first operation. The others have the following numbers.
    pub session: Option<Session>,
    /// Applied in order, up to the first rejection.
    pub operations: Vec<Operation>,
    /// The nodes that have fsynced the operations' new pieces.
    pub placed: Vec<(Hash, Vec<NodeId>)>,
    /// The modification time for changed directories, in nanoseconds since 1970.
    pub now_ns: i64,
}

/// One step of a [`Batch`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants' comments explain their fields")]
pub enum Operation {
    /// Changes the file tree.
    File(FileOp),
    /// Sets a file's content if its present content has the fingerprint `base`.
    Replace { ino: Ino, base: u64, extents: Vec<Extent>, attributes: Attributes },
    /// Creates a hard link.
    Link { ino: Ino, parent: Ino, name: Name },
    /// Keeps a name free for the creation of this inode. It commits nothing; see [`Reservations`].
    Reserve { mount: u64, ino: Ino, parent: Ino, name: Name },
    /// Keeps all free names of a directory for this mount. It commits nothing, and may be rejected as locked.
    Lease { mount: u64, id: u64, directory: Ino },
    /// Returns the directory lease with this ID.
    EndLease(u64),
    /// Takes, changes or releases a lock of the session's mount.
    Lock { ino: Ino, lock: Lock },
    /// Releases the locks of the pod's earlier mounts.
    ReleaseEarlierLocks,
    /// Lists a snapshot whose tree is complete.
    AddSnapshot(VolumeSnapshot),
}

impl Operation {
    /// The content that the operation writes.
    pub fn extents(&self) -> &[Extent] {
        match self {
            Self::File(op) => op.extents(),
            Self::Replace { extents, .. } => extents,
            _ => &[],
        }
    }
}

/// Why an operation was not applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum Rejection {
    #[error(transparent)]
    Failed(#[from] Error),
    #[error("another writer has changed the file")]
    Changed,
    #[error("another owner holds a conflicting lock")]
    Locked,
    #[error("another pod is creating a file of that name")]
    Reserved,
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Failed(error) => error,
            other => Self::Io(other.to_string()),
        }
    }
}

/// How far a batch got. Without a rejection, the remaining operations did not fit the transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The number of operations that succeeded, from the first on.
    pub done: usize,
    /// Of the operation after those that are done.
    pub rejection: Option<Rejection>,
}

impl Draft {
    /// Applies a request without regard to reservations. A rejection becomes an error.
    pub fn apply(&mut self, request: &Request) -> Result<(), Error> {
        let outcome = self.apply_request(request, &mut Reservations::default());
        outcome.rejection.map_or(Ok(()), |rejection| Err(rejection.into()))
    }

    /// Applies a request like a batch of one operation.
    pub fn apply_request(&mut self, request: &Request, reservations: &mut Reservations) -> Outcome {
        match request.clone() {
            Request::Files { volume, session, op, placed, now_ns } => {
                let operations = vec![Operation::File(op)];
                self.apply_batch(&Batch { volume, session, operations, placed, now_ns }, reservations)
            }
            Request::Holders { hash, add, remove, keep } => {
                let Some(mut holders) = self.records().holders(hash) else {
                    return Outcome { done: 0, rejection: Some(Error::NotFound.into()) };
                };
                holders.retain(|holder| !add.contains(holder));
                holders.extend(add);
                if holders.iter().filter(|holder| !remove.contains(holder)).count() >= keep {
                    holders.retain(|holder| !remove.contains(holder));
                }
                self.put(piece_key(hash), &holders);
                self.advance_clock();
                Outcome { done: 1, rejection: None }
            }
        }
    }

    /// Applies operations in order, until one is rejected or the draft is full.
    pub fn apply_batch(&mut self, batch: &Batch, reservations: &mut Reservations) -> Outcome {
        let placed: HashMap<Hash, &[NodeId]> =
            batch.placed.iter().map(|(hash, nodes)| (*hash, &nodes[..])).collect();
        let mut session = batch.session.clone();
        for (done, operation) in batch.operations.iter().enumerate() {
            if done > 0 && self.is_full() {
                return Outcome { done, rejection: None };
            }
            let mut edit = Edit { draft: self, volume: &batch.volume, placed: &placed, now_ns: batch.now_ns };
            if let Err(rejection) = edit.perform(operation, session.as_ref(), reservations) {
                return Outcome { done, rejection: Some(rejection) };
            }
            if let Some(session) = &mut session {
                session.number += 1;
            }
        }
        Outcome { done: batch.operations.len(), rejection: None }
    }

    /// Every transaction compares and sets this record, which serializes those of successive leaders.
    /// Without other edits, the transaction checks that the draft began from the newest records.
    pub fn advance_clock(&mut self) {
        let version = self.version;
        self.put(clock_key(version.writer), &version);
        self.version.number += 1;
    }
}

impl Edit<'_> {
    fn perform(
        &mut self,
        operation: &Operation,
        session: Option<&Session>,
        reservations: &mut Reservations,
    ) -> Result<(), Rejection> {
        if let Some(session) = session
            && self.draft.records().is_repeat(session)?
        {
            return Ok(());
        }
        if reservations.blocks(self.volume, self.tree(), session.map(|session| session.mount), operation) {
            return Err(Rejection::Reserved);
        }
        let holder = || session.ok_or_else(|| Error::Invalid("only a mount can hold locks".into()));
        match operation {
            Operation::File(op) => {
                if let FileOp::Create { parent, name, inode } = op {
                    reservations.remove(self.volume, *parent, name);
                    if session.is_some() {
                        // The mount has already shown this as the directory's time.
                        self.now_ns = inode.mtime_ns;
                    }
                }
                self.apply(op)?;
            }
            Operation::Replace { ino, base, extents, attributes } => {
                if fingerprint(&self.tree().inode(*ino)?.extents) != *base {
                    return Err(Rejection::Changed);
                }
                self.update(*ino, attributes, |content| content.clone_from(extents))?;
            }
            Operation::Link { ino, parent, name } => self.link(*ino, *parent, name)?,
            Operation::Reserve { mount, ino, parent, name } => {
                self.check_free(*parent, name)?;
                reservations.insert(self.volume, *parent, name, *mount, *ino);
                return Ok(());
            }
            Operation::Lease { mount, id, directory } => {
                // Near the limit, each file is asked for, so that its `open` can fail.
                let records = self.draft.records();
                let is_far_from = |limit: usize| records.file_count() < limit - limit / 20;
                let has_room = (is_far_from(MAX_FILES) || is_far_from(records.limits().files))
                    && records.allowance(self.volume, Measure::Files, FILES_PER_LEASE).is_ok();
                let is_granted = has_room && reservations.lease(self.volume, *directory, *mount, *id);
                return is_granted.then_some(()).ok_or(Rejection::Locked);
            }
            Operation::EndLease(id) => reservations.end_lease(*id),
            Operation::Lock { ino, lock } => self.draft.lock(self.volume, *ino, holder()?, *lock)?,
            Operation::ReleaseEarlierLocks => self.draft.release_earlier_locks(self.volume, holder()?),
            Operation::AddSnapshot(snapshot) => self.draft.add_snapshot(self.volume, snapshot)?,
        }
        if let Some(session) = session {
            self.draft.put(session_key(session), &session.number);
        }
        self.draft.advance_clock();
        Ok(())
    }
}

impl Records<'_> {
    /// Whether the pod exists and has not ended. Only such a pod can write or hold a lock.
    pub(super) fn is_running(self, pod: &Key, uid: &str) -> bool {
        self.0.get(pod).is_some_and(|pod| pod.uid() == uid && !pod.is_finished())
    }

    fn is_repeat(self, session: &Session) -> Result<bool, Error> {
        let last: u64 = self.get(&session_key(session)).unwrap_or(0);
        if last >= session.number {
            return Ok(true);
        }
        if !self.is_running(&session.pod, &session.pod_uid) {
            return Err(Error::Disrupted("the cluster no longer runs this pod here".into()));
        }
        if last < session.after {
            return Err(Error::Disrupted("the cluster recovered without some of this pod's writes".into()));
        }
        Ok(false)
    }
}

fn session_key(session: &Session) -> Key {
    Key::new(SESSIONS, "", format!("{}/{:x}", session.pod_uid, session.mount))
}
