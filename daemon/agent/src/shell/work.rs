//! Execution of a plan on the engine, with a report for each step. One task runs per pod, and it makes no decisions.

use super::hooks;
use super::limits::Limits;
use super::placeholders::Placeholders;
use super::reports::Report;
use super::subject::Subject;
use crate::engine::{ContainerSpec, Engine, EngineError, Exit, Found, Network, ROUTED_ADDRESS, RunState};
use crate::files::{self, Upkeep};
use crate::hold::Hold;
use crate::identity::{Observed, Owner, PodId, Role};
use crate::mounts::PodMounts;
use crate::planner::{Action, PodNote};
use crate::spec::{MessageFile, VOLUMES};
use gaggle_base::accounts::PodTokens;
use gaggle_base::network::PodNetwork;
use k8s_openapi::api::core::v1::LifecycleHandler;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The dependencies of the tasks that execute plans.
#[derive(Clone)]
pub(super) struct Executor {
    pub engine: Arc<dyn Engine>,
    /// The agent's.
    pub dir: PathBuf,
    pub(crate) placeholders: Arc<Placeholders>,
    pub owner: Owner,
    pub reports: mpsc::Sender<Report>,
    pub limits: Arc<Limits>,
    pub hold: Hold,
    pub tokens: Arc<dyn PodTokens>,
    pub network: Option<Arc<dyn PodNetwork>>,
}

/// The part of a log that stands in for a termination message: Kubernetes keeps 2 KiB or 80 lines.
const LOG_MESSAGE_LINES: u64 = 80;
const LOG_MESSAGE_BYTES: usize = 2048;

/// How long a stopped container has after its `preStop` hook used its grace period up. (Kubernetes gives 2 s.)
const LEAST_GRACE: Duration = Duration::from_secs(2);

/// The exit code after SIGKILL, which the OOM killer also sends.
pub(super) const KILLED: i32 = 137;

/// How long to wait for Docker's OOM event after a killed container's exit: the two come from different sources, in either order.
/// Without the event, the container is reported as killed.
const OUT_OF_MEMORY_WITHIN: Duration = Duration::from_millis(500);

impl Executor {
    pub(super) async fn report(&self, report: Report) {
        // Fails only if the loop has ended.
        let _ = self.reports.send(report).await;
    }

    pub(super) async fn note(&self, pod: &PodId, note: PodNote) {
        self.report(Report::Note { pod: pod.clone(), note }).await;
    }

    pub(super) fn pod_dir(&self, pod: &PodId) -> PathBuf {
        self.dir.join("pods").join(&pod.uid)
    }

    /// Does a pod's actions one after the other. `solo` names its container if that needs no sandbox.
    pub(super) async fn perform(
        self,
        pod: PodId,
        solo: Option<String>,
        upkeep: Arc<Upkeep>,
        mounts: PodMounts,
        actions: Vec<Action>,
    ) {
        let dir = self.pod_dir(&pod);
        for action in actions {
            match action {
                Action::StartSandbox { spec } => self.start_sandbox(&pod, *spec, solo.as_deref()).await,
                Action::StartContainer { name, spec, volumes, needs, .. } => {
                    self.start_container(&pod, &name, *spec, volumes, *needs, (&upkeep, &mounts)).await;
                }
                Action::Remove { id, volumes, is_over } => {
                    if is_over {
                        self.remove_files(&pod, dir.join(VOLUMES)).await;
                    }
                    self.remove(&id, &volumes).await;
                }
                Action::Forget => {
                    self.remove_files(&pod, dir.clone()).await;
                    self.report(Report::Forgotten { uid: pod.uid.clone() }).await;
                }
                // These have tasks of their own.
                Action::Pull { .. } | Action::Stop { .. } => {}
            }
        }
        self.report(Report::Done { uid: pod.uid }).await;
    }

    pub(super) async fn refused(
        &self,
        pod: &PodId,
        container: Option<&str>,
        reason: &'static str,
        message: String,
    ) {
        let container = container.map(str::to_owned);
        self.report(Report::Refused { uid: pod.uid.clone(), container, reason, message }).await;
    }

