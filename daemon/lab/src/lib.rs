//! A cluster on one machine, for `gaggle lab` and for the end-to-end tests.
//!
//! Each node is a set of Linux namespaces with its own network interface and Docker engine. This crate uses the daemon
//! only as a program: it sees the commands, the API, the engines and the files.
//!
//! Imports run one way: `cli → chaos → nemesis → cluster → history → bench`.

pub mod bench;
pub mod chaos;
pub mod cli;
mod cluster;
pub mod credentials;
pub mod history;
pub mod nemesis;
mod pods;
mod replicas;
pub mod seed;
pub mod testing;
mod usage;
