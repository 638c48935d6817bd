//! The agent's one loop: it owns all state, hands inputs to the planner and actions to tasks, and writes statuses.
//!
//! It must never decide what a pod needs (that is the planner's) nor wait for the engine (tasks do).

mod admit;
mod attend;
mod confine;
mod confirm;
mod control;
mod engine_run;
mod entry;
mod grpc;
mod halt;
mod hooks;
mod http;
mod inputs;
mod limits;
mod link;
mod network;
mod probes;
mod pulls;
mod pulse;
mod questions;
mod reports;
mod resize;
mod secrets;
mod settle;
mod solo;
mod starts;
mod subject;
mod work;
mod workflow;
mod writes;

pub use link::Connector;
pub use questions::{QUESTIONS_WAITING, Question};
pub use reports::Report;
pub use solo::holder;

use super::engine::{Engine, EngineEvent};
use super::hold::Hold;
use super::identity::{Observed, Owner};
use super::images::Builds;
use super::mounts::{Mounter, local};
use super::planner::ImageIndex;
use super::spec::{ApiPlace, Desktop, ImageWish};
use super::{EngineState, ImagePeers, PodTokens};
use crate::environments::{Saver, Seeds};
use crate::files::layouts::Layouts;
use entry::Entry;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, StreamExt};
use gaggle_base::boottime::boottime_ms;
use gaggle_base::network::PodNetwork;
use gaggle_sched::confinement::Confinement;
use gaggle_sched::controller::Note;
use gaggle_sched::state::{Applied, Propose, Refused, Seen, Unavailable, View};
use k8s_openapi::jiff::Timestamp;
use limits::Limits;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Reports of tasks that wait for the loop; a full queue slows the tasks down.
const REPORTS_WAITING: usize = 256;

/// How many reports and events are taken in before plans are made.
const INPUTS_AT_ONCE: usize = 64;

/// How many statuses are under way to the group at once; more wait, and the newest of a pod goes.
const PROPOSALS_AT_ONCE: usize = 64;

/// When nothing is due, what is planned is looked at again after this.
const IDLE: Duration = Duration::from_secs(60);

/// What the loop is given.
pub struct Inputs {
    pub confinement: Confinement,
    pub owner: Owner,
    pub dir: PathBuf,
    pub mounter: Arc<Mounter>,
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub api: Option<ApiPlace>,
    pub tokens: Arc<dyn PodTokens>,
    pub network: Option<Arc<dyn PodNetwork>>,
    pub view: View,
    pub current: watch::Receiver<bool>,
    /// The owner wants the node back.
    pub frozen: watch::Receiver<bool>,
    pub hold: Hold,
    pub propose: Arc<dyn Propose>,
    pub peers: Arc<dyn ImagePeers>,
    pub builds: Arc<Builds>,
    pub saver: Arc<Saver>,
    pub seeds: Arc<Seeds>,
    pub connector: Connector,
    pub notes: mpsc::Sender<Note>,
    pub questions: mpsc::Receiver<Question>,
    /// This desktop has left the cluster: nothing here is wanted any more.
    pub left: CancellationToken,
    /// See [`crate::Agent::identify`].
    pub peer: Arc<std::sync::OnceLock<String>>,
    pub loopback: watch::Receiver<gaggle_base::web::Loopback>,
    pub stop: CancellationToken,
    pub engine_state: watch::Sender<EngineState>,
    pub images: watch::Sender<Vec<String>>,
    pub engine: watch::Sender<Option<Arc<dyn Engine>>>,
    /// How many pods are bound here or have containers here.
    pub pods: watch::Sender<usize>,
}

/// An engine that answers, and what hangs on it.
struct Linked {
    engine: Arc<dyn Engine>,
    events: BoxStream<'static, Result<EngineEvent, super::engine::EngineError>>,
    pulls: Arc<pulls::Pulls>,
    pulse: AbortHandle,
    trial: AbortHandle,
    copies: AbortHandle,
    /// It has run the trial container. Until then it gets no new pods.
    has_passed: bool,
}

type Outcome = (String, Result<Result<Applied, Refused>, Unavailable>);

