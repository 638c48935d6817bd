//! The loop's state. The other modules add their methods to [`Shell`].

use super::engine_run::EngineRun;
use super::entry::Entry;
use super::limits::Limits;
use super::link::Connector;
use super::placeholders::Placeholders;
use super::pulls::Pulls;
use super::question::Question;
use super::reports::Report;
use crate::engine::{Engine, EngineError, EngineEvent};
use crate::environments::{Saver, Seeds};
use crate::files::layouts::Layouts;
use crate::hold::Hold;
use crate::identity::{Owner, PodId};
use crate::images::Builds;
use crate::mounts::Mounter;
use crate::planner::ImageIndex;
use crate::spec::{ApiPlace, Desktop, PullSpec};
use crate::{EngineState, ImagePeers, PodTokens, Queues};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered};
use gaggle_base::network::PodNetwork;
use gaggle_sched::confinement::Confinement;
use gaggle_sched::controller::Note;
use gaggle_sched::state::Revision;
use gaggle_sched::state::{Applied, Propose, Refused, Seen, Unavailable, View};
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The loop's inputs.
pub(crate) struct Inputs {
    pub confinement: Confinement,
    pub owner: Owner,
    pub dir: PathBuf,
    pub(crate) mounter: Arc<Mounter>,
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub api: Option<ApiPlace>,
    pub tokens: Arc<dyn PodTokens>,
    pub network: Option<Arc<dyn PodNetwork>>,
    pub queues: Option<Arc<dyn Queues>>,
    pub view: View,
    pub current: watch::Receiver<bool>,
    /// The owner wants the node back.
    pub frozen: watch::Receiver<bool>,
    pub hold: Hold,
    pub propose: Arc<dyn Propose>,
    pub peers: Arc<dyn ImagePeers>,
    pub builds: Arc<Builds>,
    pub(crate) saver: Arc<Saver>,
    pub seeds: Arc<Seeds>,
    pub connector: Connector,
    pub notes: mpsc::Sender<Note>,
    pub(crate) questions: mpsc::Receiver<Question>,
    /// This node has left the cluster, so no pod is wanted.
    pub left: CancellationToken,
    /// See [`crate::Agent::identify`].
    pub peer: Arc<std::sync::OnceLock<String>>,
    pub loopback: watch::Receiver<gaggle_base::web::Loopback>,
    pub stop: CancellationToken,
    pub(crate) engine_state: watch::Sender<EngineState>,
    pub images: watch::Sender<Vec<String>>,
    pub engine: watch::Sender<Option<Arc<dyn Engine>>>,
    /// How many pods are bound here or have containers here.
    pub pods: watch::Sender<usize>,
}

/// A connected engine and the state tied to it.
pub(crate) struct Linked {
    pub engine: Arc<dyn Engine>,
    pub events: BoxStream<'static, Result<EngineEvent, EngineError>>,
    pub pulls: Arc<Pulls>,
    pub(crate) pulse: AbortHandle,
    pub(crate) trial: AbortHandle,
    pub copies: AbortHandle,
    /// It has run the trial container. Until then it gets no new pods.
    pub has_passed: bool,
}

pub(super) type Outcome = (String, Result<Result<Applied, Refused>, Unavailable>);

pub(crate) struct Shell {
    pub inputs: Inputs,
    /// On a confined node.
    pub gate: Option<Gate>,
    pub linked: Option<Linked>,
    /// `None` until the engine has first answered.
    pub(crate) engine_run: Option<EngineRun>,
    /// By pod uid: pods bound here, and those that containers of ours belong to.
    pub entries: BTreeMap<String, Entry>,
    /// The entries that are or were at-most-once pods. Each turn of the loop checks these, not all the finished pods.
    pub(crate) single_candidates: BTreeSet<String>,
    /// Which pod a container belongs to.
    pub(crate) pod_of: BTreeMap<String, String>,
    /// Containers that ran out of memory and have not ended yet.
    pub(crate) out_of_memory: BTreeSet<String>,
    /// Containers that were killed externally, each with the task that waits for a possible OOM event.
    pub killed: BTreeMap<String, oneshot::Sender<()>>,
    pub images: ImageIndex,
    /// A listing of images is under way; `true`: another is wanted after it.
    pub(crate) images_listing: Option<bool>,
    /// By image and credentials: the starts that wait for it.
    pub awaited: BTreeMap<PullSpec, Vec<(String, String, u32)>>,
    /// By container, as `hooks`.
    pub probes: BTreeMap<String, AbortHandle>,
    /// Running `postStart` hooks. Unlike probes they are not restarted on reconnection, so they outlive the engine connection.
    pub hooks: BTreeMap<String, AbortHandle>,
    pub desktop: Desktop,
    pub dirty: BTreeSet<String>,
    pub seen: Option<Seen>,
    pub(crate) swept: bool,
    pub reports: mpsc::Sender<Report>,
    pub limits: Arc<Limits>,
    pub(crate) placeholders: Arc<Placeholders>,
    /// Exits of solo containers seen before their start was reported. They count only once that report arrives.
    pub(crate) early_ends: BTreeMap<String, (i32, Timestamp)>,
    pub proposals: FuturesUnordered<BoxFuture<'static, Outcome>>,
    pub tasks: JoinSet<()>,
    /// Of the files of pods that are gone. Each counts as a pod, so that a node that leaves waits for it.
    pub removals: JoinSet<()>,
    /// The confirmation in flight.
    pub confirming: Option<BoxFuture<'static, Confirmed>>,
    pub ask_at_ms: u64,
    /// The time and result of the last fencing check.
    pub looked_ms: u64,
    pub over: bool,
    pub had_singles: bool,
    pub(crate) frozen_since: Option<Timestamp>,
    pub(crate) is_halting: bool,
}

/// The result of a confirmation: when it was proposed, and its revision if it was committed.
pub(crate) struct Confirmed {
    pub asked_ms: u64,
    pub revision: Option<Revision>,
}

#[derive(Clone, PartialEq)]
pub(crate) struct Refusal {
    pub message: String,
    pub since: Instant,
}

pub(super) type Refusals = BTreeMap<PodId, Refusal>;

pub(crate) struct Gate {
    pub(crate) layouts: Layouts,
    pub refusals: Refusals,
    /// Those of them whose pods have nothing left on this node.
    pub(crate) cleared: watch::Sender<Refusals>,
}

impl Gate {
    pub(crate) fn new(layouts: Layouts) -> Self {
        Self { layouts, refusals: Refusals::new(), cleared: watch::Sender::default() }
    }

    pub(crate) fn cleared(&self) -> watch::Receiver<Refusals> {
        self.cleared.subscribe()
    }
}
