//! Runs [solo pods](crate::spec::solo) without a sandbox container.
//!
//! The planner sees a sandbox all the same: a placeholder, which exists only here. It holds the pod's address, and it
//! ends when a real sandbox would, with the engine or with the pod's network.

use super::placeholders::{INCARNATION, Mark, PLACEHOLDER, Unstarted, placeholder_of};
use super::placeholders::{Reservation, State};
use super::reports::Report;
use super::work::Executor;
use crate::engine::{ContainerSpec, EngineError, Exit, Found, Network, ROUTED_ADDRESS, RunState};
use crate::files::network;
use crate::hold::May;
use crate::identity::{self, Observed, PodId, Role};
use crate::planner::PodNote;
use crate::spec::{VOLUMES, solo};
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// How a container gets its pod's namespaces.
pub(crate) enum Namespaces {
    /// As planned.
    Join,
    /// It holds them itself.
    Solo(Arc<Unstarted>),
    /// Not yet: the pod has given up its placeholder, and is planned again.
    Replan,
}

impl Executor {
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
        let fits =
            |placeholder: &Observed| placeholder.restart_count == 0 && !Mark::Lost.is_set(&self.pod_dir(pod));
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
