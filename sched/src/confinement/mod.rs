//! The pods that a confined node refuses. Pure.
//!
//! The scheduler applies these rules to the nodes that have [`CONFINED_LABEL`]. A node's agent applies them by its own
//! option, to objects that no API may have validated.

use crate::admission::security::Policy;
use crate::claims;
use crate::controller::node::GPU_RESOURCE;
use crate::state::Store;
use crate::storage::is_valid_handle;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// With the value `true`, the label of a confined node. Only the node itself sets it, and it never reads it.
pub const CONFINED_LABEL: &str = "gaggle.dev/confined";

/// Whether a node protects its machine from the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Confinement {
    /// The node runs any pod that is bound to it.
    #[default]
    Unconfined,
    /// The node refuses pods with a [`Violation`].
    Confined,
}

impl Confinement {
    /// Whether the node refuses pods with a [`Violation`].
    pub fn is_confined(self) -> bool {
        self == Self::Confined
    }
}

pub(crate) fn has_confined_label(labels: &BTreeMap<String, String>) -> bool {
    labels.get(CONFINED_LABEL).is_some_and(|value| value == "true")
}

/// Why a confined node refuses a pod.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum Violation {
    #[error("the pod violates PodSecurity baseline: {0}")]
    Baseline(String),
    #[error("the {what} {name:?} is not a valid name")]
    InvalidName { what: &'static str, name: String },
    #[error("the {what} {name:?} is used twice")]
    DuplicateName { what: &'static str, name: String },
    #[error("the volume {0:?} is an NFS export, which the node would have to mount")]
    Nfs(String),
    #[error("a claim is bound to a PersistentVolume of the type {0}")]
    HostVolume(&'static str),
    #[error("a probe or hook of the container {0:?} sets host")]
    ProbeHost(String),
    #[error("the container {0:?} has Bidirectional mount propagation")]
    Propagation(String),
    #[error("the container {0:?} asks for a GPU")]
    Gpu(String),
    #[error("the pod names a RuntimeClass")]
    RuntimeClass,
}

/// Checks a pod or a pod template, without what its claims are bound to.
pub fn check_pod(pod: &Pod) -> Result<(), Violation> {
    let value = json!(pod);
    if let Some(found) = Policy::BASELINE.violations(&value) {
        return Err(Violation::Baseline(found));
    }
    let metadata = &pod.metadata;
    for (what, name) in
        [("UID", &metadata.uid), ("namespace", &metadata.namespace), ("pod name", &metadata.name)]
    {
        if let Some(name) = name.clone().filter(|name| !is_valid_handle(name)) {
            return Err(Violation::InvalidName { what, name });
        }
    }
    let containers = crate::admission::fields::containers(&value["spec"]);
    check_names("container name", containers.clone().map(name_of))?;
    check_names("volume name", claims::pod_volumes(pod).map(|volume| volume.name.as_str()))?;
    if let Some(volume) = claims::pod_volumes(pod).find(|volume| volume.nfs.is_some()) {
        return Err(Violation::Nfs(volume.name.clone()));
    }
    if is_set(&value["spec"]["runtimeClassName"]) {
        return Err(Violation::RuntimeClass);
    }
    containers.into_iter().try_for_each(check_container)
}

/// Checks the volumes that a pod's claims are bound to now.
pub fn check_claims(store: &Store, pod: &Pod) -> Result<(), Violation> {
    let claims = claims::pod_volumes(pod).filter_map(|volume| claims::claim_of(store, pod, volume).ok()?);
    claims
        .filter_map(|claim| claims::bound_volume(store, &claim))
        .try_for_each(|volume| check_volume(&volume))
}

pub(crate) fn check_volume(volume: &PersistentVolume) -> Result<(), Violation> {
    match &volume.spec {
        Some(spec) if spec.host_path.is_some() => Err(Violation::HostVolume("hostPath")),
        Some(spec) if spec.local.is_some() => Err(Violation::HostVolume("local")),
        Some(spec) if spec.nfs.is_some() => Err(Violation::HostVolume("nfs")),
        _ => Ok(()),
    }
}

/// These become file names. The agent's own files beside them have a dot, and its sandbox has an upper-case name.
fn check_names<'a>(what: &'static str, names: impl Iterator<Item = &'a str>) -> Result<(), Violation> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !is_valid_handle(name)
            || name.contains(|letter: char| letter == '.' || letter.is_ascii_uppercase())
        {
            return Err(Violation::InvalidName { what, name: name.to_owned() });
        }
        if !seen.insert(name) {
            return Err(Violation::DuplicateName { what, name: name.to_owned() });
        }
    }
    Ok(())
}

/// Whether a probe or hook sets `host`. The node sends these itself, so they would reach its loopback.
pub(crate) fn probes_other_host(container: &Value) -> bool {
    let probes = ["startupProbe", "livenessProbe", "readinessProbe"].map(|probe| &container[probe]);
    let hooks = ["postStart", "preStop"].map(|hook| &container["lifecycle"][hook]);
    let sets_host =
        |action: &Value| is_set(&action["httpGet"]["host"]) || is_set(&action["tcpSocket"]["host"]);
    probes.into_iter().chain(hooks).any(sets_host)
}

fn check_container(container: &Value) -> Result<(), Violation> {
    let name = || name_of(container).to_owned();
    if probes_other_host(container) {
        return Err(Violation::ProbeHost(name()));
    }
    let mut mounts = container["volumeMounts"].as_array().into_iter().flatten();
    if mounts.any(|mount| mount["mountPropagation"] == "Bidirectional") {
        return Err(Violation::Propagation(name()));
    }
    match container["resources"]["limits"][GPU_RESOURCE].as_str() {
        None | Some("0") => Ok(()),
        Some(_) => Err(Violation::Gpu(name())),
    }
}

fn name_of(container: &Value) -> &str {
    container["name"].as_str().unwrap_or_default()
}

fn is_set(text: &Value) -> bool {
    text.as_str().is_some_and(|text| !text.is_empty())
}

#[cfg(test)]
mod tests;
