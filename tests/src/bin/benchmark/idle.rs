//! `idle`: how long a cluster takes to start, and what a node costs while nothing runs, in a small cluster and in a large one.

use anyhow::{Result, ensure};
use clap::Args;
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Up};
use std::path::PathBuf;
use std::time::{Duration, Instant};

const SMALL: usize = 3;
const JOINS_WITHIN: Duration = Duration::from_secs(300);
/// Voter changes and the first exchange of state end within this time.
const SETTLE: Duration = Duration::from_secs(15);

/// Measures idle daemons, each with a Docker engine of its own, in a cluster of three nodes and in a large one.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The size of the large cluster.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u8).range(4..=200))]
    nodes: u8,
    /// How long each size is measured.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

pub(crate) fn main(arguments: Arguments) -> Result<()> {
    let Arguments { binary, nodes, seconds } = arguments;
    println!("per node: mean (maximum)");
    let period = Duration::from_secs(seconds);
    let small = measure(&start(binary.clone(), SMALL)?, period)?;
    let large = measure(&start(binary, nodes.into())?, period)?;
    println!("CPU with {nodes} nodes against {SMALL}: {:.2} times", large / small);
    Ok(())
}

/// Starts all daemons of a new cluster at once, and prints how long it takes until each reports that it is Ready.
fn start(binary: Option<PathBuf>, size: usize) -> Result<Bench> {
    let bench = Bench::new(BenchConfig { binary, ..BenchConfig::desktops(size) })?;
    let started = Instant::now();
    bench.each(|node| node.start_daemon(&Up::default()))?;
    // Reading logs takes less CPU from the daemons than `gaggle status` would.
    for node in bench.desktops() {
        let line = format!("{} is ready", node.name());
        bench.eventually(JOINS_WITHIN, &line, || Ok(node.daemon_log().contains(&line)))?;
    }
    println!("{size} nodes: all Ready after {:.1} s", started.elapsed().as_secs_f64());
    Ok(bench)
}

/// Prints the cluster's figures, and returns the mean CPU.
fn measure(bench: &Bench, period: Duration) -> Result<f64> {
    let nodes = bench.desktops();
    let size = nodes.len();
    std::thread::sleep(SETTLE);
    let sample =
        || nodes.iter().map(|node| Ok((received(node)?, node.cpu_seconds()?))).collect::<Result<Vec<_>>>();
    let (before, started) = (sample()?, Instant::now());
    std::thread::sleep(period);
    let (after, seconds) = (sample()?, started.elapsed().as_secs_f64());
    let status = nodes[0].status()?;
    ensure!(status.quorum && status.ready().len() == size, "the cluster did not stay whole: {status:?}");
    let pairs = || before.iter().zip(&after);
    let traffic = summary(pairs().map(|(before, after)| (after.0 - before.0) / seconds / 1e3).collect());
    let cpu = summary(pairs().map(|(before, after)| (after.1 - before.1) / seconds * 100.0).collect());
    let memory = summary(nodes.iter().map(Desktop::resident_mib).collect::<Result<_>>()?);
    println!(
        "{size} nodes: receives {:.1} ({:.1}) KB/s, CPU {:.2} ({:.2}) % of a core, memory {:.0} ({:.0}) MiB",
        traffic.0, traffic.1, cpu.0, cpu.1, memory.0, memory.1
    );
    Ok(cpu.0)
}

fn received(node: &Desktop) -> Result<f64> {
    Ok(node.traffic()?.received as f64)
}

fn summary(values: Vec<f64>) -> (f64, f64) {
    (values.iter().sum::<f64>() / values.len() as f64, values.into_iter().fold(0.0, f64::max))
}
