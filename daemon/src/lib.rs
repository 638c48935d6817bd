//! The daemon that every node runs.
//!
//! `app` wires the parts together: the API, the agent, `consensus`, `remote` and `control`. `guard` is the fencing watchdog's
//! process, and `cli` the command line. The API, the agent and `consensus` know each other only through the traits of
//! `gaggle_base`, the local replica and `sched`'s `Propose`; `control` and `remote` call the agent directly.

mod app;
pub mod cli;
mod consensus;
mod control;
mod guard;
mod invitation;
mod node;
mod rekey;
mod remote;

/// The simulator runs these rules.
pub use consensus::adoption;
