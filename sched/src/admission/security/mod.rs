//! Pod Security Admission: the policy that a namespace's labels select, and whether a pod meets it
//! (<https://kubernetes.io/docs/concepts/security/pod-security-admission/>).

mod checks;
mod services;

pub use services::{MIN_UNPRIVILEGED_PORT, check_service};

use super::fields::{APPARMOR_ANNOTATION, containers};
use super::unprivileged;
use crate::state::{Key, Store};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};
use std::fmt;

/// The prefix of the namespace labels.
pub const LABEL: &str = "pod-security.kubernetes.io/";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Privileged,
    Baseline,
    Restricted,
}

const LEVELS: [(&str, Level); 3] =
    [("privileged", Level::Privileged), ("baseline", Level::Baseline), ("restricted", Level::Restricted)];

/// The minor version that stands for `latest`.
const LATEST: u32 = u32::MAX;

/// A level of the Pod Security Standards, as of a minor version of Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    level: Level,
    minor: u32,
}

fn level(text: &str) -> Result<Level, &'static str> {
    let found = LEVELS.iter().find(|(name, _)| *name == text);
    found.map(|(_, level)| *level).ok_or("must be one of privileged, baseline, restricted")
}

fn minor(text: &str) -> Result<u32, &'static str> {
    let numbered = || text.strip_prefix("v1.")?.parse().ok();
    (text == "latest").then_some(LATEST).or_else(numbered).ok_or("must be \"latest\" or \"v1.x\"")
}

/// Checks a namespace label. Those without the prefix [`LABEL`] pass.
pub fn check_label(name: &str, value: &str) -> Result<(), &'static str> {
    match name.strip_prefix(LABEL) {
        None => Ok(()),
        Some("enforce" | "warn" | "audit") => level(value).map(drop),
        Some("enforce-version" | "warn-version" | "audit-version") => minor(value).map(drop),
        Some(_) => Err("unknown label: use enforce, warn or audit, or one of them with -version"),
    }
}

impl Policy {
    pub(crate) const BASELINE: Self = Self { level: Level::Baseline, minor: LATEST };

    /// `None` if the label is absent. A stored label that is invalid selects the strictest policy.
    fn labelled(namespace: &Value, mode: &str) -> Option<Self> {
        let label = |suffix| namespace["metadata"]["labels"][format!("{LABEL}{mode}{suffix}")].as_str();
        Some(Self {
            level: level(label("")?).unwrap_or(Level::Restricted),
            minor: label("-version").and_then(|text| minor(text).ok()).unwrap_or(LATEST),
        })
    }

    /// What a Namespace object enforces; `None` if it allows everything.
    pub fn enforced_by(namespace: &Value) -> Option<Self> {
        Self::labelled(namespace, "enforce").filter(|policy| policy.level > Level::Privileged)
    }

    pub(crate) fn enforced(store: &Store, namespace: &str) -> Option<Self> {
        Self::enforced_by(store.get(&Key::of::<Namespace>("", namespace))?.value())
    }

    /// The policy for a pod or a Service: its namespace's, and at least `baseline` if its author is unprivileged.
    pub fn of(store: &Store, metadata: &ObjectMeta) -> Option<Self> {
        Self::enforced(store, metadata.namespace.as_deref().unwrap_or_default())
            .or_else(|| unprivileged::applies(store, metadata).then_some(Self::BASELINE))
    }

    /// What a pod or a pod template violates.
    pub fn violations(self, pod: &Value) -> Option<String> {
        let found = checks::violations(self, pod);
        (!found.is_empty()).then(|| found.join(", "))
    }

    fn check(self, pod: &Value) -> Result<(), String> {
        self.violations(pod).map_or(Ok(()), |found| Err(format!("violates PodSecurity \"{self}\": {found}")))
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = LEVELS.iter().find(|(_, level)| *level == self.level).map_or("", |(name, _)| name);
        match self.minor {
            LATEST => write!(f, "{name}:latest"),
            minor => write!(f, "{name}:v1.{minor}"),
        }
    }
}

/// Whether the namespace allows a new pod, and its author may have it.
pub fn check(store: &Store, pod: &Pod) -> Result<(), String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    Policy::enforced(store, namespace).map_or(Ok(()), |policy| policy.check(&json!(pod)))?;
    if unprivileged::applies(store, &pod.metadata) {
        unprivileged::check(store, pod).map_err(|refusal| refusal.to_string())?;
    }
    Ok(())
}

/// Whether the namespace allows a change. A pod from before the policy may change, except in what it runs and how.
pub fn check_change(store: &Store, namespace: &str, before: &Value, after: &Value) -> Result<(), String> {
    fn significant(pod: &Value) -> (Vec<&Value>, Vec<(&String, &Value)>) {
        let annotations = pod["metadata"]["annotations"].as_object().into_iter().flatten();
        (
            containers(&pod["spec"]).map(|container| &container["image"]).collect(),
            annotations.filter(|(name, _)| name.starts_with(APPARMOR_ANNOTATION)).collect(),
        )
    }
    let policy = Policy::enforced(store, namespace).filter(|_| significant(before) != significant(after));
    policy.map_or(Ok(()), |policy| policy.check(after))
}

/// The warning for a pod or a pod template: by the label `warn`, or else by `enforce`.
pub fn warning(store: &Store, namespace: &str, pod: &Value) -> Option<String> {
    let namespace = store.get(&Key::of::<Namespace>("", namespace))?.value();
    let policy = Policy::labelled(namespace, "warn").or_else(|| Policy::enforced_by(namespace))?;
    Some(format!("would violate PodSecurity \"{policy}\": {}", policy.violations(pod)?))
}

#[cfg(test)]
mod tests;
