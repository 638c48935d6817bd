//! One mount's connection to the daemon. While the daemon is away, calls wait and are repeated.

use super::in_use::InUse;
use super::protocol::{Call, Described, Notice, Query, Source, Space, pod_key};
use super::socket::Socket;
use crate::packs::SMALL_BYTES;
use crate::storage::locked;
use gaggle_base::pods::PodRef;
use gaggle_sched::storage::{Error, Hash, Ino, Operation, Outcome, PIECE_BYTES, Rejection, Session};
use serde::de::DeserializeOwned;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const RETRY_AFTER: Duration = Duration::from_millis(100);
/// While the volume has ample room, small writes rely on a check that is this recent.
const ROOM_KNOWN_FOR: Duration = Duration::from_millis(200);

pub(super) struct Client {
    daemon: Arc<Socket>,
    pub scratch: PathBuf,
    pod: PodRef,
    volume: String,
    pub id: u64,
    pub in_use: Arc<InUse>,
    /// The numbers of the last operation sent and of the last one committed.
    numbers: Mutex<(u64, u64)>,
    /// Why data written to this mount was lost. Shells ignore a failed `close`, so the pod has to fail for it.
    failure: Mutex<Option<Error>>,
    /// A loss that its writer could not be told of.
    untold: Mutex<Option<Error>>,
    /// The volume's free bytes, and when they were asked for.
    room: Mutex<Option<(u64, Instant)>>,
}

impl Client {
    pub(super) fn new(daemon: Arc<Socket>, scratch: PathBuf, pod: PodRef, volume: String) -> Self {
        Self {
            daemon,
            scratch,
            pod,
            volume,
            id: rand::random(),
            in_use: Arc::default(),
            numbers: Mutex::default(),
            failure: Mutex::default(),
            untold: Mutex::default(),
            room: Mutex::default(),
        }
    }

    /// The unique name of this mount in the mount table.
    pub(super) fn source(&self) -> String {
        format!("gaggle-{:016x}", self.id)
    }

    /// Remembers the first failure, or any disruption.
    pub(super) fn fail(&self, error: Error) -> Error {
        let mut failure = locked(&self.failure);
        if failure.is_none() || matches!(error, Error::Disrupted(_)) {
            *failure = Some(error.clone());
        }
        error
    }

    pub(crate) fn check_intact(&self) -> Result<(), Error> {
        locked(&self.failure).clone().map_or(Ok(()), Err)
    }

    /// After a loss that the writer takes for a success. Any later change could be a marker that says so to others.
    pub(super) fn block(self: &Arc<Self>, error: Error) {
        if self.refuse_changes(error.clone()) {
            self.notify(Notice::Blocked(error.to_string()));
        }
    }

    /// As [`Client::block`], without an Event. Returns whether changes were accepted until now.
    pub(crate) fn refuse_changes(&self, error: Error) -> bool {
        locked(&self.untold).replace(self.fail(error)).is_none()
    }

    pub(crate) fn check_unblocked(&self) -> Result<(), Error> {
        locked(&self.untold).clone().map_or(Ok(()), Err)
    }

    /// Emits an Event in the background.
    pub(crate) fn notify(self: &Arc<Self>, notice: Notice) {
        let client = self.clone();
        tokio::spawn(async move { client.ask::<()>(Query::Notify(notice)).await });
    }

    pub(crate) fn check_usable(&self) -> Result<(), Error> {
        locked(&self.failure).clone().filter(|error| matches!(error, Error::Disrupted(_))).map_or(Ok(()), Err)
    }

    pub(super) async fn ask<T: DeserializeOwned>(&self, query: Query) -> Result<T, Error> {
        let call = Call { pod: pod_key(&self.pod), volume: self.volume.clone(), query };
        loop {
            self.check_usable()?;
            match self.daemon.call(&call).await {
                Ok(Err(disrupted @ Error::Disrupted(_))) => return Err(self.fail(disrupted)),
                Ok(answer) => return answer,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(error.into()),
                Err(_) => tokio::time::sleep(RETRY_AFTER).await,
            }
        }
    }

    pub(super) async fn space(&self) -> Result<Space, Error> {
        self.ask(Query::Space).await
    }

    pub(super) async fn describe(&self, ino: Ino, source: Source) -> Result<Described, Error> {
        self.ask(Query::Describe(ino, source)).await
    }

    /// The volume's free bytes, or an error if it or the disk lacks room for `bytes` more.
    pub(super) async fn room(&self, bytes: u64) -> Result<u64, Error> {
        let known = *locked(&self.room);
        if let Some((free, at)) = known
            && bytes <= SMALL_BYTES as u64
            && free > 8 * u64::from(PIECE_BYTES)
            && at.elapsed() < ROOM_KNOWN_FOR
        {
            return Ok(free);
        }
        let free = self.ask(Query::Room(bytes)).await;
        *locked(&self.room) = free.as_ref().ok().map(|free| (*free, Instant::now()));
        free
    }

    /// Only one call may run at a time: the leader keeps one number per mount.
    pub(super) async fn commit(&self, operations: Vec<Operation>, new: Vec<Hash>) -> Outcome {
        let (sent, after) = *locked(&self.numbers);
        let count = operations.len() as u64;
        let session = Session {
            pod: pod_key(&self.pod),
            pod_uid: self.pod.uid.clone(),
            mount: self.id,
            number: sent + 1,
            after,
        };
        let outcome = self.ask(Query::Batch { session, operations, new }).await;
        let outcome = outcome.unwrap_or_else(|error| Outcome { done: 0, rejection: Some(error.into()) });
        *locked(&self.numbers) =
            (sent + count, if outcome.done > 0 { sent + outcome.done as u64 } else { after });
        if let Some(Rejection::Failed(disrupted @ Error::Disrupted(_))) = &outcome.rejection {
            self.fail(disrupted.clone());
        }
        outcome
    }

    pub(super) fn has_committed(&self) -> bool {
        locked(&self.numbers).1 > 0
    }
}
