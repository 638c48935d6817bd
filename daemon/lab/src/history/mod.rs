//! Histories: what clients did while faults were injected, and whether the guarantees held.
//!
//! [`record`] defines a history, [`access`] calls the API, [`clients`] and [`watchers`] produce histories, [`work`] runs pods
//! that keep records outside gaggle, and [`check`] checks the result. Checking is pure, so a saved history can be checked again.

pub mod access;
mod api;
pub mod check;
pub mod clients;
pub(crate) mod fixture;
pub mod record;
pub mod tally;
pub mod watchers;
pub mod work;
