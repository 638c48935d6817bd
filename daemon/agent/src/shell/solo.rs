//! Runs [solo pods](crate::spec::solo) without a sandbox container.
//!
//! The planner sees a sandbox all the same: a placeholder, which exists only here. It holds the pod's address, and it
//! ends when a real sandbox would, with the engine or with the pod's network.

use super::Report;
use super::network::Reservation;
use super::work::Hands;
use crate::engine::{ContainerSpec, EngineError, Exit, Found, Network, ROUTED_ADDRESS, RunState};
use crate::files::network;
use crate::hold::May;
use crate::identity::{self, Observed, PodId, Role, container_name};
use crate::planner::PodNote;
use crate::spec::{VOLUMES, solo};
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The label of a solo container: the [incarnation](crate::engine::Engine::incarnation) of the engine that started it.
const INCARNATION: &str = "gaggle.dev/engine";
/// A placeholder's id is this and its container's name.
const PLACEHOLDER: &str = "placeholder:";

pub fn is_solo(labels: &BTreeMap<String, String>) -> bool {
    labels.contains_key(INCARNATION)
}

pub fn is_placeholder(id: &str) -> bool {
    id.starts_with(PLACEHOLDER)
}

/// What the engine calls the container that has a sandbox's namespaces.
pub fn holder(sandbox: &str) -> &str {
    sandbox.strip_prefix(PLACEHOLDER).unwrap_or(sandbox)
}

fn placeholder_of(container: &Observed) -> String {
    format!("{PLACEHOLDER}{}", container_name(&container.pod, &container.role, container.restart_count))
}

/// What the engine cannot tell later, kept as an empty file in the pod's directory.
#[derive(Clone, Copy)]
pub enum Mark {
    /// The container ended while the engine went on.
    Ended,
    /// It was stopped from outside, lost its network, or never got it. If the pod goes on, it gets a real sandbox.
    Lost,
}

impl Mark {
    fn path(self, pod_dir: &Path) -> PathBuf {
        pod_dir.join(match self {
            Self::Ended => "solo-ended",
            Self::Lost => "solo-lost",
        })
    }

    pub fn set(self, pod_dir: &Path) {
        // Without the directory the pod is gone.
        if let Err(error) = std::fs::write(self.path(pod_dir), [])
            && pod_dir.exists()
        {
            tracing::warn!(%error, dir = %pod_dir.display(), "cannot record how a container ended");
        }
    }

    fn is_set(self, pod_dir: &Path) -> bool {
        self.path(pod_dir).exists()
    }
}

/// The placeholders for the present link to the engine.
#[derive(Default)]
pub struct Placeholders(Mutex<State>);

#[derive(Default)]
struct State {
    /// The engine's. `None` if this node cannot run solo pods.
    incarnation: Option<String>,
    /// By id. One whose container has yet to start has what that needs.
    all: BTreeMap<String, Option<Arc<Unstarted>>>,
}

pub struct Unstarted {
    id: String,
    sandbox: ContainerSpec,
    incarnation: String,
    _address: Reservation,
}

impl Placeholders {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes a placeholder. `false` if the id is a real container's.
    pub fn remove(&self, id: &str) -> bool {
        self.lock().all.remove(id);
        is_placeholder(id)
    }
}

/// How a container gets its pod's namespaces.
pub enum Namespaces {
    /// As planned.
    Join,
    /// It holds them itself.
    Solo(Arc<Unstarted>),
    /// Not yet: the pod has given up its placeholder, and is planned again.
    Replan,
}

impl Hands {
    /// Before the engine's containers are listed.
    pub(super) async fn reset_placeholders(&self) -> Result<(), EngineError> {
        let is_possible = self.network.is_some() && network::can_run_gate(&self.dir);
        let incarnation = self.engine.incarnation().await?.filter(|_| is_possible);
        *self.placeholders.lock() = State { incarnation, all: BTreeMap::new() };
        Ok(())
    }

    /// The placeholder of a listed container, if its pod still has one.
    pub(super) fn restore_placeholder(&self, found: &Found) -> Option<Observed> {
        let started_by = found.labels.get(INCARNATION)?;
        let container = self.owner.recognise(found.clone())?;
        let dir = self.pod_dir(&container.pod);
        let running = RunState::Running { started_at: Timestamp::now() };
        let mut placeholders = self.placeholders.lock();
        let is_same_engine = placeholders.incarnation.as_ref() == Some(started_by);
        let state = match &container.state {
            RunState::Created => return None,
            RunState::Running { .. } => running,
            ended if Mark::Lost.is_set(&dir) || !(is_same_engine || Mark::Ended.is_set(&dir)) => {
                ended.clone()
            }
            RunState::Exited(_) => {
                Mark::Ended.set(&dir);
                // The pod's volumes are removed with its sandbox.
                dir.join(VOLUMES).exists().then_some(running)?
            }
        };
        let id = placeholder_of(&container);
        placeholders.all.insert(id.clone(), None);
        let ips = found.labels.get(ROUTED_ADDRESS).cloned().into_iter().collect();
        Some(Observed { id, role: Role::Sandbox, state, ips, ..container })
    }

