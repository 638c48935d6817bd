//! The labels and names that identify the agent's containers.
//!
//! The labels suffice to find a pod's containers after a daemon restart. The agent never touches a container without this
//! cluster's and this node's labels.

use super::engine::{Found, RunState};
use gaggle_sched::controller::identity::is_single;
use k8s_openapi::api::core::v1::{Container, Pod};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// The container label that names the owning cluster.
pub const CLUSTER: &str = "gaggle.dev/cluster";
/// The container label that names the owning node.
pub const NODE: &str = "gaggle.dev/node";
pub(crate) const POD_UID: &str = "gaggle.dev/pod-uid";
pub(crate) const POD_NAMESPACE: &str = "gaggle.dev/pod-namespace";
pub(crate) const POD_NAME: &str = "gaggle.dev/pod-name";
pub(crate) const CONTAINER: &str = "gaggle.dev/container";
pub(crate) const RESTART_COUNT: &str = "gaggle.dev/restart-count";
pub(crate) const SPEC_HASH: &str = "gaggle.dev/spec-hash";
pub(crate) const MESSAGE_POLICY: &str = "gaggle.dev/message-policy";
/// The container label that lists the pod's memory volumes, separated by commas.
pub const VOLUMES: &str = "gaggle.dev/volumes";
/// On sandboxes for the pod network: the names of their address in `/etc/hosts`.
pub(crate) const HOST_NAMES: &str = "gaggle.dev/host-names";
/// On containers of at-most-once pods.
pub(crate) const SINGLE: &str = "gaggle.dev/single";
/// The fencing token. On pods it is an annotation, written by the binding.
pub(crate) const ATTEMPT: &str = "gaggle.dev/attempt";

/// The sandbox's role, in place of a container name.
const SANDBOX: &str = "POD";

/// The fencing token of a pod's binding: the group's epoch, then the leader's term, written `epoch.term`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FencingToken {
    pub(crate) epoch: u64,
    pub(crate) term: u64,
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.term)
    }
}

impl FromStr for FencingToken {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (epoch, term) = text.split_once('.').unwrap_or((text, "0"));
        Ok(Self { epoch: epoch.parse()?, term: term.parse()? })
    }
}

/// The token in a pod's annotation. A pod without one (assigned to this node directly) counts as the oldest.
pub fn fencing_token_of(pod: &Pod) -> FencingToken {
    let annotation = pod.metadata.annotations.as_ref().and_then(|annotations| annotations.get(ATTEMPT));
    annotation.and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// Identifies a pod. The uid tells it from an earlier pod of the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "named as in Kubernetes' ObjectMeta")]
pub struct PodId {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

impl PodId {
    /// Reads the pod's metadata. A missing field is empty.
    pub fn of(pod: &Pod) -> Self {
        let metadata = &pod.metadata;
        Self {
            namespace: metadata.namespace.clone().unwrap_or_default(),
            name: metadata.name.clone().unwrap_or_default(),
            uid: metadata.uid.clone().unwrap_or_default(),
        }
    }
}

/// A container's role in its pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Holds the network and IPC namespaces.
    Sandbox,
    /// The container of the pod's spec that has this name.
    Container(String),
}

impl Role {
    fn from_label(label: &str) -> Self {
        if label == SANDBOX { Self::Sandbox } else { Self::Container(label.to_owned()) }
    }

    pub(crate) fn as_str(&self) -> &str {
        match self {
            Self::Sandbox => SANDBOX,
            Self::Container(name) => name,
        }
    }
}

/// One of our containers on the engine.
#[derive(Clone, Debug, PartialEq)]
pub struct Observed {
    pub(crate) id: String,
    /// The pod that its labels name.
    pub pod: PodId,
    /// The sandbox, or which of the pod's containers it is.
    pub role: Role,
    /// 0 for the first of its role in the pod, then 1 more each.
    pub restart_count: u32,
    /// The fencing token of the binding that it was created for.
    pub fencing_token: FencingToken,
    /// Of the container's spec; empty for a sandbox.
    pub(crate) spec_hash: String,
    pub(crate) image_id: String,
    /// Memory volumes that are removed with a sandbox.
    pub(crate) volumes: Vec<String>,
    /// Whether the last lines of its log stand in for a missing termination message.
    pub(crate) logs_as_message: bool,
    /// Belongs to an at-most-once pod.
    pub single: bool,
    /// As the engine last reported it.
    pub state: RunState,
    /// Its own addresses; empty when it shares another's network or does not run.
    pub ips: Vec<String>,
    /// The termination message.
    pub(crate) message: String,
}

impl Observed {
    /// Whether it has started and not exited.
    pub fn is_running(&self) -> bool {
        matches!(self.state, RunState::Running { .. })
    }
}

/// The cluster and node whose containers the agent manages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The value of the label [`CLUSTER`].
    pub cluster: String,
    /// The value of the label [`NODE`].
    pub node: String,
}

impl Owner {
    pub(crate) fn labels(&self) -> [(String, String); 2] {
        [(CLUSTER.to_owned(), self.cluster.clone()), (NODE.to_owned(), self.node.clone())]
    }

