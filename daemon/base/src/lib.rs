//! Traits, clocks and I/O helpers shared by the crates of the daemon.
//!
//! The API server and the node agent both depend on this crate and not on each other.

pub mod accounts;
pub mod boottime;
pub mod bucket;
pub mod documents;
pub mod idle;
pub mod insecure_tls;
pub mod network;
pub mod pods;
pub mod storage;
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
