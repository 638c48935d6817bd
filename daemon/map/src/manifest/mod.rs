//! What is sent to a cluster: Workflows, Jobs, pods and scripts. Pure.

pub(crate) mod batch;
pub(crate) mod job;
pub(crate) mod pod;
pub(crate) mod script;
pub(crate) mod workflow;
