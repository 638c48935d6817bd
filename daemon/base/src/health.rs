//! The replication state of shared data, as `gaggle status` gets it from the daemon, and why a node is not ready.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What `/readyz` says if quorum is missing although no node needs to be switched on.
pub const NO_LEADER: &str = "most nodes are connected, but the cluster has no leader at the moment";

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    pub volumes: Vec<VolumeHealth>,
    /// The stored logs of finished pods.
    pub logs: VolumeHealth,
    /// The artifacts of workflows.
    pub artifacts: VolumeHealth,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeHealth {
    /// The volume handle.
    pub volume: String,
    /// `namespace/name`; empty without a claim.
    pub claim: String,
    pub bytes: u64,
    pub files: u64,
    /// Data that exactly one reachable node holds.
    pub single_copy_bytes: u64,
    /// Data that no reachable node holds.
    pub unavailable_bytes: u64,
    /// Unreachable nodes with copies of such data.
    pub absent_holders: BTreeSet<String>,
}
