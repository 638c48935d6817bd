//! The state of a node's storage service. Its methods are in the modules for each job.

use crate::blobs::Transfers;
use crate::commit::{self, Queued};
use crate::disk::Disk;
use crate::peers::Pool;
use crate::{Cluster, upkeep};
use gaggle_common::tasks;
use gaggle_sched::controller::Note;
use gaggle_sched::state::{Key, Propose, View};
use gaggle_sched::storage::{Error, NodeId, Records, Snapshot};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;

/// See [`Config::grace`].
pub const DEFAULT_GRACE: Duration = Duration::from_secs(20 * 60);
/// Operations that wait for the leader's next transaction. Further ones wait to be queued.
const QUEUED_OPERATIONS: usize = 256;

pub struct Config {
    pub id: NodeId,
    pub node: String,
    /// An absolute path.
    pub dir: PathBuf,
    /// How long garbage is kept. Copies on an unreachable node are replaced after half of this time.
    pub grace: Duration,
    pub view: View,
    pub propose: Arc<dyn Propose>,
    pub cluster: Arc<dyn Cluster>,
    pub events: mpsc::Sender<Note>,
}

pub struct Storage {
    pub(crate) config: Config,
    pub(crate) disk: Arc<Disk>,
    pub(crate) pool: Pool,
    pub(crate) transfers: Transfers,
    pub(crate) queue: mpsc::Sender<Queued>,
}

impl Storage {
    /// Opens the local blob store and starts committing, repair and garbage collection.
    pub fn start(config: Config) -> io::Result<Arc<Self>> {
        let disk = Arc::new(Disk::open(&config.dir, &config.node)?);
        let (queue, queued) = mpsc::channel(QUEUED_OPERATIONS);
        let storage =
            Arc::new(Self { config, disk, pool: Pool::default(), transfers: Transfers::default(), queue });
        tasks::spawn("volume commits", commit::run(storage.clone(), queued));
        tasks::spawn("volume upkeep", upkeep::run(storage.clone()));
        Ok(storage)
    }

    /// A short read of the local replica.
    pub fn read<T>(&self, read: impl FnOnce(Records) -> T) -> T {
        self.config.view.read(|store| read(Records(store.objects())))
    }

    /// A copy of the local replica for long reads.
    pub fn snapshot(&self) -> Snapshot {
        self.read(|records| records.0.clone())
    }

    pub(crate) fn warn(&self, about: &Key, reason: &str, message: String) {
        // With the queue full of Events, one more would add nothing.
        let _ = self.config.events.try_send(Note::warning(about, "gaggle-storage", reason, message));
    }

    /// Emits an Event for an error that a person has to deal with.
    pub(crate) fn report(&self, about: &Key, error: &Error) {
        match error {
            Error::NoSpace(_) => self.warn(about, "VolumeFull", error.to_string()),
            Error::Io(_) | Error::Disrupted(_) => self.warn(about, "VolumeError", error.to_string()),
            _ => {}
        }
    }
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs disk I/O or a long computation off the threads that serve the network.
pub(crate) async fn blocking<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, E>
where
    T: Send + 'static,
    E: From<io::Error> + Send + 'static,
{
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

pub(crate) fn now_ns() -> i64 {
    gaggle_base::now().0.as_nanosecond() as i64
}

/// Inode numbers are random, so nodes need no agreement on them.
pub(crate) fn new_ino() -> u64 {
    rand::random_range(2..1 << 63)
}
