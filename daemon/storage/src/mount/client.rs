//! One mount's connection to the daemon. While the daemon is away, calls wait and are repeated.

use super::protocol::{Call, Query, pod_key};
use super::socket::Socket;
use crate::storage::locked;
use gaggle_base::pods::PodRef;
use gaggle_sched::storage::{Error, FileOp, Hash, Inode, Session};
use serde::de::DeserializeOwned;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const RETRY_AFTER: Duration = Duration::from_millis(100);

pub struct Client {
    daemon: Arc<Socket>,
    pub scratch: PathBuf,
    pod: PodRef,
    volume: String,
    id: u64,
    /// The numbers of the last operation sent and of the last one committed. Held during a commit: the leader keeps
    /// only one number per mount.
    numbers: tokio::sync::Mutex<(u64, u64)>,
    /// Why data written to this mount was lost. Shells ignore a failed `close`, so the pod has to fail for it.
    failure: Mutex<Option<Error>>,
}

impl Client {
    pub fn new(daemon: Arc<Socket>, scratch: PathBuf, pod: PodRef, volume: String) -> Self {
        let (numbers, failure) = Default::default();
        Self { daemon, scratch, pod, volume, id: rand::random(), numbers, failure }
    }

    /// The unique name of this mount in the mount table.
    pub fn source(&self) -> String {
        format!("gaggle-{:016x}", self.id)
    }

    /// Remembers the first failure, or any disruption.
    pub fn fail(&self, error: Error) -> Error {
        let mut failure = locked(&self.failure);
        if failure.is_none() || matches!(error, Error::Disrupted(_)) {
            *failure = Some(error.clone());
        }
        error
    }

    pub fn check_usable(&self) -> Result<(), Error> {
        locked(&self.failure).clone().filter(|error| matches!(error, Error::Disrupted(_))).map_or(Ok(()), Err)
    }

    pub async fn ask<T: DeserializeOwned>(&self, query: Query) -> Result<T, Error> {
        let call = Call { pod: pod_key(&self.pod), volume: self.volume.clone(), query };
        loop {
            self.check_usable()?;
            match self.daemon.call(&call).await {
                Ok(Err(disrupted @ Error::Disrupted(_))) => return Err(self.fail(disrupted)),
                Ok(answer) => return answer,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(error.into()),
                Err(_) => {}
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    pub async fn commit(&self, op: FileOp, new: Vec<Hash>) -> Result<Option<Inode>, Error> {
        let (sent, committed) = &mut *self.numbers.lock().await;
        *sent += 1;
        let (pod, pod_uid) = (pod_key(&self.pod), self.pod.uid.clone());
        let session = Session { pod, pod_uid, mount: self.id, number: *sent, after: *committed };
        let inode = self.ask(Query::Commit { session, op: Box::new(op), new }).await?;
        *committed = *sent;
        Ok(inode)
    }

    /// Succeeds if everything written to this mount is in the cluster's state.
    pub async fn confirm(&self) -> Result<(), Error> {
        let (_, committed) = *self.numbers.lock().await;
        if committed > 0 {
            self.commit(FileOp::Confirm, Vec::new()).await?;
        }
        locked(&self.failure).clone().map_or(Ok(()), Err)
    }
}
