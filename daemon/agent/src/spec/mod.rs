//! Pure translation of a pod into container specs, with the store for references.
//!
//! It must not use the engine's API or have side effects. Errors use Kubernetes' wording.

mod account;
mod container;
mod env;
mod ephemeral;
mod keyring;
pub(crate) mod names;
mod options;
pub(crate) mod persistent;
mod quantity;
mod resources;
mod sandbox;
mod services;
pub(crate) mod solo;
mod user;
mod volumes;

pub use account::{ApiPlace, TokenSpec};
pub use container::Needs;
pub(crate) use container::{MessageFile, container};
pub(crate) use ephemeral::{all_containers, as_container, find_container, is_ephemeral, process_target};
pub use keyring::PullSpec;
pub(crate) use keyring::place_of;
pub(crate) use options::refusal;
pub(crate) use resources::apply as apply_resources;
pub(crate) use resources::qos_class;
pub(crate) use sandbox::sandbox;
pub(crate) use volumes::{Content, Source, SubPath, VOLUMES, volumes};
pub use volumes::{File, Volume};
pub(crate) use volumes::{Filling, is_volume_of, present_volumes};

use super::identity::Owner;
use gaggle_sched::state::Store;
use gaggle_workflow::names::NODE_NAME;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use std::net::IpAddr;
use std::path::Path;

/// A reference in the pod is missing or invalid. It is checked again when the store changes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SpecError {
    #[error("{kind} \"{name}\" not found")]
    Missing { kind: &'static str, name: String },
    #[error("couldn't find key {key} in {kind} {namespace}/{name}")]
    MissingKey { kind: &'static str, namespace: String, name: String, key: String },
    #[error("{0}")]
    Invalid(String),
}

/// This node's properties, for fields that refer to it and for its limits.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Desktop {
    /// The node's addresses. The first is a pod's `status.hostIP`.
    pub host_ips: Vec<String>,
    pub(crate) cpus: u32,
    pub(crate) memory_bytes: u64,
    /// Nameservers for pods with the ClusterFirst policy; empty: the engine's own.
    pub(crate) dns: Vec<String>,
    pub(crate) dns_search: Vec<String>,
    /// This node's address as seen from containers with their own network.
    pub(crate) gateway: Option<IpAddr>,
    /// With `None`, pods get no API endpoint.
    pub(crate) api: Option<ApiPlace>,
}

/// What a pod's containers are built from.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The pod to run.
    pub pod: &'a Pod,
    /// The cluster state, for the objects that the pod refers to.
    pub store: &'a Store,
    /// The cluster and node to label the containers with.
    pub owner: &'a Owner,
    /// This node's properties.
    pub desktop: &'a Desktop,
    /// The pod's addresses; empty until it has any.
    pub pod_ips: &'a [String],
    /// Where this pod's files are kept.
    pub dir: &'a Path,
}

impl<'a> Context<'a> {
    pub(crate) fn spec(&self) -> Result<&'a PodSpec, SpecError> {
        self.pod.spec.as_ref().ok_or_else(|| SpecError::Invalid("the pod has no spec".to_owned()))
    }

    pub(crate) fn namespace(&self) -> &'a str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }
}

/// Whether an init container goes on running beside the others.
pub(crate) fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// Whether the pod runs a step of a workflow.
pub(crate) fn is_workflow_step(pod: &Pod) -> bool {
    pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(NODE_NAME))
}

/// Whether this container of the pod gets the worker's program and sockets.
pub(crate) fn is_worker(pod: &Pod, container: &str) -> bool {
    let annotation = pod.metadata.annotations.as_ref().and_then(|all| all.get(gaggle_worker::WORKER));
    annotation.is_some_and(|value| value == "true")
        && pod.spec.iter().flat_map(|spec| &spec.containers).any(|main| main.name == container)
}

#[cfg(test)]
mod tests;
