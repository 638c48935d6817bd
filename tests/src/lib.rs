//! What the suites and benchmarks share. The test cluster is in `gaggle_lab`.
//!
//! Nothing here knows how gaggle works inside: the suites see what a user sees, the `gaggle` and `kubectl` commands,
//! the engines and the files.

pub mod client;
pub mod comparison;
pub mod corpus;
pub mod engine;
pub mod figures;
pub mod kubernetes;
pub mod layers;
pub mod network;
pub mod package_proxy;
pub mod script;
pub mod year;
