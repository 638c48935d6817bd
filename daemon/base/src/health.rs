//! The replication state of shared data, as `gaggle status` gets it from the daemon, and why a node is not ready.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// What `/readyz` says if quorum is missing although no node needs to be switched on.
pub const NO_LEADER: &str = "most nodes are connected, but the cluster has no leader at the moment";

/// How long a write waits for cached inputs to be evicted from full disks. A run releases its finished inputs within a
/// minute, and the leader evicts them within half of one.
pub const WAIT_FOR_ROOM: Duration = Duration::from_secs(120);

/// A report on the replication and the free space of the cluster's stored data.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// The shared volumes.
    pub volumes: Vec<VolumeHealth>,
    /// The stored logs of finished pods.
    pub logs: VolumeHealth,
    /// The artifacts of workflows.
    pub artifacts: VolumeHealth,
    /// How much room is left.
    pub fullness: Fullness,
}

/// A volume's size, and how much of its data lacks copies.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeHealth {
    /// The volume handle.
    pub volume: String,
    /// `namespace/name`; empty without a claim.
    pub claim: String,
    /// The total size of its files, not counting copies.
    pub bytes: u64,
    /// The number of its files.
    pub files: u64,
    /// Data that exactly one reachable node holds.
    pub single_copy_bytes: u64,
    /// Data that no reachable node holds.
    pub unavailable_bytes: u64,
    /// Unreachable nodes with copies of such data.
    pub absent_holders: BTreeSet<String>,
}

/// How much of a limit is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gauge {
    /// In the unit of `limit`, which it can exceed.
    pub used: u64,
    /// In bytes or as a count, depending on what is measured.
    pub limit: u64,
}

impl Gauge {
    /// From this share on there are warnings, and caches give way.
    pub const CROWDED_PERCENT: u64 = 80;

    /// 100 if the limit is zero.
    pub fn percent(self) -> u64 {
        (u128::from(self.used) * 100).checked_div(self.limit.into()).map_or(100, |percent| percent as u64)
    }

    /// What is left; 0 once the limit is reached or exceeded.
    pub fn free(self) -> u64 {
        self.limit.saturating_sub(self.used)
    }

    /// Whether at least [`Self::CROWDED_PERCENT`] of the limit is used.
    pub fn is_crowded(self) -> bool {
        self.percent() >= Self::CROWDED_PERCENT
    }
}

/// How close shared volumes are to the cluster's limits.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Fullness {
    /// The disks of the nodes that are on, in bytes of files. `None` if one of them did not say.
    pub bytes: Option<Gauge>,
    /// The number of files in all volumes.
    pub files: Gauge,
    /// The number of pieces that hold their contents.
    pub pieces: Gauge,
    /// The bytes of one volume, if it was asked about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<Gauge>,
    /// A task waits for room. One full disk can be the cause, while their sum looks fine.
    pub is_task_waiting: bool,
    /// For each limit that is near: how near, the largest users, and the remedy.
    pub warnings: Vec<String>,
}
