//! A trial: a chaos run of writes and pods, with faults that may follow each other before the cluster has recovered.

use super::clients::Stop;
use super::record::History;
use anyhow::{Result, ensure};
use gaggle_lab::bench::Bench;
use gaggle_lab::chaos::{Run, WorkloadName};
use gaggle_lab::nemesis::act::fit;
use gaggle_lab::nemesis::plan::plan;
use gaggle_lab::seed::Seed;
use std::path::PathBuf;
use std::time::Duration;

pub use super::tally::Tally;

/// What is tried.
#[derive(Debug, Clone)]
pub struct Trial {
    /// Determines the schedule of faults.
    pub seed: u64,
    /// How long the faults go on.
    pub time: Duration,
    /// Where the history, the report and the daemons' logs go.
    pub dir: PathBuf,
}

/// Runs a trial on nodes whose daemons do not run yet.
///
/// # Errors
/// A violation, with the operations that show it.
pub fn run(bench: &Bench, trial: &Trial) -> Result<Tally> {
    let plan = plan(&Seed::new(trial.seed), bench.desktops().len(), trial.time);
    fit(bench, plan.fitting)?;
    let workloads = vec![WorkloadName::Writes, WorkloadName::Pods];
    let run = Run::new(trial.seed, plan.steps, workloads, trial.dir.clone());
    let report = run.on(bench, &Stop::default(), &|line| println!("{line}"))?;
    ensure!(report.has_passed(), "{report}\nthe report is in {}", trial.dir.display());
    Ok(Tally::of(&History::read(&trial.dir.join("history.jsonl"))?))
}
