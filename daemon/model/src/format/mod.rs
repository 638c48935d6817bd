//! Text formats shared by the API server and the command line.

pub mod document;
pub mod exposition;
pub mod jsonpath;
pub mod yaml;

/// The largest body, as on a Kubernetes API server: the largest known manifests fit.
pub const BODY_BYTES: usize = 3 * 1024 * 1024;
