//! The Kubernetes API, which every desktop serves alike.
//!
//! Owns the wire: paths, forms, defaults, validation, patches, tables and errors as Kubernetes clients know them.
//! It reads the desktop's own view and writes through `Propose`; it must never know who orders writes, how
//! desktops talk to one another, or what runs containers.
//!
//! What is particular to a kind stands in [`kinds`], one entry each.
//!
//! Each layer imports only earlier ones: `format`, `tokens`, `model`, `http`, `state`, `access`, `verbs`, `routes`.

pub mod access;
pub mod format;
mod http;
mod model;
mod routes;
mod state;
pub mod tokens;
mod verbs;

pub use http::auth::{self, Authenticate, Tokens, User, require_token};
pub use http::serve::{self, serve};
pub use http::version;
pub use model::{apply, definition, kinds, patch, schema, status};
pub use routes::{argo, autoscale, router, router_with};
pub use state::ApiState;

#[cfg(test)]
mod tests;
