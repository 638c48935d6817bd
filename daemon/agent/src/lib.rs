//! The node agent: runs the pods bound to this node as Docker containers, and reports their status.
//!
//! `planner` decides (pure), `spec` describes containers (pure), `shell` is the loop that owns all state, and `engine` is the
//! interface to Docker. The agent reaches the cluster only through `Propose` and the local replica. It must not depend on
//! controllers, the scheduler or the transport.

pub mod engine;
mod environments;
mod files;
pub mod hold;
mod identities;
pub mod identity;
mod images;
mod interactive;
mod logs;
mod monitor;
mod mounts;
pub mod offer;
pub mod planner;
mod power;
mod removal;
mod required_paths;
mod shell;
pub mod spec;
mod usage;
mod workers;
mod workflow;

pub use engine::EngineError;
use engine::{Caps, Docker, Engine, Facts, PodCgroup, Processes};
pub use files::worker::can_run_workers;
use gaggle_base::accounts::PodTokens;
use gaggle_common::tasks;
pub use hold::noted;
pub use identities::Identities;
pub use images::{Asker as ImageAsker, Audience, ImageArchive, ImageOffer, ImageRequest, LocalLayers};
pub use monitor::{Owner as UsageOwner, Pressure, Total, TotalsQuery};
pub use mounts::local::local_volumes;
pub use spec::{ApiPlace, TokenSpec};
pub use workers::Queues;

use futures::{FutureExt, StreamExt};
use gaggle_base::network::PodNetwork;
use gaggle_base::pods::{ByteStream, LogOptions, PodRef, Process, ProcessOptions, Reach, StreamError};
use gaggle_base::storage::PodStorage;
use gaggle_base::usage::Measured;
use gaggle_base::web::Loopback;
use gaggle_sched::confinement::Confinement;
use gaggle_sched::controller::Note;
use gaggle_sched::controller::node::GPU_COUNT_LABEL;
use gaggle_sched::state::{Propose, View};
use interactive::Address;
use k8s_openapi::jiff::Timestamp;
use shell::{Connector, Inputs, Question, Shell};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The file in the agent's directory that holds the time of the last leader contact.
#[must_use]
pub fn heard_file(agent_dir: &Path) -> PathBuf {
    agent_dir.join("heard")
}

/// Capacity of the queue of pod Events. Overflow is dropped, since statuses carry the same information.
const NOTES_WAITING: usize = 1024;

/// How long a pod may take to accept a connection to one of its ports.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);

/// The settings that a node's agent starts with.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// Pods with this `spec.nodeName` are run.
    pub node: String,
    /// Marks containers as this cluster's, so that two clusters on one engine do not touch each other's.
    pub cluster: String,
    /// `unix:///path` or `tcp://address:port`; `None`: `DOCKER_HOST`, then Docker's usual socket.
    pub docker_host: Option<String>,
    /// Where pods' volumes are kept. Docker must see the same path.
    pub dir: PathBuf,
    /// Nameservers for pods; empty: those of the engine.
    pub dns: Vec<String>,
    /// Search domains that go with `dns`, as `svc.cluster.local` first.
    pub dns_search: Vec<String>,
    /// This node's API endpoint for pods; with `None` they get none.
    pub api: Option<ApiPlace>,
    /// Whether it is one user's own cluster, as for `gaggle map --local`. Pods then use the engine's tags directly.
    pub is_personal: bool,
    /// With these, all pods share a cgroup of low priority.
    pub caps: Option<Caps>,
    /// A cap on processes needs `caps`.
    pub processes: Processes,
    /// A confined agent refuses what would touch its machine or its owner's images.
    pub confinement: Confinement,
}

/// The [problem](EngineState::problem) until the engine has been tried.
const LOOKING: &str = "looking for Docker";

/// The state of this node's engine.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EngineState {
    /// What it said of itself when it last connected.
    pub facts: Facts,
    /// Why it cannot be used now; `None` if it can.
    pub problem: Option<String>,
}

impl EngineState {
    /// Why the engine cannot be used, once it has been tried.
    pub fn failure(&self) -> Option<&str> {
        self.problem.as_deref().filter(|problem| *problem != LOOKING)
    }
}

/// Where images come from when no registry can be reached.
#[async_trait::async_trait]
pub trait ImagePeers: Send + Sync + 'static {
    /// An archive that satisfies `request`, from a node that is not among `tried`; `None` if no such node has an image of
    /// that name. With `local`, it may lack the layers that [`LocalLayers::present`] has named for its sender.
    async fn fetch(
        &self,
        request: &ImageRequest,
        tried: &[String],
        local: Option<&LocalLayers>,
    ) -> Result<Option<ImageArchive>, String>;
}

