//! What Kubernetes would not accept, said with its words and field paths.
//!
//! Types have been checked before (an object that does not decode never comes here). Names and labels follow
//! kubernetes.io/docs/concepts/overview/working-with-objects/names; messages are the ones kubectl users know.

pub(crate) mod access;
mod address;
pub(crate) mod admission;
pub mod autoscaler;
pub mod certificates;
pub(crate) mod core;
mod downward;
pub(crate) mod endpoints;
pub(crate) mod extensions;
pub(crate) mod flow;
pub(crate) mod ingress;
mod job_policy;
pub mod metadata;
pub(crate) mod network_policy;
pub mod pod;
pub(crate) mod policy;
mod quantity;
pub mod service;
pub(crate) mod storage;
pub mod vertical;
mod volume;
pub mod workload;

use crate::names;
pub(crate) use crate::names::{label, subdomain};
pub(crate) use crate::names::{label_1035, label_value, path_segment, qualified_name};
pub use crate::problems::Problems;
pub use quantity::FORM as QUANTITY_FORM;

#[cfg(test)]
mod tests;
