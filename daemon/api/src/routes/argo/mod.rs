//! Argo's REST API, the download of artifacts, and workflow metrics.

pub mod artifacts;
pub mod client;
mod downloads;
mod events;
mod list;
mod logs;
pub mod metrics;
mod params;
pub mod rest;
pub mod stand_in;
mod wire;

use rest::REST_PORT;
pub(crate) use stand_in::StandIn;