    /// Starts a placeholder for the container named `container`, or gives the address back for a real sandbox.
    pub(super) async fn start_placeholder(
        &self,
        pod: &PodId,
        container: &str,
        sandbox: &ContainerSpec,
        address: Reservation,
    ) -> Result<(), Reservation> {
        let incarnation = self.placeholders.lock().incarnation.clone();
        let id = format!("{PLACEHOLDER}{container}");
        let placeholder = self.owner.recognise(Found {
            id: id.clone(),
            labels: sandbox.labels.clone(),
            image_id: String::new(),
            state: RunState::Running { started_at: Timestamp::now() },
            ips: sandbox.labels.get(ROUTED_ADDRESS).cloned().into_iter().collect(),
        });
        // A sandbox keeps the pod's memory volumes mounted.
        let fits = |placeholder: &Observed| {
            placeholder.restart_count == 0
                && sandbox.mounts.is_empty()
                && !Mark::Lost.is_set(&self.pod_dir(pod))
        };
        let Some((incarnation, placeholder)) = incarnation.zip(placeholder.filter(fits)) else {
            return Err(address);
        };
        if let Err(error) = network::install_gate(&self.pod_dir(pod)) {
            tracing::warn!(error = %error.full(), pod = pod.name, "a pod gets a sandbox container");
            return Err(address);
        }
        let unstarted =
            Unstarted { id: id.clone(), sandbox: sandbox.clone(), incarnation, _address: address };
        self.placeholders.lock().all.insert(id, Some(Arc::new(unstarted)));
        self.report(Report::Created { observed: Box::new(placeholder), image: String::new() }).await;
        Ok(())
    }

    /// Completes the spec of a container that was planned to join a placeholder.
    pub(super) async fn enter_sandbox(
        &self,
        pod: &PodId,
        spec: &mut ContainerSpec,
        message: &Path,
    ) -> Namespaces {
        let Network::Join(id) = spec.network.clone() else { return Namespaces::Join };
        let Some(holder) = id.strip_prefix(PLACEHOLDER) else { return Namespaces::Join };
        let unstarted = self.placeholders.lock().all.get(&id).cloned();
        let is_first_start = spec.labels.get(identity::RESTART_COUNT).is_some_and(|count| count == "0");
        match unstarted {
            Some(Some(unstarted)) if spec.name == holder => {
                solo::absorb(spec, &unstarted.sandbox, &network::gate(&self.pod_dir(pod)), message);
                spec.labels.insert(INCARNATION.to_owned(), unstarted.incarnation.clone());
                Namespaces::Solo(unstarted)
            }
            // An ephemeral container.
            Some(None) if spec.name != holder && is_first_start => {
                spec.network = Network::Join(holder.to_owned());
                spec.ipc = Some(format!("container:{holder}"));
                Namespaces::Join
            }
            _ => {
                self.give_up(pod, &id).await;
                Namespaces::Replan
            }
        }
    }

    /// Starts a solo container, attaches it, and lets its command begin. Returns whether it has.
    ///
    /// Until then nothing of the pod has run. So after any failure it gets a real sandbox, whose start reports the cause.
    pub(super) async fn start_solo(
        &self,
        pod: &PodId,
        id: &str,
        spec: &ContainerSpec,
        own: &Unstarted,
    ) -> bool {
        let dir = self.pod_dir(pod);
        let started = async {
            self.engine.start(id).await?;
            self.attach(id, &spec.labels).await?;
            if spec.labels.contains_key(identity::SINGLE) && self.hold.may(true) != May::Run {
                return Err(EngineError::Refused("the node has lost contact with the leader".to_owned()));
            }
            Ok(network::open_gate(&dir)?)
        };
        match started.await {
            Ok(()) => {
                self.placeholders.lock().all.insert(own.id.clone(), None);
                return true;
            }
            Err(error) if error.is_unreachable() => {}
            Err(error) => {
                self.note(
                    pod,
                    PodNote::normal("SandboxChanged", format!("Using a sandbox container: {error}")),
                )
                .await;
                self.remove(id, &[]).await;
                self.give_up(pod, &own.id).await;
            }
        }
        false
    }

    async fn give_up(&self, pod: &PodId, placeholder: &str) {
        Mark::Lost.set(&self.pod_dir(pod));
        self.remove(placeholder, &[]).await;
    }

    /// Records the end of a container that may be solo. Its placeholder ends too if it was [lost](Mark::Lost).
    pub(super) async fn conclude_solo(&self, container: &Observed, exit: &Exit) {
        let id = placeholder_of(container);
        if !self.placeholders.lock().all.contains_key(&id) {
            return;
        }
        let dir = self.pod_dir(&container.pod);
        if Mark::Lost.is_set(&dir) {
            self.report(Report::Ended { id, exit: exit.clone(), message: String::new() }).await;
        } else {
            Mark::Ended.set(&dir);
        }
    }
}
