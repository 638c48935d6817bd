//! The loops that run on the leader and write through the API's own handlers.

pub mod argo;
pub mod autoscale;
mod vertical;
