//! Traits, clocks and I/O helpers shared by the crates of the daemon.
//!
//! The API server, the node agent and the client all depend on this crate and not on each other.

pub mod accounts;
#[cfg(target_os = "linux")]
pub mod boottime;
pub mod bucket;
pub mod capacity;
pub mod documents;
pub mod files;
pub mod grants;
pub mod health;
pub mod idle;
pub mod insecure_tls;
pub mod listing;
pub mod network;
pub mod paths;
pub mod platform;
pub mod pods;
pub mod served;
pub mod storage;
pub mod totals;
pub mod unpack;
pub mod usage;
pub mod web;
pub mod wire;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// Replaces the log filter of any command, in the syntax of `tracing` (`info,gaggle=debug`).
pub const LOG_VARIABLE: &str = "GAGGLE_LOG";

/// The present, as Kubernetes writes it.
pub fn now() -> Time {
    Time(k8s_openapi::jiff::Timestamp::now())
}
