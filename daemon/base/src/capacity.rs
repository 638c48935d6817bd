//! What a user who may create pods in one namespace is told about nodes, to know whether a pod could ever run.

use serde::{Deserialize, Serialize};

/// One entry in the answer of `/gaggle/v1/namespaces/NAMESPACE/capacity`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeCapacity {
    /// The node's name.
    pub name: String,
    /// Whether the node is Ready.
    pub ready: bool,
    /// Whether it has all the labels of the query's `labels`, which is `NAME=VALUE,…`.
    pub selected: bool,
    /// What it offers to pods; 0 while it does not know.
    pub cpu_millis: i64,
    /// The memory that it offers to pods.
    pub memory_bytes: i64,
    /// The number of GPUs that it offers to pods.
    pub gpus: i64,
    /// Its unfinished pods, of all namespaces.
    pub pods: usize,
    /// Always true. Without it, a client of release 0.4.0 starts no task during its upload.
    pub awaits_reads: bool,
    /// Its `kubeletVersion`.
    pub version: String,
}
