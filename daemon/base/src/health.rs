//! The replication state of shared data, as `gaggle status` gets it from the daemon.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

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
