//! The loop's state for one pod.

use crate::files::Upkeep;
use crate::identity::{FencingToken, Observed, PodId};
use crate::monitor::Total;
use crate::planner::Eviction;
use crate::planner::Memory;
use gaggle_base::storage::DrainError;
use gaggle_base::web::Waiting;
use gaggle_sched::controller::identity::is_single;
use gaggle_sched::state::{Key, Object};
use gaggle_workflow::task::PodTask;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A pod as stored in the local replica.
#[derive(Clone)]
pub(crate) struct Wanted {
    pub object: Arc<Object>,
    pub pod: Arc<Pod>,
}

#[derive(Default)]
pub(crate) struct Entry {
    pub id: PodId,
    /// `None` if the pod is known only from its containers.
    pub wanted: Option<Wanted>,
    /// The newest fencing token accepted.
    pub fencing_token: FencingToken,
    pub containers: BTreeMap<String, Observed>,
    /// By name, the container that a client last attached to. Its earlier output was replayed then.
    pub joined: BTreeMap<String, String>,
    pub memory: Memory,
    /// A task is operating on its containers.
    pub busy: bool,
    /// Containers whose exit is being inspected.
    pub concluding: BTreeSet<String>,
    pub wake_at: Option<Timestamp>,
    /// The pod is fully removed here, so its object can be deleted.
    pub forgotten: bool,
    /// A status write or the deletion is in flight.
    pub flying: bool,
    pub refusals: u32,
    pub retry_at: Option<Instant>,
    /// The group whose replica assigned the pod.
    pub of_group: Option<String>,
    /// After that group merged into another: the pod's old object, and the deadline for the offer.
    pub offered: Option<(Arc<Object>, Timestamp)>,
    /// The earliest retry after a failed stop.
    pub stop_after: Option<Instant>,
    /// When to renew its tokens; `None` if not known yet.
    pub renew_at: Option<Timestamp>,
    /// Its volumes' files may be stale.
    pub outdated: bool,
    pub upkeep: Arc<Upkeep>,
    pub volumes: VolumeState,
    pub workflow: TaskState,
    pub control: Control,
    /// The ids of the containers that have a worker's sockets. Those close when this is dropped.
    pub workers: Option<watch::Sender<Vec<String>>>,
}

impl Entry {
    pub(crate) fn new(id: PodId, now: Timestamp) -> Self {
        Self { id, memory: Memory::new(now), ..Self::default() }
    }

    /// The pod as stored in the local replica.
    pub(crate) fn pod(&self) -> Option<&Pod> {
        self.wanted.as_ref().map(|wanted| wanted.pod.as_ref())
    }

    /// Whether this is an at-most-once pod.
    pub(crate) fn is_single(&self) -> bool {
        self.containers.values().any(|observed| observed.single)
            || self.wanted.as_ref().is_some_and(|wanted| is_single(&wanted.pod))
    }

    /// Whether a failed operation is still backing off.
    pub(crate) fn is_resting(&self) -> bool {
        self.retry_at.is_some_and(|at| Instant::now() < at)
    }

    pub(crate) fn key(&self) -> Key {
        Key::of::<Pod>(self.id.namespace.clone(), self.id.name.clone())
    }
}

#[derive(Default)]
pub(crate) struct Control {
    /// Containers that are frozen, by id.
    pub frozen: BTreeSet<String>,
    /// The pod is to be frozen, so nothing probes it.
    pub is_held: bool,
    /// Containers that the engine is changing, by id.
    pub changing: BTreeSet<String>,
    /// Why the last change failed, and when to try again.
    pub failure: Option<(String, Timestamp)>,
    pub(crate) sizes: Sizes,
    pub eviction: Option<Eviction>,
    /// When the containers of the finished pod are removed, to free the disk or to erase Secrets.
    pub(crate) reclaim_at: Option<Timestamp>,
    /// When to check whether the finished pod's containers can be removed to erase their Secrets.
    pub(crate) secrets_check_at: Option<Timestamp>,
}

impl Control {
    /// Whether probes can run. They would also fail while a freeze that is no longer wanted is under way.
    pub(crate) fn is_thawed(&self) -> bool {
        !self.is_held && self.frozen.is_empty() && self.changing.is_empty()
    }

    pub(crate) fn may_change(&self, id: &str, now: Timestamp) -> bool {
        !self.changing.contains(id) && self.failure.as_ref().is_none_or(|(_, until)| *until <= now)
    }
}

/// What each start of a container runs with, by name and restart count.
pub(crate) type Sizes = BTreeMap<(String, u32), ResourceRequirements>;

#[derive(Default)]
pub(crate) struct TaskState {
    /// `None` until the pod is sampled.
    pub used: Option<Total>,
    pub task: Option<Arc<PodTask>>,
    pub is_busy: bool,
    pub(crate) is_staged: bool,
    /// Why a transfer waits.
    pub waiting: Waiting,
    /// The [`gaggle_workflow::task::Report`], as JSON.
    pub report: Option<String>,
}

#[derive(Default)]
pub(crate) struct VolumeState {
    /// Whether the pod has a shared volume; `None` until all its claims have been seen bound.
    pub is_shared: Option<bool>,
    pub(crate) is_draining: bool,
    pub outcome: Option<Result<(), DrainError>>,
    /// Ends the pod's waits for mounts and drains.
    pub cancel: CancellationToken,
}

impl VolumeState {
    /// Cancels the waits in progress. Later ones are unaffected, since a pod can be adopted again.
    pub(crate) fn cancel_waits(&mut self) {
        std::mem::take(&mut self.cancel).cancel();
    }
}