pub struct Shell {
    inputs: Inputs,
    /// On a confined node.
    gate: Option<confine::Gate>,
    linked: Option<Linked>,
    /// `None` until the engine has first answered.
    engine_run: Option<engine_run::EngineRun>,
    /// By pod uid: pods bound here, and those that containers of ours belong to.
    entries: BTreeMap<String, Entry>,
    /// The entries that are or were at-most-once pods. Each turn of the loop checks these, not all the finished pods.
    single_candidates: BTreeSet<String>,
    /// Which pod a container belongs to.
    pod_of: BTreeMap<String, String>,
    /// Containers that ran out of memory and have not ended yet.
    out_of_memory: BTreeSet<String>,
    /// Containers that somebody else killed, and who waits to hear whether they ran out of memory.
    killed: BTreeMap<String, oneshot::Sender<()>>,
    images: ImageIndex,
    /// A listing of images is under way; `true`: another is wanted after it.
    images_listing: Option<bool>,
    /// By image and credentials: the starts that wait for it.
    awaited: BTreeMap<ImageWish, Vec<(String, String, u32)>>,
    /// By container, as `hooks`.
    probes: BTreeMap<String, AbortHandle>,
    /// `postStart` hooks that run: other than probes they are not begun anew with another engine, so they outlive the
    /// connection to one.
    hooks: BTreeMap<String, AbortHandle>,
    desktop: Desktop,
    dirty: BTreeSet<String>,
    seen: Option<Seen>,
    swept: bool,
    reports: mpsc::Sender<Report>,
    limits: Arc<Limits>,
    placeholders: Arc<solo::Placeholders>,
    /// Ends of solo containers that were seen before their start was reported. Without that report they are no ends.
    early_ends: BTreeMap<String, (i32, Timestamp)>,
    proposals: FuturesUnordered<BoxFuture<'static, Outcome>>,
    tasks: JoinSet<()>,
    /// Of the files of pods that are gone. Each counts as a pod, so that a node that leaves waits for it.
    removals: JoinSet<()>,
    /// A question to the group is under way, and when it was asked.
    confirming: Option<BoxFuture<'static, confirm::Confirmed>>,
    ask_at_ms: u64,
    /// When the loop last looked whether identities may run, and what it found.
    looked_ms: u64,
    over: bool,
    had_singles: bool,
    frozen_since: Option<Timestamp>,
    is_halting: bool,
}

/// The task's pod would wait for a report for ever. A new agent starts from what Docker shows.
fn pass_on_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
        std::panic::resume_unwind(panic);
    }
}

impl Shell {
    pub async fn run(inputs: Inputs) {
        let (reports, mut reported) = mpsc::channel(REPORTS_WAITING);
        let mut questions_open = true;
        let mut shell = Self::new(inputs, reports);
        let (stop, mut revision) = (shell.inputs.stop.clone(), shell.inputs.view.subscribe());
        let mut current = shell.inputs.current.clone();
        let mut current_open = true;
        let mut frozen = shell.inputs.frozen.clone();
        let (left, mut cleared) = (shell.inputs.left.clone(), false);
        let Inputs { mounter, view, propose, notes, .. } = &shell.inputs;
        shell.tasks.spawn(local::reclaim_forever(
            mounter.clone(),
            shell.inputs.engine.subscribe(),
            view.clone(),
            current.clone(),
            propose.clone(),
            notes.clone(),
        ));
        shell.tasks.spawn(shell.inputs.builds.clone().run(shell.inputs.engine.subscribe(), current.clone()));
        let node = shell.inputs.owner.node.clone();
        // A confined node refuses host paths, and does not say which it has.
        match &shell.gate {
            Some(gate) => {
                shell.tasks.spawn(confine::fail_forever(gate.cleared(), view.clone(), propose.clone()))
            }
            None => shell.tasks.spawn(crate::required_paths::answer_forever(
                node,
                view.clone(),
                current.clone(),
                propose.clone(),
            )),
        };
        if let Some(network) = &shell.inputs.network {
            let engine = shell.inputs.engine.subscribe();
            shell.tasks.spawn(network::follow_subnet(network.subnet(), engine, shell.hands_for()));
        }
        shell.link();
        shell.follow();
        loop {
            shell.heed_the_hold();
            shell.settle();
            let pods = shell.entries.len() + shell.removals.len();
            shell.inputs.pods.send_if_modified(|last| std::mem::replace(last, pods) != pods);
            let wake = shell.next_wake();
            tokio::select! {
                () = stop.cancelled() => break,
                changed = revision.changed() => match changed {
                    Ok(()) => shell.follow(),
                    Err(_) => break,
                },
                changed = current.changed(), if current_open => match changed {
                    Ok(()) => shell.follow_all(),
                    Err(_) => current_open = false,
                },
                Ok(()) = frozen.changed() => shell.follow_owner(),
                () = left.cancelled(), if !cleared => {
                    cleared = true;
                    shell.follow_all();
                }
                Some(report) = reported.recv() => {
                    shell.take(report);
                    for _ in 0..INPUTS_AT_ONCE {
                        let Ok(report) = reported.try_recv() else { break };
                        shell.take(report);
                    }
                }
                event = next_event(&mut shell.linked) => shell.event(event),
                Some(outcome) = shell.proposals.next() => shell.proposed(outcome),
                question = shell.inputs.questions.recv(), if questions_open => match question {
                    Some(question) => shell.answer(question),
                    None => questions_open = false,
                },
                Some(ended) = shell.tasks.join_next() => pass_on_panic(ended),
                Some(ended) = shell.removals.join_next() => pass_on_panic(ended),
                confirmed = confirm::answer(&mut shell.confirming) => shell.confirmed(confirmed),
                () = tokio::time::sleep(wake) => shell.woken(),
            }
        }
        // Containers go on without us; what was begun is found again by its labels.
        shell.tasks.shutdown().await;
    }

