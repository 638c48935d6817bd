//! Scenarios: checks that inject no fault and so can share one cluster.

use anyhow::{Context, Result};
use gaggle_lab::bench::{Bench, on_cluster};
use std::time::Instant;

pub(crate) type Scenario = (&'static str, fn(&Bench) -> Result<()>);

/// Pairs each function with its name.
macro_rules! scenarios {
    ($($function:path),+ $(,)?) => { &[$((stringify!($function), $function)),+] };
}
pub(crate) use scenarios;

/// Runs the scenarios in order on one new cluster, up to the first failure.
pub(crate) fn share(nodes: usize, scenarios: &[Scenario]) {
    on_cluster(nodes, |bench| scenarios.iter().try_for_each(|&scenario| run(bench, scenario)));
}

/// Runs a scenario, then deletes the workloads that it left in the default namespace.
pub(crate) fn run(bench: &Bench, (name, scenario): Scenario) -> Result<()> {
    let started = Instant::now();
    scenario(bench).with_context(|| format!("scenario {name}"))?;
    bench
        .desktop(1)
        .kubectl("delete deployments,replicasets,jobs,pods --all --grace-period=1 --wait=false")?
        .ok()?;
    bench
        .each(|node| node.gone("replicasets,pods", ""))
        .with_context(|| format!("cleaning up after {name}"))?;
    println!("{name}: {:.1?}", started.elapsed());
    Ok(())
}
