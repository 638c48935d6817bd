//! The daemon that every node runs.
//!
//! `app` wires the parts together: `api`, `agent`, `flock`, `remote` and `control`. `guard` is the fencing watchdog's
//! process, and `cli` the command line. `api`, `agent` and `flock` know each other only through the traits of
//! `gaggle_base`, the local replica and `sched`'s `Propose`; `control` and `remote` call the agent directly.

pub mod app;
pub mod cli;
pub mod control;
pub mod flock;
pub mod guard;
mod invitation;
mod node;
mod rekey;
pub mod remote;

pub use gaggle_agent as agent;
pub use gaggle_api as api;
pub use gaggle_api::format::{exposition, jsonpath, yaml};
pub use gaggle_api::tokens;
pub use gaggle_base::{boottime, documents, idle as moves, pods, usage, wire};
pub use node::{datadir, kubeconfig, options, owner, pki};
