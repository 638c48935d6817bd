//! What Kubernetes would not accept, said with its words and field paths.
//!
//! Types have been checked before (an object that does not decode never comes here). Names and labels follow
//! kubernetes.io/docs/concepts/overview/working-with-objects/names; messages are the ones kubectl users know.

pub mod access;
mod address;
pub mod admission;
pub mod autoscaler;
pub mod certificates;
pub mod core;
mod downward;
pub mod endpoints;
pub mod extensions;
pub mod flow;
pub mod ingress;
mod job_policy;
pub mod metadata;
pub mod network_policy;
pub mod pod;
pub mod policy;
mod quantity;
pub mod service;
pub mod storage;
pub mod vertical;
mod volume;
pub mod workload;

use crate::names;
pub use crate::names::{label, label_1035, label_value, path_segment, qualified_name, subdomain};
pub use crate::problems::Problems;
pub use quantity::FORM as QUANTITY_FORM;

#[cfg(test)]
mod tests;