    /// `None` if the container is not ours.
    pub fn recognise(&self, found: Found) -> Option<Observed> {
        let label = |name: &str| found.labels.get(name).cloned();
        if label(CLUSTER)? != self.cluster || label(NODE)? != self.node {
            return None;
        }
        let (pod, role) = pod_and_role(&found.labels)?;
        // The label may come from the image, and name volumes of the machine's owner.
        let own = format!("gaggle_{}_", pod.uid);
        let volumes = label(VOLUMES).unwrap_or_default();
        Some(Observed {
            pod,
            role,
            restart_count: label(RESTART_COUNT).and_then(|count| count.parse().ok()).unwrap_or_default(),
            fencing_token: label(ATTEMPT).and_then(|text| text.parse().ok()).unwrap_or_default(),
            spec_hash: label(SPEC_HASH).unwrap_or_default(),
            volumes: volumes.split(',').filter(|name| name.starts_with(&own)).map(str::to_owned).collect(),
            logs_as_message: label(MESSAGE_POLICY).is_some_and(|policy| policy == "FallbackToLogsOnError"),
            single: label(SINGLE).is_some(),
            id: found.id,
            image_id: found.image_id,
            state: found.state,
            ips: found.ips,
            message: String::new(),
        })
    }

    pub(crate) fn labels_for(&self, pod: &Pod, role: &Role, restart_count: u32) -> BTreeMap<String, String> {
        let id = PodId::of(pod);
        let mut labels: BTreeMap<String, String> = self.labels().into();
        labels.extend([
            (POD_UID.to_owned(), id.uid),
            (POD_NAMESPACE.to_owned(), id.namespace),
            (POD_NAME.to_owned(), id.name),
            (CONTAINER.to_owned(), role.as_str().to_owned()),
            (RESTART_COUNT.to_owned(), restart_count.to_string()),
            (ATTEMPT.to_owned(), fencing_token_of(pod).to_string()),
        ]);
        if is_single(pod) {
            labels.insert(SINGLE.to_owned(), "true".to_owned());
        }
        labels
    }
}

/// The pod and role of a container with these labels.
pub(crate) fn pod_and_role(labels: &BTreeMap<String, String>) -> Option<(PodId, Role)> {
    let label = |name: &str| labels.get(name).cloned();
    let pod = PodId { namespace: label(POD_NAMESPACE)?, name: label(POD_NAME)?, uid: label(POD_UID)? };
    Some((pod, Role::from_label(&label(CONTAINER)?)))
}

/// How many characters of the uid are in a container's name.
const UID_IN_NAME: usize = 8;

pub(crate) fn container_name(pod: &PodId, role: &Role, restart_count: u32) -> String {
    let uid: String = pod.uid.chars().filter(char::is_ascii_alphanumeric).take(UID_IN_NAME).collect();
    format!("gaggle_{}_{}_{}_{uid}_{restart_count}", role.as_str(), pod.name, pod.namespace)
}

/// A digest of a container's mutable fields. Only the image may change, and defaults that a newer version fills in must not cause
/// a restart.
pub(crate) fn spec_hash(container: &Container) -> String {
    use sha2::{Digest, Sha256};
    let image = container.image.as_deref().unwrap_or_default();
    let digest = Sha256::digest(format!("{}\0{image}", container.name));
    digest.iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner() -> Owner {
        Owner { cluster: "lab".into(), node: "ada".into() }
    }

    fn pod() -> Pod {
        let mut pod = Pod::default();
        pod.metadata.namespace = Some("default".into());
        pod.metadata.name = Some("web".into());
        pod.metadata.uid = Some("0123-4567-89ab".into());
        pod.metadata.annotations = Some([(ATTEMPT.to_owned(), "3.17".to_owned())].into());
        pod
    }

    fn found(labels: BTreeMap<String, String>) -> Found {
        Found { id: "c1".into(), labels, image_id: String::new(), state: RunState::Created, ips: vec![] }
    }

    #[test]
    fn a_container_is_recognised_by_its_labels() {
        let role = Role::Container("main".into());
        let observed = owner().recognise(found(owner().labels_for(&pod(), &role, 4))).unwrap();
        assert_eq!(observed.pod, PodId::of(&pod()));
        assert_eq!((observed.role, observed.restart_count), (role, 4));
        assert_eq!(observed.fencing_token, FencingToken { epoch: 3, term: 17 });
    }

    #[test]
    fn containers_of_others_are_nobodys() {
        for (label, value) in [(CLUSTER, "another"), (NODE, "bob")] {
            let mut labels = owner().labels_for(&pod(), &Role::Sandbox, 0);
            labels.insert(label.into(), value.into());
            assert_eq!(owner().recognise(found(labels)), None, "{label}");
        }
        assert_eq!(owner().recognise(found(BTreeMap::new())), None);
    }

    #[test]
    fn newer_terms_and_epochs_are_newer() {
        let parse = |text: &str| text.parse::<FencingToken>().unwrap();
        assert!(parse("1.9") < parse("1.10"));
        assert!(parse("1.10") < parse("2.1"));
    }
}
