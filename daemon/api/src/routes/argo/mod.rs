//! Argo's REST API, the download of artifacts, and workflow metrics.

pub(crate) mod artifacts;
pub(crate) mod client;
mod downloads;
mod events;
mod list;
mod logs;
pub(crate) mod metrics;
mod params;
pub(crate) mod rest;
pub(crate) mod stand_in;
mod wire;

use rest::REST_PORT;
pub(crate) use stand_in::StandIn;
