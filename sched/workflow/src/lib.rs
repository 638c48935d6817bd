//! The Argo Workflows engine. Pure: the store and the time go in, transactions come out.
//!
//! A Workflow is compiled ([`spec`]), checked ([`validate`]) and then advanced by a controller. Its progress
//! is kept in one internal record per node ([`record`]), from which [`status`] derives Argo's
//! `status.nodes`. Agents read and answer the [`task`] annotation of its pods.

pub mod action;
mod controller;
mod engine;
pub mod expr;
pub mod faults;
pub mod keys;
pub mod limits;
mod merge;
pub mod metrics;
pub mod names;
pub mod overview;
pub mod pool;
pub mod record;
pub mod sizing;
pub mod spec;
pub mod status;
pub mod submit;
pub mod task;
mod time;
pub mod validate;

pub use controller::controllers;
pub use merge::merge;

use serde_json::Value;

/// The API server's rules, which also apply to the objects that the engine creates.
pub trait ApiRules: Send + Sync {
    /// Applies a strategic merge patch, given as YAML or JSON, to a pod's spec.
    fn patch_pod_spec(&self, spec: Value, patch: &str) -> Result<Value, String>;

    /// Parses a YAML document into JSON. The error is a message for the user.
    fn parse_yaml(&self, text: &str) -> Result<Value, String>;

    /// Defaults and validates a new object. The plural ends in `.GROUP`, except in the core group.
    fn prepare(&self, plural: &str, object: Value) -> Result<Value, String>;
}
