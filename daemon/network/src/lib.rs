//! The pod network, Services, DNS, NetworkPolicy and Ingress of one node, and their controllers.
//!
//! `subnet`, `services`, `policy`, `budget`, `rules`, `dns::zone`, `ingress::{path, routes}` and `controller` are pure.
//! `node` is the loop that applies their results through `host`, and `probe` tests the outcome with packets.
//! `reach` applies the names and policies to the connections that the daemon makes for workflows.
//! This crate knows neither Docker nor libp2p.

mod budget;
mod controller;
pub mod desktop_firewall;
mod dns;
mod host;
mod ingress;
mod node;
mod pods;
mod policy;
mod ports;
mod probe;
mod reach;
mod rules;
mod services;
mod subnet;
#[cfg(test)]
mod tests;
mod tunnel;

pub use controller::controllers;
pub use host::remove_leftovers;
pub use node::{Config, Network};
pub use probe::{PathCheck, Probe, Target};
pub use subnet::{Peer, is_subnet_label};
pub use tunnel::{Carrier, PROTOCOL};

use gaggle_sched::state::Key;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Something that an object asks for and does not get. It becomes an Event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Fault {
    about: Key,
    reason: &'static str,
    message: String,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
