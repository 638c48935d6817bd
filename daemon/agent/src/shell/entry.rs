//! The loop's state for one pod.

use crate::files::Upkeep;
use crate::identity::{Attempt, Observed, PodId};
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
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A pod as the view has it.
#[derive(Clone)]
pub struct Wanted {
    pub object: Arc<Object>,
    pub pod: Arc<Pod>,
}

pub struct Entry {
    pub id: PodId,
    /// `None`: only its containers say that it was here.
    pub wanted: Option<Wanted>,
    /// The newest binding that was obeyed.
    pub attempt: Attempt,
    pub containers: BTreeMap<String, Observed>,
    /// By name, the container whose own process a client has joined last: what it said before was told then.
    pub joined: BTreeMap<String, String>,
    pub memory: Memory,
    /// A task is at work on its containers.
    pub busy: bool,
    /// Containers whose end is being looked into.
    pub concluding: BTreeSet<String>,
    pub wake_at: Option<Timestamp>,
    /// Nothing of it is left here: its object is to go.
    pub forgotten: bool,
    /// A status (or the deletion) is under way to the group.
    pub flying: bool,
    pub refusals: u32,
    pub retry_at: Option<Instant>,
    /// Which group's view it was wanted by.
    pub of_group: Option<String>,
    /// That group yielded: what it was there, and until when the new one is waited for.
    pub offered: Option<(Arc<Object>, Timestamp)>,
    /// A stop failed: another is not tried sooner.
    pub stop_after: Option<Instant>,
    /// When its tokens are to be written anew; `None`: not known yet.
    pub renew_at: Option<Timestamp>,
    /// What its volumes' files hold may have changed since they were written.
    pub outdated: bool,
    pub upkeep: Arc<Upkeep>,
    pub volumes: VolumeState,
    pub workflow: TaskState,
    pub control: Control,
}

impl Entry {
    pub fn new(id: PodId, now: Timestamp) -> Self {
        Self {
            id,
            wanted: None,
            attempt: Attempt::default(),
            containers: BTreeMap::new(),
            joined: BTreeMap::new(),
            memory: Memory::new(now),
            busy: false,
            concluding: BTreeSet::new(),
            wake_at: None,
            forgotten: false,
            flying: false,
            refusals: 0,
            retry_at: None,
            of_group: None,
            offered: None,
            stop_after: None,
            renew_at: None,
            outdated: false,
            upkeep: Arc::default(),
            volumes: VolumeState::default(),
            workflow: TaskState::default(),
            control: Control::default(),
        }
    }

    /// The pod as the view has it.
    pub fn pod(&self) -> Option<&Pod> {
        self.wanted.as_ref().map(|wanted| wanted.pod.as_ref())
    }

    /// Whether at most one of the pod may run in the whole flock.
    pub fn is_single(&self) -> bool {
        self.containers.values().any(|observed| observed.single)
            || self.wanted.as_ref().is_some_and(|wanted| is_single(&wanted.pod))
    }

    /// Whether something that failed is not to be tried again yet.
    pub fn is_resting(&self) -> bool {
        self.retry_at.is_some_and(|at| Instant::now() < at)
    }

    pub fn key(&self) -> Key {
        Key::of::<Pod>(self.id.namespace.clone(), self.id.name.clone())
    }
}

#[derive(Default)]
pub struct Control {
    /// Containers that are frozen, by id.
    pub frozen: BTreeSet<String>,
    /// The pod is to be frozen, so nothing probes it.
    pub is_held: bool,
    /// Containers that the engine is changing, by id.
    pub changing: BTreeSet<String>,
    /// Why the last change failed, and when to try again.
    pub failure: Option<(String, Timestamp)>,
    pub sizes: Sizes,
    pub eviction: Option<Eviction>,
    /// When the containers of the finished pod are removed, to free the disk or to erase Secrets.
    pub reclaim_at: Option<Timestamp>,
    /// When to look whether the finished pod's containers may go for the Secrets in them.
    pub secrets_check_at: Option<Timestamp>,
}

impl Control {
    /// Whether probes can run. They would also fail while a freeze that is no longer wanted is under way.
    pub fn is_thawed(&self) -> bool {
        !self.is_held && self.frozen.is_empty() && self.changing.is_empty()
    }

    pub fn may_change(&self, id: &str, now: Timestamp) -> bool {
        !self.changing.contains(id) && self.failure.as_ref().is_none_or(|(_, until)| *until <= now)
    }
}

/// What each start of a container runs with, by name and restart count.
pub type Sizes = BTreeMap<(String, u32), ResourceRequirements>;

#[derive(Default)]
pub struct TaskState {
    /// `None` until the pod is sampled.
    pub used: Option<Total>,
    pub task: Option<Arc<PodTask>>,
    pub is_busy: bool,
    pub is_staged: bool,
    /// Why a transfer waits.
    pub waiting: Waiting,
    /// The [`gaggle_workflow::task::Report`], as JSON.
    pub report: Option<String>,
}

#[derive(Default)]
pub struct VolumeState {
    /// Whether the pod has a shared volume; `None` until all its claims have been seen bound.
    pub is_shared: Option<bool>,
    pub is_draining: bool,
    pub outcome: Option<Result<(), DrainError>>,
    /// Ends the pod's waits for mounts and drains.
    pub cancel: CancellationToken,
}

impl VolumeState {
    /// Cancels the waits in progress. Later ones are unaffected, since a pod can be adopted again.
    pub fn cancel_waits(&mut self) {
        std::mem::take(&mut self.cancel).cancel();
    }
}