/// The other parts of the node, as the agent uses them.
pub struct Dependencies {
    /// The local replica.
    pub view: View,
    /// Whether the replica follows a group. Only then are containers removed that belong to no pod.
    pub current: watch::Receiver<bool>,
    /// When a leader with quorum was last heard, in [boot time](gaggle_base::boottime::boottime_ms); 0 for never.
    pub heard: watch::Receiver<u64>,
    /// Commits statuses and image records.
    pub propose: Arc<dyn Propose>,
    /// The other nodes' images.
    pub peers: Arc<dyn ImagePeers>,
    /// Issues service account tokens.
    pub tokens: Arc<dyn PodTokens>,
    /// Mounts shared volumes.
    pub storage: Option<Arc<dyn PodStorage>>,
    /// Without it, pods are on Docker's bridge.
    pub network: Option<Arc<dyn PodNetwork>>,
    /// Without it, workers get no tasks.
    pub queues: Option<Arc<dyn Queues>>,
}

/// A handle to the agent, whose loop runs until `stop`.
#[derive(Clone)]
pub struct Agent {
    confinement: Confinement,
    engine_state: watch::Receiver<EngineState>,
    images: watch::Receiver<Vec<String>>,
    engine: watch::Receiver<Option<Arc<dyn Engine>>>,
    builds: Arc<images::Builds>,
    surveys: Arc<images::Surveys>,
    questions: mpsc::Sender<Question>,
    pods: watch::Receiver<usize>,
    notes: Arc<Mutex<Option<mpsc::Receiver<Note>>>>,
    left: CancellationToken,
    peer: Arc<std::sync::OnceLock<String>>,
    loopback: watch::Sender<Loopback>,
    owner: Arc<identity::Owner>,
    meter: Arc<usage::Meter>,
    monitor: monitor::Monitor,
    has_installers: bool,
    frozen: watch::Sender<bool>,
    stop: CancellationToken,
    task: Arc<Mutex<Option<JoinHandle<()>>>>,
}

impl Agent {
    /// Connects to Docker in the background, and runs the pods of this node.
    pub fn start(config: AgentConfig, dependencies: Dependencies) -> Self {
        let AgentConfig { caps, processes, .. } = config.clone();
        // The previous daemon may have ended during a suspend.
        if let Some(Err(error)) = caps.as_ref().map(|caps| PodCgroup::of(&caps.cluster).thaw()) {
            tracing::warn!(%error, "cannot thaw the cgroup of pods");
        }
        let host = config.docker_host.clone();
        let connector: Connector = Arc::new(move || {
            let (host, caps) = (host.clone(), caps.clone());
            async move {
                let mut docker = Docker::connect(host.as_deref()).await?;
                if let Some(caps) = caps {
                    docker = docker.confined(&caps, processes).await?;
                }
                Ok(Arc::new(docker) as Arc<dyn Engine>)
            }
            .boxed()
        });
        Self::start_with(config, dependencies, connector)
    }

