//! The state of a node's storage service. Its methods are in the modules for each job.

use crate::blobs::Transfers;
use crate::commit::{self, Queued};
use crate::disk::{Disk, Reserve};
use crate::peers::Pool;
use crate::reclaim::{Claims, Fruitless, Holds};
use crate::served::Sources;
use crate::shortage::Shortage;
use crate::status::Statuses;
use crate::unapplied::Unapplied;
use crate::{Cluster, LastCopies, upkeep};
use gaggle_base::files::{self, Flush};
use gaggle_common::tasks;
use gaggle_sched::controller::Note;
use gaggle_sched::state::{Key, Propose, Resource, View};
use gaggle_sched::storage::{Error, NodeId, Records, Snapshot};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;

/// See [`Config::grace`].
pub const DEFAULT_GRACE: Duration = Duration::from_secs(20 * 60);
/// With `true` on the Namespace `kube-system`, the namespace that stores the most must leave some of each disk to the others.
const FAIR_DISKS: &str = "gaggle.dev/fair-disks";
/// Operations that wait for the leader's next transaction. Further ones wait to be queued.
const QUEUED_OPERATIONS: usize = 256;

/// What a node's storage service starts with.
pub struct Config {
    /// Identifies this node in the storage records.
    pub id: NodeId,
    /// This node's name.
    pub node: String,
    /// An absolute path.
    pub dir: PathBuf,
    /// How long garbage is kept. Copies on an unreachable node are replaced after half of this time.
    pub grace: Duration,
    /// The local replica, which holds the volumes' file trees.
    pub view: View,
    /// Submits changes to the leader.
    pub propose: Arc<dyn Propose>,
    /// The other nodes.
    pub cluster: Arc<dyn Cluster>,
    /// Receives the Events to emit.
    pub events: mpsc::Sender<Note>,
}

/// A node's storage service: its pieces on disk, their transfers, and the commits of writes to volumes.
pub struct Storage {
    pub(crate) config: Config,
    pub(crate) disk: Arc<Disk>,
    pub(crate) pool: Pool,
    pub(crate) transfers: Transfers,
    pub(crate) statuses: Statuses,
    pub(crate) sources: Sources,
    pub(crate) unapplied: Unapplied,
    pub(crate) quotas: crate::quota::Usages,
    pub(crate) claims: Arc<Claims>,
    pub(crate) holds: Arc<Holds>,
    /// The pods that fail since they were refused space, each with its UID and that error.
    pub(crate) refused_pods: Mutex<HashMap<Key, (String, Error)>>,
    pub(crate) shortage: Mutex<Shortage>,
    /// Whether pods had mounts when the daemon started.
    pub(crate) found_mounts: bool,
    /// Held while the disk is freed.
    pub(crate) making_room: tokio::sync::Mutex<Option<Fruitless>>,
    pub(crate) queue: mpsc::Sender<Queued>,
}

impl Storage {
    /// Opens the local blob store and starts committing, repair and garbage collection.
    pub fn start(config: Config) -> io::Result<Arc<Self>> {
        let disk = Arc::new(Disk::open(&config.dir, &config.node)?);
        let (queue, queued) = mpsc::channel(QUEUED_OPERATIONS);
        LastCopies::forget(&config.dir)?;
        let storage = Arc::new(Self {
            statuses: Statuses::open(&config.dir),
            unapplied: Unapplied::new(config.view.clone()),
            claims: Claims::new(config.grace).into(),
            holds: Arc::default(),
            refused_pods: Mutex::default(),
            shortage: Mutex::default(),
            found_mounts: crate::mount::has_mount_points(&config.dir),
            config,
            disk,
            quotas: Default::default(),
            sources: Sources::default(),
            pool: Pool::default(),
            transfers: Transfers::default(),
            making_room: tokio::sync::Mutex::default(),
            queue,
        });
        tasks::spawn("volume commits", commit::run(storage.clone(), queued));
        tasks::spawn("volume upkeep", upkeep::run(storage.clone()));
        tasks::spawn("volume disk upkeep", upkeep::keep_disk(storage.clone()));
        tasks::spawn("volume disk count", upkeep::count_bytes(storage.clone()));
        tasks::spawn("volume scrub", upkeep::scrub(storage.clone()));
        Ok(storage)
    }

    /// A short read of the local replica.
    pub(crate) fn read<T>(&self, read: impl FnOnce(Records) -> T) -> T {
        self.config.view.read(|store| read(Records(store.objects())))
    }

    /// A copy of the local replica for long reads.
    pub(crate) fn snapshot(&self) -> Snapshot {
        self.read(|records| records.0.clone())
    }

    pub(crate) fn is_guest(&self) -> bool {
        self.config.cluster.is_guest(self.config.id)
    }

    pub(crate) fn has_fair_disks(&self) -> bool {
        let key = Key::new(Resource::fixed("namespaces"), "", "kube-system");
        self.read(|records| records.0.get(&key).is_none_or(|it| it.annotation(FAIR_DISKS) != Some("false")))
    }

    /// What a write to this volume must leave free.
    pub(crate) fn reserve_for(&self, volume: &str) -> Reserve {
        let spares = self.has_fair_disks() && self.read(|records| records.must_spare_disks(volume));
        if spares { Reserve::OwnerAndOthers } else { Reserve::Owner }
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

/// Removes entries, and returns their memory. A map would otherwise stay as large as it was after the largest burst of writes.
pub(crate) fn prune<K: Eq + std::hash::Hash, V>(map: &mut HashMap<K, V>, keep: impl Fn(&V) -> bool) {
    map.retain(|_, value| keep(value));
    map.shrink_to_fit();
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

/// Replaces a small JSON file, whole or not at all.
pub(crate) fn save_json(file: &Path, value: &impl Serialize) -> io::Result<()> {
    files::replace(file, &serde_json::to_vec(value)?, Flush::Data)
}

/// `None` if the file is missing or damaged.
pub(crate) fn load_json<T: DeserializeOwned>(file: &Path) -> Option<T> {
    serde_json::from_slice(&std::fs::read(file).ok()?).ok()
}

pub(crate) fn now_ns() -> i64 {
    gaggle_base::now().0.as_nanosecond() as i64
}

/// Inode numbers are random, so nodes need no agreement on them.
pub(crate) fn new_ino() -> u64 {
    rand::random_range(2..1 << 63)
}
