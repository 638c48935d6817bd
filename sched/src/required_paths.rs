//! Pods that run only on nodes that have the directories of their hostPath volumes. Pure.
//!
//! 1. A pod asks for this with the annotation [`REQUIRE`].
//! 2. Each node looks for the directories of such pods, and lists its findings in an annotation of its Node.
//! 3. The scheduler passes over a node until that says that it has them all.

use crate::controller::loaded::{edit_object, set, unset};
use crate::state::{Index, Key, Object, Resource, Store, Write};
use k8s_openapi::api::core::v1::{Node, Pod};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An annotation of a pod, with the value `true`.
pub const REQUIRE: &str = "gaggle.dev/require-host-paths";
/// An annotation of a Node: its [`Findings`] as JSON.
const FINDINGS: &str = "gaggle.dev/host-paths";
/// The scheduler's reasons for passing over a node. The path follows.
pub const ABSENT: &str = "node(s) didn't have the directory";
/// As [`ABSENT`], for a node that has not reported on the path yet.
pub const UNCHECKED: &str = "node(s) had not yet looked for the directory";

/// Whether a node has each directory.
pub type Findings = BTreeMap<String, bool>;

pub(crate) fn of_pod(pod: &Pod) -> Vec<String> {
    let asks =
        pod.metadata.annotations.as_ref().and_then(|all| all.get(REQUIRE)).is_some_and(|it| it == "true");
    let volumes = pod.spec.iter().filter(|_| asks).flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| Some(volume.host_path.as_ref()?.path.clone())).collect()
}

pub(crate) fn of_node(node: &Node) -> Findings {
    let text = node.metadata.annotations.as_ref().and_then(|all| all.get(FINDINGS));
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// The write that publishes a node's findings, unless its Node has them.
pub fn publish(store: &Store, node: &str, findings: &Findings) -> Option<Write> {
    let key = Key::of::<Node>("", node);
    let object = store.get(&key)?;
    let text = Some(findings).filter(|all| !all.is_empty()).and_then(|all| serde_json::to_string(all).ok());
    let at = ["metadata", "annotations", FINDINGS];
    (object.annotation(FINDINGS) != text.as_deref()).then(|| {
        edit_object(&key, object, |value| match text {
            Some(text) => set(value, &at, text.into()),
            None => unset(value, &at),
        })
    })
}

/// The directories that pods without a node require.
#[derive(Default)]
pub struct Wanted(BTreeMap<Key, Vec<String>>);

impl Wanted {
    /// The directories of all such pods. A path is repeated if several require it.
    pub fn paths(&self) -> impl Iterator<Item = &String> {
        self.0.values().flatten()
    }
}

impl Index for Wanted {
    const RESOURCE: Resource = Resource::fixed("pods");

    fn update(&mut self, _: &Store, key: &Key, object: Option<&Arc<Object>>) {
        self.0.remove(key);
        let asking = object.filter(|pod| pod.node().is_none() && pod.annotation(REQUIRE).is_some());
        self.0.extend(asking.and_then(|pod| pod.typed::<Pod>()).map(|pod| (key.clone(), of_pod(&pod))));
    }
}
