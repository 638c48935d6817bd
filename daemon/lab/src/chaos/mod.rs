//! A chaos run: faults by a schedule, workloads and a user's check beside them, and the report.
//!
//! Each step injects its faults, holds them, heals them, waits for the cluster to recover and runs the check. The run
//! ends at the first step that fails. The built-in workloads are judged after the last step.

mod check;
mod monitor;
mod page;
mod report;
mod runner;
mod timeline;
mod workload;

pub(crate) use check::Check;
pub use report::Report;
pub use workload::Name as WorkloadName;

use crate::bench::Bench;
use crate::cluster::Cluster;
use crate::history::clients::Stop;
use crate::history::fixture;
use crate::nemesis::overload::Overload;
use crate::nemesis::plan::Step;
use anyhow::{Context, Result, ensure};
use monitor::Monitor;
use runner::Runner;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use workload::{Scene, Workload};

/// What a run does.
pub struct Run {
    seed: u64,
    steps: Vec<Step>,
    workloads: Vec<WorkloadName>,
    /// Where the report goes.
    dir: PathBuf,
    /// By the index of their steps, which have no other faults.
    pub(crate) overloads: BTreeMap<usize, Overload>,
    pub(crate) check: Option<Check>,
    pub(crate) recover_within: Duration,
}

impl Run {
    #[must_use]
    pub fn new(seed: u64, steps: Vec<Step>, workloads: Vec<WorkloadName>, dir: PathBuf) -> Self {
        Self {
            seed,
            steps,
            workloads,
            dir,
            overloads: BTreeMap::new(),
            check: None,
            recover_within: Duration::from_secs(180),
        }
    }

    /// Runs on a cluster whose daemons are up, until the last step or until `interrupt`, and writes the report.
    ///
    /// # Errors
    /// If it cannot begin, or the report cannot be written. What goes wrong in between is in the report.
    pub fn on(&self, bench: &Bench, interrupt: &Stop, tell: &dyn Fn(&str)) -> Result<Report> {
        let cluster = Cluster::attach(bench)?;
        std::fs::create_dir_all(&self.dir).with_context(|| format!("creating {}", self.dir.display()))?;
        let scene = Scene {
            cluster: &cluster,
            seed: self.seed,
            time: self.steps.iter().map(|step| step.holds + step.calm).sum(),
            report_dir: &self.dir,
        };
        let workloads = self.start(&scene, interrupt, tell)?;
        let monitor = Monitor::new(&cluster)?;
        let runner = Runner {
            run: self,
            cluster: &cluster,
            monitor: &monitor,
            workloads: &workloads,
            interrupt,
            tell,
        };
        let mut report = runner.report(&scene);
        if report.has_passed()
            && !workloads.is_empty()
            && let Err(error) = fixture::clear(bench, &cluster.access)
        {
            report.fail(format!("{error:#}"));
        }
        report.write(&self.dir, bench)?;
        Ok(report)
    }

    /// Starts the workloads, and makes sure that a failure later is due to a fault.
    fn start(&self, scene: &Scene, interrupt: &Stop, tell: &dyn Fn(&str)) -> Result<Vec<Box<dyn Workload>>> {
        let cluster = scene.cluster;
        let mut workloads = Vec::new();
        if !self.workloads.is_empty() {
            tell("starting the built-in workloads");
            fixture::clear(cluster.bench, &cluster.access)?;
            fixture::prepare(cluster.bench, &cluster.access)?;
            for name in &self.workloads {
                workloads
                    .push(name.start(scene).with_context(|| format!("cannot start the workload {name}"))?);
            }
        }
        self.await_health(cluster, &workloads, interrupt, tell).context("no fault was injected")?;
        if let Some(check) = &self.check {
            let result = check.run(interrupt)?;
            ensure!(result.passed, "the check fails before any fault: {}", result.describe());
        }
        Ok(workloads)
    }

    fn await_health(
        &self,
        cluster: &Cluster,
        workloads: &[Box<dyn Workload>],
        interrupt: &Stop,
        tell: &dyn Fn(&str),
    ) -> Result<()> {
        const TELL_EVERY: Duration = Duration::from_secs(20);
        const PAUSE: Duration = Duration::from_millis(200);
        let probes: Vec<_> = workloads.iter().map(|workload| workload.progress_from_now()).collect();
        let began = std::time::Instant::now();
        let mut next_line = TELL_EVERY;
        loop {
            let health = cluster.check_health().and_then(|()| probes.iter().try_for_each(|probe| probe()));
            let Err(error) = health else { return Ok(()) };
            let waited = began.elapsed();
            if waited > self.recover_within {
                return Err(error.context(format!("the cluster is not healthy after {} s", waited.as_secs())));
            }
            if waited > next_line {
                tell(&format!("waiting: {error:#}"));
                next_line += TELL_EVERY;
            }
            ensure!(!interrupt.wait(PAUSE), "interrupted");
        }
    }
}