    fn start_with(config: AgentConfig, dependencies: Dependencies, connector: Connector) -> Self {
        let Dependencies { view, current, heard, propose, peers, tokens, storage, network, queues } =
            dependencies;
        let confinement = config.confinement;
        let looking = EngineState { problem: Some(LOOKING.to_owned()), ..EngineState::default() };
        let (engine_state_sender, engine_state) = watch::channel(looking);
        let (images_sender, images) = watch::channel(Vec::new());
        let (engine_sender, engine) = watch::channel(None);
        let (pods_sender, pods) = watch::channel(0);
        let (questions, asked) = mpsc::channel(shell::QUESTIONS_WAITING);
        let (note_sender, notes) = mpsc::channel(NOTES_WAITING);
        let (left, stop) = (CancellationToken::new(), CancellationToken::new());
        let note = heard_file(&config.dir);
        let hold = hold::Hold::new(heard.clone(), hold::noted(&note));
        tasks::spawn("fencing timestamp", hold::note_forever(note, heard));
        let owner = identity::Owner { cluster: config.cluster, node: config.node };
        // Docker takes absolute paths only.
        let dir = std::path::absolute(&config.dir).unwrap_or(config.dir);
        mounts::nfs::detach_leftovers(&dir);
        let builds = Arc::new(images::Builds::open(
            owner.node.clone(),
            &dir,
            images::Catalog { confinement, is_personal: config.is_personal, ..Default::default() },
            view.clone(),
            propose.clone(),
        ));
        let saver = Arc::new(environments::Saver::new(builds.clone(), &owner.cluster, &owner.node));
        let seeds = Arc::new(environments::Seeds::new());
        let has_installers = seeds.has_installers();
        let peer = Arc::default();
        let monitor = monitor::Monitor {
            questions: questions.clone(),
            engine: engine.clone(),
            builds: builds.clone(),
            saver: saver.clone(),
            ledger: Arc::new(monitor::Ledger::new(dir.join("usage"))),
            dir: dir.clone(),
            cluster: owner.cluster.clone(),
        };
        let frozen = watch::Sender::new(false);
        let loopback = watch::Sender::default();
        let inputs = Inputs {
            confinement,
            frozen: frozen.subscribe(),
            builds: builds.clone(),
            saver,
            seeds,
            hold,
            owner: owner.clone(),
            mounter: Arc::new(mounts::Mounter {
                node: owner.node.clone(),
                dir: dir.clone(),
                shared: storage,
                confinement,
            }),
            dir,
            dns: config.dns,
            dns_search: config.dns_search,
            api: config.api,
            network,
            queues,
            tokens,
            view,
            current,
            propose,
            peers,
            connector,
            notes: note_sender,
            questions: asked,
            left: left.clone(),
            peer: Arc::clone(&peer),
            loopback: loopback.subscribe(),
            stop: stop.clone(),
            engine_state: engine_state_sender,
            images: images_sender,
            engine: engine_sender,
            pods: pods_sender,
        };
        let task = tasks::spawn("agent", Shell::run(inputs));
        Self {
            confinement,
            engine_state,
            images,
            engine,
            builds,
            questions,
            pods,
            notes: Arc::new(Mutex::new(Some(notes))),
            left,
            peer,
            loopback,
            owner: Arc::new(owner),
            meter: Arc::default(),
            surveys: Arc::default(),
            monitor,
            has_installers,
            frozen,
            stop,
            task: Arc::new(Mutex::new(Some(task))),
        }
    }

    /// Subscribes to the state of the container engine.
    pub fn engine(&self) -> watch::Receiver<EngineState> {
        self.engine_state.clone()
    }

    /// Node labels for the devices that the engine can give to pods. They change together with [`Agent::engine`].
    pub fn labels(&self) -> Vec<(String, String)> {
        let gpus = self.engine.borrow().as_ref().map(|engine| engine.gpu_count()).filter(|count| *count > 0);
        let gpus = gpus.filter(|_| !self.confinement.is_confined());
        gpus.map(|count| (GPU_COUNT_LABEL.to_owned(), count.to_string())).into_iter().collect()
    }

    /// Whether the node has the programs that build [environments](gaggle_sched::environments).
    pub fn has_installers(&self) -> bool {
        self.has_installers
    }

    /// The names of the images on this node, sorted.
    pub fn images(&self) -> watch::Receiver<Vec<String>> {
        self.images.clone()
    }

    /// How many pods are bound to this node or have containers on it.
    pub fn pods(&self) -> watch::Receiver<usize> {
        self.pods.clone()
    }

    /// The receiver of pod Events. `None` if it was already taken.
    pub fn take_notes(&self) -> Option<mpsc::Receiver<Note>> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    fn engine_now(&self) -> Result<Arc<dyn Engine>, StreamError> {
        let problem =
            || StreamError::Unavailable(self.engine_state.borrow().problem.clone().unwrap_or_default());
        self.engine.borrow().clone().ok_or_else(problem)
    }

    /// A `docker save` archive of an image on this node. The stream fails if the image is missing.
    pub fn export_image(&self, name: &str) -> ByteStream {
        match self.engine_now() {
            Ok(engine) => engine.export(name),
            Err(error) => futures::stream::once(async { Err(std::io::Error::other(error)) }).boxed(),
        }
    }

    /// A container's log. Errors use Kubernetes' wording.
    pub async fn logs(&self, pod: &PodRef, options: &LogOptions) -> Result<ByteStream, StreamError> {
        let question = |answer| Question::Log { pod: pod.clone(), options: options.clone(), answer };
        let id = self.ask(question).await?;
        logs::open(&self.engine_now()?, &id, options, Timestamp::now())
    }