    fn new(inputs: Inputs, reports: mpsc::Sender<Report>) -> Self {
        let desktop = Desktop {
            dns: inputs.dns.clone(),
            dns_search: inputs.dns_search.clone(),
            api: inputs.api.clone(),
            ..Desktop::default()
        };
        Self {
            gate: inputs.confinement.is_confined().then(|| confine::Gate::new(Layouts::new(&inputs.dir))),
            inputs,
            linked: None,
            engine_run: None,
            entries: BTreeMap::new(),
            single_candidates: BTreeSet::new(),
            pod_of: BTreeMap::new(),
            out_of_memory: BTreeSet::new(),
            killed: BTreeMap::new(),
            images: ImageIndex::default(),
            images_listing: None,
            awaited: BTreeMap::new(),
            probes: BTreeMap::new(),
            hooks: BTreeMap::new(),
            desktop,
            dirty: BTreeSet::new(),
            seen: None,
            swept: false,
            reports,
            limits: Arc::new(Limits::new()),
            placeholders: Arc::default(),
            early_ends: BTreeMap::new(),
            proposals: FuturesUnordered::new(),
            tasks: JoinSet::new(),
            removals: JoinSet::new(),
            confirming: None,
            ask_at_ms: 0,
            looked_ms: boottime_ms(),
            over: true,
            had_singles: false,
            frozen_since: None,
            is_halting: false,
        }
    }

    /// How long until some pod is due again.
    fn next_wake(&self) -> Duration {
        let now = Timestamp::now();
        let longest = self.longest_wait(IDLE);
        let planned = |entry: &Entry| {
            let wait = entry.wake_at.map(|at| Duration::try_from(at.duration_since(now)).unwrap_or_default());
            wait.into_iter()
                .chain(entry.retry_at.map(|at| at.saturating_duration_since(Instant::now())))
                .chain(
                    renewal(entry).map(|at| Duration::try_from(at.duration_since(now)).unwrap_or_default()),
                )
                .min()
        };
        self.entries.values().filter_map(planned).min().unwrap_or(longest).min(longest)
    }

    /// Plans for the wall clock: once that was set back, what seems far off may have been due long ago, so it is
    /// planned again, which is cheap.
    fn woken(&mut self) {
        if self.over {
            // A kill that failed is tried again.
            self.dirty.extend(self.singles());
        }
        let (now, later) = (Timestamp::now(), Timestamp::now().checked_add(IDLE).unwrap_or(Timestamp::MAX));
        for (uid, entry) in &mut self.entries {
            let planned = entry.wake_at.is_some_and(|at| at <= now || at > later);
            let rested = entry.retry_at.is_some_and(|at| at <= Instant::now());
            if planned {
                entry.wake_at = None;
            }
            if rested {
                entry.retry_at = None;
            }
            let stale = renewal(entry).is_some_and(|at| at <= now);
            if stale {
                entry.renew_at = None;
            }
            if planned || rested || stale {
                self.dirty.insert(uid.clone());
            }
        }
    }

    fn pod_dir(&self, uid: &str) -> PathBuf {
        self.inputs.dir.join("pods").join(uid)
    }

    fn hands(&self) -> Option<work::Hands> {
        Some(self.hands_for()(self.linked.as_ref()?.engine.clone()))
    }

    /// Makes the executor for an engine.
    fn hands_for(&self) -> impl Fn(Arc<dyn Engine>) -> work::Hands + Send + Sync + use<> {
        let Inputs { owner, hold, tokens, network, .. } = &self.inputs;
        let (owner, hold, tokens, network) = (owner.clone(), hold.clone(), tokens.clone(), network.clone());
        let (reports, limits) = (self.reports.clone(), self.limits.clone());
        let dir = self.inputs.dir.clone();
        let placeholders = self.placeholders.clone();
        move |engine| work::Hands {
            engine,
            dir: dir.clone(),
            placeholders: placeholders.clone(),
            owner: owner.clone(),
            reports: reports.clone(),
            limits: limits.clone(),
            hold: hold.clone(),
            tokens: tokens.clone(),
            network: network.clone(),
        }
    }

    fn note(&self, note: Note) {
        if self.inputs.notes.try_send(note).is_err() {
            tracing::debug!("dropped an Event: the queue is full or closed");
        }
    }
}

/// When a pod that runs needs new tokens.
fn renewal(entry: &Entry) -> Option<Timestamp> {
    entry.renew_at.filter(|_| entry.containers.values().any(Observed::is_running))
}

async fn next_event(linked: &mut Option<Linked>) -> Option<Result<EngineEvent, super::engine::EngineError>> {
    match linked {
        Some(linked) => linked.events.next().await,
        None => std::future::pending().await,
    }
}
