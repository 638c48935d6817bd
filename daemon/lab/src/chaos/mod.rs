//! A chaos run: faults by a schedule, workloads and a user's check beside them, and the report.
//!
//! Each step injects its faults, holds them, heals them, waits for the cluster to recover and runs the check. The run
//! ends at the first step that fails. The built-in workloads are judged after the last step.

mod check;
mod client;
mod evidence;
mod judge;
mod monitor;
mod page;
mod recovery;
mod report;
mod runner;
mod timeline;
mod workload;

pub(crate) use check::Check;
pub(crate) use client::Client;
pub(crate) use evidence::LOGS_DIR;
pub use report::Report;
pub use workload::Name as WorkloadName;

use crate::bench::Bench;
use crate::cluster::Cluster;
use crate::history::clients::Stop;
use crate::history::fixture;
use crate::nemesis::action::Action;
use crate::nemesis::plan::Step;
use crate::nemesis::schedule::Stage;
use anyhow::{Context, Result, anyhow, ensure};
use evidence::Evidence;
use monitor::Monitor;
use recovery::Recovery;
use runner::Runner;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use workload::{Scene, Workload};

/// What a run does.
pub struct Run {
    seed: u64,
    steps: Vec<Stage>,
    workloads: Vec<WorkloadName>,
    /// Where the report goes.
    dir: PathBuf,
    pub(crate) check: Option<Check>,
    pub(crate) client: Option<Client>,
    pub(crate) recover_within: Duration,
    /// For how long the cluster must stay healthy to have recovered.
    pub(crate) settle: Duration,
    /// Whether the run fails if it never does.
    pub(crate) must_settle: bool,
    /// Whether a `power-cut` is injected as a `power-loss`.
    pub(crate) loses_unsynced: bool,
}

impl Run {
    /// A run that takes `steps` under these workloads, and writes its report into `dir`.
    #[must_use]
    pub fn new(seed: u64, steps: Vec<Step>, workloads: Vec<WorkloadName>, dir: PathBuf) -> Self {
        Self::of_stages(seed, steps.into_iter().map(Stage::from).collect(), workloads, dir)
    }

    pub(crate) fn of_stages(
        seed: u64,
        steps: Vec<Stage>,
        workloads: Vec<WorkloadName>,
        dir: PathBuf,
    ) -> Self {
        Self {
            seed,
            steps,
            workloads,
            dir,
            check: None,
            client: None,
            recover_within: Duration::from_secs(180),
            settle: Duration::ZERO,
            must_settle: false,
            loses_unsynced: false,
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
        let evidence = Evidence::new(&cluster)?;
        let recovery = Recovery {
            cluster: &cluster,
            within: self.recover_within,
            settle: self.settle,
            must_settle: self.must_settle,
            interrupt,
            tell,
        };
        let workloads = self.start(&scene, &recovery).map_err(|error| match evidence.write(&self.dir) {
            Ok(()) => anyhow!("{error:#}\nthe pods' logs and Events are in {}", self.dir.display()),
            Err(unsaved) => anyhow!("{error:#}\ncannot save the pods' logs and Events: {unsaved:#}"),
        })?;
        let monitor = Monitor::new(&cluster, &evidence)?;
        let runner = Runner {
            run: self,
            cluster: &cluster,
            monitor: &monitor,
            recovery: &recovery,
            workloads: &workloads,
            interrupt,
            tell,
        };
        let mut report = judge::run_and_judge(&runner, &scene);
        if let Err(error) = evidence.write(&self.dir) {
            tell(&format!("Warning: the report lacks pods' logs or Events: {error:#}"));
        }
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
    fn start(&self, scene: &Scene, recovery: &Recovery) -> Result<Vec<Box<dyn Workload>>> {
        let Recovery { cluster, interrupt, tell, .. } = *recovery;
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
        recovery
            .settled(&|| Ok(()))
            .and_then(|_| recovery.resumed(&workloads))
            .context("no fault was injected")?;
        let of_pods = self.steps.iter().flat_map(|step| &step.actions).filter_map(|action| match action {
            Action::Pods(fault) => Some((&fault.selector, fault)),
            _ => None,
        });
        for fault in BTreeMap::from_iter(of_pods).values() {
            fault.targets(cluster).context("no fault was injected")?;
        }
        let client = self.client.as_ref().map(|client| ("client", &client.command));
        for (name, command) in client.into_iter().chain(self.check.as_ref().map(|check| ("check", check))) {
            let result = command.run(interrupt)?;
            ensure!(result.passed, "the {name} fails before any fault: {}", result.describe());
        }
        Ok(workloads)
    }
}