    /// An interactive session with a process in a container. Errors use Kubernetes' wording.
    pub async fn process(&self, pod: &PodRef, options: &ProcessOptions) -> Result<Process, StreamError> {
        let (pod, container) = (pod.clone(), options.container.clone());
        let begun = match &options.command {
            Some(command) => {
                let running = self.ask(|answer| Question::Running { pod, container, answer }).await?;
                self.engine_now()?.interactive(&running.id, command, options.stdio).await
            }
            None => {
                let question = |answer| Question::Attach { pod, container, stdio: options.stdio, answer };
                let (id, how) = self.ask(question).await?;
                self.engine_now()?.attach(&id, how).await
            }
        };
        begun.map_err(interactive::refusal)
    }

    /// A connection to a port of a pod on this node.
    pub async fn port(&self, pod: &PodRef, port: u16, reach: Reach) -> Result<TcpStream, StreamError> {
        let Address { host, sandbox } =
            self.ask(|answer| Question::Address { pod: pod.clone(), reach, answer }).await?;
        let connected = async {
            match (TcpStream::connect((host.as_str(), port)).await, sandbox) {
                // Many servers listen only on the pod's loopback, which `kubectl port-forward` is expected to reach.
                (Err(error), Some(id)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    let inside = self.engine_now()?.connect_inside(&id, port).await;
                    inside.map_err(|inside| format!("{error}; on its loopback: {inside}"))
                }
                (connected, _) => connected.map_err(|error| error.to_string()),
            }
            .map_err(|why| {
                StreamError::BadRequest(format!("failed to connect to {host}:{port} inside the pod: {why}"))
            })
        };
        let stream = tokio::time::timeout(CONNECT_WITHIN, connected).await.unwrap_or_else(|_| {
            let within = CONNECT_WITHIN.as_secs();
            Err(StreamError::BadRequest(format!(
                "failed to connect to {host}:{port} inside the pod: no answer within {within} s"
            )))
        })?;
        // Interactive input must not be delayed. A failure here is harmless.
        let _ = stream.set_nodelay(true);
        Ok(stream)
    }

    /// The current resource usage of this node and its containers.
    pub async fn usage(&self) -> Result<Measured, StreamError> {
        let engine = self.engine_now()?;
        let measured = self.meter.measure(engine.as_ref(), &self.owner).await;
        measured.map_err(|error| StreamError::Unavailable(error.to_string()))
    }

    /// Starts to keep usage totals, to enforce storage limits and to evict pods under pressure. Call it once.
    pub fn monitor(&self) -> watch::Receiver<Pressure> {
        let (pressure, watched) = watch::channel(Pressure::default());
        let monitor = self.stop.clone().run_until_cancelled_owned(self.monitor.clone().run(pressure));
        tasks::spawn("usage monitor", monitor.map(drop));
        watched
    }

    /// What pods have used on this node.
    pub async fn totals(&self, query: TotalsQuery) -> Vec<(UsageOwner, Total)> {
        let ledger = self.monitor.ledger.clone();
        tokio::task::spawn_blocking(move || ledger.totals(&query)).await.unwrap_or_default()
    }

    /// Freezes this node's pods for its owner, or thaws them.
    pub fn freeze_pods(&self, frozen: bool) {
        self.frozen.send_if_modified(|now| std::mem::replace(now, frozen) != frozen);
    }

    async fn ask<T>(
        &self,
        question: impl FnOnce(oneshot::Sender<Result<T, StreamError>>) -> Question,
    ) -> Result<T, StreamError> {
        let stopped = || StreamError::Unavailable("the daemon on this node is stopping".to_owned());
        let (answer, answered) = oneshot::channel();
        self.questions.send(question(answer)).await.map_err(|_| stopped())?;
        answered.await.map_err(|_| stopped())?
    }

    /// Sets the agent's peer id, so that it runs no pods while its Node belongs to another peer with the same name. Only the
    /// first call has an effect.
    pub fn identify(&self, peer: String) {
        self.peer.get_or_init(|| peer);
    }

    /// Sets whether the inputs and outputs of workflows may use this machine's loopback. At first they may not.
    pub fn set_workflow_loopback(&self, loopback: Loopback) {
        self.loopback.send_replace(loopback);
    }

    /// Removes every pod when this node leaves the cluster, including containers kept for their logs. [`Agent::pods`] shows the
    /// progress.
    pub fn clear(&self) {
        self.left.cancel();
    }

    /// Stops the agent and leaves the containers running for the next one.
    pub async fn stop(&self) {
        self.stop.cancel();
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task {
            let _ = task.await;
        }
        let ledger = self.monitor.ledger.clone();
        _ = tokio::task::spawn_blocking(move || ledger.save()).await;
    }
}

#[cfg(test)]
mod tests;
