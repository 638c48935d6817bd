//! Running tasks: the interface and its two back ends.

mod admission;
mod entrypoint;
pub(crate) mod follow;
pub(crate) mod interface;
pub(crate) mod job;
pub(crate) mod namespace;
pub(crate) mod tally;
pub(crate) mod tracker;
pub(crate) mod trial;
pub(crate) mod waiting;
pub(crate) mod workflow;
mod zone;
