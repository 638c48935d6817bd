//! The generic read and write operations, with admission and commit.

pub mod admission;
pub mod certificates;
pub mod commit;
pub mod contention;
pub mod create;
pub mod delete;
mod images;
pub mod pod_warnings;
pub mod read;
pub mod service;
pub mod update;
pub mod workflow;
