//! Methods of [`crate::bench::Desktop`] that the suites and benchmarks use. Rust requires them to be in its crate.

pub(crate) mod http;
pub mod kube;
mod owner;
pub mod runs;
pub mod shared_volume;
