//! The benchmarks of `docs/performance.md`, one subcommand each. `scripts/benchmark` builds and runs them.

mod batch;
mod bindings;
mod busy;
mod compare;
mod dataset;
mod idle;
mod kubernetes;
mod load;
mod measure;
mod network;
mod owner;
mod results;
mod transfer;
mod year;

use clap::Parser;
use std::process::{ExitCode, Termination};

/// The daemon's allocator, because `bindings` runs the daemon's code in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures gaggle.
#[derive(Parser)]
#[command(name = "benchmark")]
enum Benchmark {
    Batch(batch::Arguments),
    Bindings(bindings::Arguments),
    Busy(busy::Arguments),
    Compare(compare::Arguments),
    Dataset(dataset::Arguments),
    Idle(idle::Arguments),
    Kubernetes(kubernetes::Arguments),
    Load(load::Arguments),
    Measure(measure::Arguments),
    Network(network::Arguments),
    Owner(owner::Arguments),
    Results(results::Arguments),
    Transfer(transfer::Arguments),
    Year(year::Arguments),
}

fn main() -> ExitCode {
    match Benchmark::parse() {
        Benchmark::Batch(arguments) => batch::main(arguments).report(),
        Benchmark::Bindings(arguments) => bindings::main(arguments).report(),
        Benchmark::Busy(arguments) => busy::main(arguments).report(),
        Benchmark::Compare(arguments) => compare::main(arguments),
        Benchmark::Dataset(arguments) => dataset::main(arguments).report(),
        Benchmark::Idle(arguments) => idle::main(arguments).report(),
        Benchmark::Kubernetes(arguments) => kubernetes::main(arguments).report(),
        Benchmark::Load(arguments) => load::main(arguments),
        Benchmark::Measure(arguments) => measure::main(arguments),
        Benchmark::Network(arguments) => network::main(arguments).report(),
        Benchmark::Owner(arguments) => owner::main(arguments).report(),
        Benchmark::Results(arguments) => results::main(arguments).report(),
        Benchmark::Transfer(arguments) => transfer::main(arguments).report(),
        Benchmark::Year(arguments) => year::main(arguments).report(),
    }
}
