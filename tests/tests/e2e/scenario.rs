//! Scenarios: checks that inject no fault and so can share one cluster.

use anyhow::{Context, Result};
use gaggle_tests::bench::Bench;
use std::time::Instant;

pub type Scenario = (&'static str, fn(&Bench) -> Result<()>);

/// Pairs each function with its name.
macro_rules! scenarios {
    ($($function:ident),+ $(,)?) => { &[$((stringify!($function), $function)),+] };
}
pub(crate) use scenarios;

/// Runs a scenario, then deletes the workloads that it left in the default namespace.
pub fn run(bench: &Bench, (name, scenario): Scenario) -> Result<()> {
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
