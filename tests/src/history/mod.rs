//! Histories of API operations, and trials that record them.

pub mod run;

pub use gaggle_lab::history::{access, check, clients, record, tally, watchers, work};