    async fn start_sandbox(&self, pod: &PodId, mut spec: ContainerSpec, solo: Option<&str>) {
        let started = async {
            let address = self.reserve_address(&mut spec)?;
            let spec = &spec;
            match address {
                Some(_) => files::network::write(&self.pod_dir(pod), spec)?,
                None => files::network::remove(&self.pod_dir(pod))?,
            }
            let _reserved = match (address, solo) {
                (Some(address), Some(container)) => {
                    let Err(address) = self.start_placeholder(pod, container, spec, address).await else {
                        return Ok(());
                    };
                    Some(address)
                }
                (address, _) => address,
            };
            let _permit = self.limits.sandbox().await;
            let id = match self.create(spec).await {
                // It was removed externally, and has no other source.
                Err(EngineError::NotFound(_)) => {
                    let arch = self.engine.facts().await?.arch;
                    self.engine.import_pause_image(&arch).await?;
                    self.create(spec).await?
                }
                created => created?,
            };
            self.engine.start(&id).await?;
            self.attach(&id, &spec.labels).await?;
            let ips = match spec.labels.get(ROUTED_ADDRESS) {
                Some(address) => vec![address.clone()],
                None if spec.network == Network::Host => Vec::new(),
                None => self.engine.inspect(&id).await?.ips,
            };
            self.report(Report::SandboxUp { id, ips }).await;
            Ok::<_, EngineError>(())
        };
        match started.await {
            Ok(()) => {}
            // A lost engine says nothing about the pod.
            Err(error) if error.is_unreachable() => {}
            Err(error) => {
                let message = format!("Failed to create pod sandbox: {error}");
                self.note(pod, PodNote::warning("FailedCreatePodSandBox", message.clone())).await;
                self.refused(pod, None, "FailedCreatePodSandBox", message).await;
            }
        }
    }

    /// Creates a container and reports it. A name conflict can only come from our own call whose reply was lost.
    pub(super) async fn create(&self, spec: &ContainerSpec) -> Result<String, EngineError> {
        let id = match self.engine.create(spec).await {
            Err(EngineError::Conflict(_)) => {
                let found = self.engine.inspect(&spec.name).await?;
                let Some(observed) = self.owner.recognise(found) else {
                    return Err(EngineError::Conflict(format!(
                        "the container name {} is taken by a container that is not this cluster's: remove or rename it",
                        spec.name
                    )));
                };
                self.engine.remove(&observed.id).await?;
                self.report(Report::Gone { id: observed.id }).await;
                self.engine.create(spec).await?
            }
            created => created?,
        };
        let found = Found {
            id: id.clone(),
            labels: spec.labels.clone(),
            image_id: String::new(),
            state: RunState::Created,
            ips: Vec::new(),
        };
        if let Some(observed) = self.owner.recognise(found) {
            self.report(Report::Created { observed: Box::new(observed), image: spec.image.clone() }).await;
        }
        Ok(id)
    }

    pub(super) async fn remove(&self, id: &str, volumes: &[String]) {
        if self.placeholders.remove(id) {
            return self.report(Report::Gone { id: id.to_owned() }).await;
        }
        let _permit = self.limits.removal().await;
        match self.engine.remove(id).await {
            Ok(()) => self.report(Report::Gone { id: id.to_owned() }).await,
            Err(error) => {
                tracing::warn!(%error, container = id, "a container is not removed yet");
                self.report(Report::Failed { id: id.to_owned() }).await;
                return;
            }
        }
        for volume in volumes {
            match self.engine.remove_volume(volume).await {
                // On a conflict, the volume is removed with the last container that uses it.
                Ok(()) | Err(EngineError::Conflict(_)) => {}
                Err(error) => tracing::warn!(%error, volume, "a memory volume stays behind"),
            }
        }
    }

