//! What should run where.
//!
//! This crate owns the scheduling state, the Raft group that orders it, and the pure cores that act on it
//! (controllers, scheduler, quorum rules). It must never know sockets, Docker or libp2p: bytes go out and come
//! in through traits.

pub mod admission;
pub mod allocator;
pub mod autoscale;
pub mod claims;
pub mod confinement;
pub mod controller;
pub mod environments;
pub mod images;
pub mod quorum;
pub mod raft;
pub mod required_paths;
pub mod results;
pub mod runner;
pub mod scheduler;
pub mod state;
pub mod storage;
pub mod strings;
