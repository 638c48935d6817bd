//! The nemesis, which injects faults into a test cluster. [`plan`] derives a schedule from a seed and is pure; [`act`] executes
//! it.

pub mod act;
pub(crate) mod action;
pub mod fault;
pub(crate) mod overload;
pub mod plan;
pub(crate) mod pods;
pub(crate) mod repair;
pub(crate) mod schedule;
pub(crate) mod words;
