//! The Kubernetes API, which every desktop serves alike.
//!
//! Owns the wire: paths, forms, defaults, validation, patches, tables and errors as Kubernetes clients know them.
//! It reads the desktop's own view and writes through `Propose`; it must never know who orders writes, how
//! desktops talk to one another, or what runs containers.
//!
//! What is particular to a kind stands in [`gaggle_model::kinds`], one entry each.
//!
//! Each layer imports only earlier ones: `tokens`, `http`, `state`, `access`, `verbs`, `routes`,
//! `leader`.

pub mod access;
mod http;
mod leader;
mod routes;
mod state;
pub mod tokens;
mod verbs;

pub use http::auth::{Authenticate, Tokens, User};
pub use http::serve::{self, serve};
pub use http::version;
pub use leader::autoscale;
pub use routes::lag::MajorityConnected;
pub use routes::router;
pub use state::ApiState;

/// What the daemon needs to run Argo Workflows.
pub mod argo {
    pub use crate::leader::argo::Executor;
    pub use crate::routes::argo::artifacts::artifact_routes;
    pub use crate::routes::argo::rest::{REST_PORT, rest_router};
    pub use crate::routes::argo::stand_in::ArgoServer;
    pub use crate::verbs::workflow::WorkflowRules;
}

#[cfg(test)]
mod tests;
