//! What the pods of people other than the administrator may not do, in any namespace.
//!
//! The API puts [`MARK`] on what such a person writes: on a pod, a pod template, a workflow or a Service. Pods inherit
//! it from their template or workflow, so the administrator's pods in the same namespace are not affected.

mod accounts;
mod mounts;

pub use accounts::acts_beyond_namespace;
pub use mounts::{ALLOWED_MOUNTS, AllowedMounts, HostDirectory, Mount, MountError, host_directory};

use super::fields::{containers, items};
use super::security::{LABEL, Policy};
use super::{SYSTEM_CLASSES, account_name};
use crate::claims;
use crate::state::{Key, Store};
use crate::strings::{quote, text};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

/// An annotation. Any value counts, since a workflow can overwrite its own annotations.
pub const MARK: &str = "gaggle.dev/unprivileged";
/// With the value `true`, the label of a person's or a group's namespace, which other namespaces' pods cannot reach.
pub const PRIVATE_LABEL: &str = "gaggle.dev/private";

/// Why a pod needs the administrator.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum Refusal {
    #[error(
        "only the administrator may {}. To allow that, an administrator runs `sudo gaggle allow-mount {}`",
        .0.action(), quote(&.0.to_string())
    )]
    Mount(Mount),
    /// The volume's path or server is not valid.
    #[error("{0}")]
    InvalidMount(MountError),
    #[error(
        "only the administrator may use {what}. To lift all such limits, which makes the namespace's users root on the \
         nodes, an administrator runs `kubectl label namespace {namespace} {LABEL}enforce=privileged`"
    )]
    Privilege { what: String, namespace: String },
}

/// Whether the administrator has lifted the limits for everybody in the namespace.
pub fn is_lifted(store: &Store, namespace: &str) -> bool {
    let namespace = store.get(&Key::of::<Namespace>("", namespace));
    namespace.is_some_and(|namespace| namespace.label(&format!("{LABEL}enforce")) == Some("privileged"))
}

/// Whether the limits apply to this pod or Service.
pub fn applies(store: &Store, metadata: &ObjectMeta) -> bool {
    metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(MARK))
        && !is_lifted(store, metadata.namespace.as_deref().unwrap_or_default())
}

/// Whether the namespace has [`PRIVATE_LABEL`].
pub fn is_private(store: &Store, namespace: &str) -> bool {
    let namespace = store.get(&Key::of::<Namespace>("", namespace));
    namespace.is_some_and(|namespace| namespace.label(PRIVATE_LABEL) == Some("true"))
}

/// Checks a pod against the limits, whether it is marked or not. Its claims count as they are bound now.
pub fn check(store: &Store, pod: &Pod) -> Result<(), Refusal> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let mut value = json!(pod);
    // Their paths are checked below.
    value["spec"]["volumes"].take();
    let account = account_name(pod);
    let class = text(&value["spec"]["priorityClassName"]);
    let privilege = Policy::BASELINE
        .violations(&value)
        .map(|found| format!("what PodSecurity \"{}\" forbids: {found}", Policy::BASELINE))
        .or_else(|| containers(&value["spec"]).find_map(container_privilege))
        .or_else(|| {
            SYSTEM_CLASSES
                .iter()
                .any(|(name, ..)| *name == class)
                .then(|| format!("the PriorityClass {class}"))
        })
        .or_else(|| {
            repels_others(&value["spec"], namespace)
                .then(|| "anti-affinity to other namespaces' pods".to_owned())
        })
        .or_else(|| {
            acts_beyond_namespace(store, namespace, account)
                .then(|| format!("the ServiceAccount {account}, which has rights in the whole cluster"))
        });
    if let Some(what) = privilege {
        return Err(Refusal::Privilege { what, namespace: namespace.to_owned() });
    }
    claims::pod_volumes(pod).try_for_each(|volume| host_directory(store, pod, volume).map(drop))
}

/// Whether the pod would keep other namespaces' pods off its node.
fn repels_others(spec: &Value, namespace: &str) -> bool {
    let terms = items(&spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]);
    terms.iter().any(|term| {
        !term["namespaceSelector"].is_null()
            || items(&term["namespaces"]).iter().any(|other| other != namespace)
    })
}

fn container_privilege(container: &Value) -> Option<String> {
    let name = &container["name"];
    if crate::confinement::probes_other_host(container) {
        return Some(format!("host in a probe or hook (container {name})"));
    }
    let mut mounts = items(&container["volumeMounts"]).iter();
    mounts
        .any(|mount| mount["mountPropagation"] == "Bidirectional")
        .then(|| format!("Bidirectional mount propagation (container {name})"))
}

#[cfg(test)]
mod tests;
