//! The daemon that every desktop runs, and its command line.
//!
//! `app` wires the parts together; `api`, `agent`, `flock`, `remote` and `control` are the parts; `guard` is the process
//! beside it; `cli` is what a person types. The parts know each other only through the traits in `documents` and `pods`, through
//! the view, and through `sched`'s `Propose`.

pub mod app;
pub mod cli;
pub mod control;
pub mod flock;
pub mod guard;
mod node;
pub mod remote;

pub use gaggle_agent as agent;
pub use gaggle_api as api;
pub use gaggle_api::format::{exposition, jsonpath, yaml};
pub use gaggle_api::tokens;
pub use gaggle_base::{boottime, documents, idle as moves, pods, usage, wire};
pub use node::{datadir, kubeconfig, options, owner, pki};