    /// Stops a container, and kills it after the grace period. Returns when that is done.
    pub(super) async fn stop(
        self,
        id: String,
        grace: Duration,
        pre_stop: Option<(Subject, Box<LifecycleHandler>)>,
    ) {
        let mut left = grace;
        if let Some((subject, hook)) = pre_stop.filter(|_| !grace.is_zero()) {
            let begun = tokio::time::Instant::now();
            let done = tokio::time::timeout(grace, hooks::run(&subject, &hook)).await;
            if !matches!(done, Ok(Ok(()))) {
                self.note(&subject.pod, PodNote::warning("FailedPreStopHook", "PreStopHook failed")).await;
            }
            left = grace.saturating_sub(begun.elapsed()).max(LEAST_GRACE);
        }
        let result = self.engine.stop(&id, left).await;
        if let Err(error) = &result {
            tracing::warn!(%error, container = %id, "a container is not stopped yet");
        }
        self.report(Report::StopEnded { id, ok: result.is_ok() }).await;
    }

    /// [`Executor::conclude`] for a container that runs to completion. A stopping engine closes its socket before it stops
    /// containers, but may still emit their exits. Their cause is determined when it is back.
    pub(crate) async fn conclude_work(
        self,
        observed: Observed,
        exit: Exit,
        memory_ran_out: Option<oneshot::Receiver<()>>,
        dir: PathBuf,
    ) {
        match self.engine.ping().await {
            Ok(()) => self.conclude(observed, exit, memory_ran_out, dir).await,
            Err(error) => self.report(Report::Silent { engine: self.engine.clone(), error }).await,
        }
    }

    /// Inspects a container's exit: a possible OOM kill, and the termination message.
    pub(crate) async fn conclude(
        self,
        observed: Observed,
        mut exit: Exit,
        memory_ran_out: Option<oneshot::Receiver<()>>,
        dir: PathBuf,
    ) {
        let is_container = matches!(observed.role, Role::Container(_));
        if is_container && exit.code == KILLED && !exit.oom_killed {
            exit.oom_killed = self.ran_out_of_memory(&observed.id).await;
        }
        if let Some(told) = memory_ran_out.filter(|_| !exit.oom_killed) {
            let told = tokio::time::timeout(OUT_OF_MEMORY_WITHIN, told).await;
            exit.oom_killed = matches!(told, Ok(Ok(()))) || self.ran_out_of_memory(&observed.id).await;
        }
        let message = self.last_words(&observed, &exit, dir).await;
        self.conclude_solo(&observed, &exit).await;
        self.report(Report::Ended { id: observed.id, exit, message }).await;
    }

    /// Asks Docker, which learns of an OOM kill shortly before or after the exit.
    async fn ran_out_of_memory(&self, id: &str) -> bool {
        let found = self.engine.inspect(id).await;
        matches!(found, Ok(Found { state: RunState::Exited(Exit { oom_killed: true, .. }), .. }))
    }

    pub(crate) async fn last_words(&self, observed: &Observed, exit: &Exit, dir: PathBuf) -> String {
        let Role::Container(name) = &observed.role else { return String::new() };
        let file = MessageFile::of(&dir, name, observed.restart_count);
        let left = tokio::task::spawn_blocking(move || files::message(&file)).await.unwrap_or_default();
        if !left.is_empty() || exit.code == 0 || !observed.logs_as_message {
            return left;
        }
        use futures::StreamExt;
        let query = crate::engine::LogQuery { tail_lines: Some(LOG_MESSAGE_LINES), ..Default::default() };
        let mut logs = self.engine.logs(&observed.id, &query);
        let mut text = Vec::new();
        while let Some(Ok(part)) = logs.next().await {
            text.extend(part);
            let surplus = text.len().saturating_sub(LOG_MESSAGE_BYTES);
            text.drain(..surplus);
        }
        String::from_utf8_lossy(&text).into_owned()
    }

    async fn remove_files(&self, pod: &PodId, dir: PathBuf) {
        if let Err(error) = crate::removal::remove(&dir, Some(&*self.engine)).await {
            tracing::warn!(%error, pod = %pod.name, "a pod's files stay behind");
        }
    }
}
