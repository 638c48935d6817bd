//! The planner's output.

use crate::engine::ContainerSpec;
use crate::spec::{Needs, PullSpec, Volume};
use k8s_openapi::api::core::v1::{LifecycleHandler, PodStatus};
use k8s_openapi::jiff::Timestamp;
use std::time::Duration;

/// One thing to do for a pod.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each variant's comment explains its inline fields")]
pub enum Action {
    /// Create and start the container that holds the pod's namespaces.
    StartSandbox { spec: Box<ContainerSpec> },
    /// Create and start a container.
    StartContainer {
        /// Its name in the pod's spec.
        name: String,
        /// 0 for its first start in the pod.
        restart_count: u32,
        /// What the engine is to create.
        spec: Box<ContainerSpec>,
        /// The volumes to prepare first.
        volumes: Vec<Volume>,
        /// What else to prepare or check first.
        needs: Box<Needs>,
        /// The start is incomplete until the `postStart` hook has finished.
        has_hook: bool,
    },
    /// Get an image for one start of a container. `unusable_secrets` are among the pod's pull secrets.
    Pull { container: String, restart_count: u32, request: PullSpec, unusable_secrets: Vec<String> },
    /// Run a container's `preStop` hook, ask it to end, and kill it after `grace`.
    Stop {
        /// The container's id on the engine.
        id: String,
        /// Its name in the pod's spec.
        container: String,
        /// Zero kills it at once.
        grace: Duration,
        /// `None` if no hook is to run.
        pre_stop: Option<Box<LifecycleHandler>>,
        /// The reason, as a message for the user.
        why: String,
    },
    /// Remove a stopped container, or a sandbox that may be killed, and its memory volumes. `is_over`: the pod will never run
    /// again, so the contents of its other volumes on this node are not needed.
    Remove { id: String, volumes: Vec<String>, is_over: bool },
    /// Nothing is left on the engine: remove the pod's files, and then the object, unless a finalizer holds it.
    Forget,
}

/// The planner's decision for one pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Run in order. The pod is planned again when they are done.
    pub actions: Vec<Action>,
    /// The status to report for the pod.
    pub status: PodStatus,
    /// The new [`super::Memory::ending_since`].
    pub ending_since: Option<Timestamp>,
    /// When to plan again although nothing changed.
    pub wake_at: Option<Timestamp>,
    /// Whether to drain the pod's shared volumes now.
    pub drain: bool,
}

impl Plan {
    /// Plans again at this time at the latest.
    pub(crate) fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }
}
