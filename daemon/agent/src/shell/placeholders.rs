//! The records of [solo pods](crate::spec::solo): their placeholders, labels and marks.

use crate::engine::ContainerSpec;
use crate::identity::{Observed, container_name};
use gaggle_base::network::PodNetwork;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The label of a solo container: the [incarnation](crate::engine::Engine::incarnation) of the engine that started it.
pub(crate) const INCARNATION: &str = "gaggle.dev/engine";

/// A placeholder's id is this and its container's name.
pub(crate) const PLACEHOLDER: &str = "placeholder:";

pub(crate) fn is_solo(labels: &BTreeMap<String, String>) -> bool {
    labels.contains_key(INCARNATION)
}

pub(crate) fn is_placeholder(id: &str) -> bool {
    id.starts_with(PLACEHOLDER)
}

/// The engine's name for the container that holds a sandbox's namespaces.
pub(crate) fn holder(sandbox: &str) -> &str {
    sandbox.strip_prefix(PLACEHOLDER).unwrap_or(sandbox)
}

pub(crate) fn placeholder_of(container: &Observed) -> String {
    format!("{PLACEHOLDER}{}", container_name(&container.pod, &container.role, container.restart_count))
}

/// A fact that the engine cannot report later, saved as an empty file in the pod's directory.
#[derive(Clone, Copy)]
pub(crate) enum Mark {
    /// The container exited while the engine kept running.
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

    pub(super) fn set(self, pod_dir: &Path) {
        // Without the directory the pod is gone.
        if let Err(error) = std::fs::write(self.path(pod_dir), [])
            && pod_dir.exists()
        {
            tracing::warn!(%error, dir = %pod_dir.display(), "cannot record how a container ended");
        }
    }

    pub(super) fn is_set(self, pod_dir: &Path) -> bool {
        self.path(pod_dir).exists()
    }
}

/// The placeholders for the present link to the engine.
#[derive(Default)]
pub(crate) struct Placeholders(Mutex<State>);

#[derive(Default)]
pub(crate) struct State {
    /// The engine's. `None` if this node cannot run solo pods.
    pub incarnation: Option<String>,
    /// By id. One whose container has yet to start has what that needs.
    pub all: BTreeMap<String, Option<Arc<Unstarted>>>,
}

pub(crate) struct Unstarted {
    pub id: String,
    pub(crate) sandbox: ContainerSpec,
    pub incarnation: String,
    pub(crate) _address: Reservation,
}

impl Placeholders {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes a placeholder. `false` if the id is a real container's.
    pub(crate) fn remove(&self, id: &str) -> bool {
        self.lock().all.remove(id);
        is_placeholder(id)
    }
}

/// An address that no other sandbox gets while this exists.
pub(crate) struct Reservation(pub Arc<dyn PodNetwork>, pub Ipv4Addr);

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.release(self.1);
    }
}
