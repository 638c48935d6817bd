//! Argo's REST API, the download of artifacts, and workflow metrics.

pub mod artifacts;
pub mod client;
pub mod metrics;
pub mod rest;
pub mod stand_in;

use rest::REST_PORT;
pub(crate) use stand_in::StandIn;
