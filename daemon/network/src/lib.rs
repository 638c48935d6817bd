//! The pod network, Services, DNS, NetworkPolicy and Ingress of one node, and their controllers.
//!
//! `subnet`, `services`, `policy`, `rules`, `dns::zone`, `ingress::routes` and `controller` are pure. `node` is the
//! loop that applies their results through `host`. This crate knows neither Docker nor libp2p.

mod controller;
mod dns;
mod host;
mod ingress;
mod node;
mod pods;
mod policy;
mod ports;
mod rules;
mod services;
mod subnet;
#[cfg(test)]
mod tests;
mod tunnel;

pub use controller::controllers;
pub use host::remove_leftovers;
pub use node::{Config, Network};
pub use subnet::{Peer, is_subnet_label};
pub use tunnel::{Carrier, PROTOCOL};

use std::sync::{Mutex, MutexGuard, PoisonError};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
