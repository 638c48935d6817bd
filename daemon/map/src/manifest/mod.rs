//! What is sent to a cluster: Workflows, Jobs, pods and scripts. Pure.

mod affinity;
pub(crate) mod builds;
pub(crate) mod environment;
pub(crate) mod interactive;
pub(crate) mod job;
pub(crate) mod limits;
pub(crate) mod pod;
pub(crate) mod reduce;
pub(crate) mod script;
pub(crate) mod supervisor;
pub(crate) mod trial;
pub(crate) mod variables;
pub(crate) mod worker;
pub(crate) mod workflow;
pub(crate) mod zone;
