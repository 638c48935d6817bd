//! The generic read and write operations, with admission and commit.

pub(crate) mod admission;
pub(crate) mod certificates;
pub(crate) mod commit;
pub(crate) mod contention;
pub(crate) mod create;
pub(crate) mod delete;
mod images;
pub(crate) mod pod_warnings;
pub(crate) mod read;
pub(crate) mod service;
pub(crate) mod update;
pub(crate) mod workflow;
