//! Shared data: the blob store, shared and served volumes with their FUSE mounts, and the logs of finished pods.
//!
//! The metadata and its rules are in `gaggle_sched::storage`. This crate moves the bytes, in this order: pieces are
//! fsynced on two nodes, then the operation that refers to them is committed, then the writer is answered.

mod artifacts;
mod blobs;
mod cluster;
mod commit;
mod disk;
mod fetch;
mod files;
mod fullness;
mod handover;
mod health;
mod logs;
mod moment;
pub mod mount;
mod outline;
mod packs;
mod partial;
mod peers;
mod placement;
mod quota;
mod ranges;
mod reclaim;
mod retry;
mod routes;
mod served;
mod shortage;
mod snapshots;
mod status;
mod storage;
#[cfg(test)]
mod test_cluster;
mod unapplied;
mod upkeep;

pub use cluster::{Cluster, Peer};
pub use commit::MIN_SAFE_GRACE;
pub use handover::LastCopies;
pub use logs::PodLogs;
pub use routes::routes;
pub use storage::{Config, DEFAULT_GRACE, Storage};
