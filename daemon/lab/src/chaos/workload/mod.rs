//! The built-in workloads. Each generates load during the faults, and then checks the result.

mod map;
mod pods;
mod service;
mod volumes;
mod workflows;
mod writes;

use super::report::Findings;
use crate::cluster::Cluster;
use crate::history::clients::Stop;
use crate::history::fixture::FINISHES_WITHIN;
use crate::seed::Seed;
use anyhow::{Result, ensure};
use clap::ValueEnum;
use sha2::{Digest, Sha256};
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[expect(missing_docs, reason = "doc comments here are help text")]
pub enum Name {
    Writes,
    Pods,
    Volumes,
    Workflows,
    Map,
    Service,
}

impl Name {
    pub(super) fn start(self, scene: &Scene) -> Result<Box<dyn Workload>> {
        Ok(match self {
            Self::Writes => Box::new(writes::Writes::start(scene)?),
            Self::Pods => Box::new(pods::Pods::start(scene)?),
            Self::Volumes => Box::new(volumes::Volumes::start(scene)?),
            Self::Workflows => Box::new(workflows::Workflows),
            Self::Map => Box::new(map::Map),
            Self::Service => Box::new(service::Service::start(scene)?),
        })
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// What a workload knows of its run.
pub(super) struct Scene<'a> {
    pub cluster: &'a Cluster<'a>,
    pub seed: u64,
    /// The length of the faults and pauses, without the recoveries.
    pub time: Duration,
    pub report_dir: &'a Path,
}

impl Scene<'_> {
    fn seed(&self, part: &str) -> Seed {
        Seed::new(self.seed).part(part, 0)
    }
}

/// Succeeds once a workload has made progress.
pub(super) type Probe<'a> = Box<dyn Fn() -> Result<()> + 'a>;

pub(super) trait Workload: Sync {
    /// Makes load until the faults end, and then judges.
    fn run(&self, scene: &Scene, ending: &Ending) -> Result<Findings>;

    /// What must succeed after each recovery.
    fn progress_from_now(&self) -> Probe<'_> {
        Box::new(|| Ok(()))
    }

    fn note_fault(&self, _fault: &str) {}
}

/// The end of the faults.
#[derive(Default)]
pub(super) struct Ending {
    faults: Stop,
    /// Since when the cluster has been healthy for good. Unset if the run was abandoned.
    healthy_since: OnceLock<Instant>,
}

impl Ending {
    pub(super) fn announce(&self, is_judged: bool) {
        if is_judged {
            self.healthy_since.get_or_init(Instant::now);
        }
        self.faults.stop();
    }

    /// Waits for the end. Fails if nothing is to be judged.
    fn wait(&self) -> Result<()> {
        while !self.faults.wait(FINISHES_WITHIN) {}
        self.check_time("the run")
    }

    /// Fails if the run was abandoned, or if work has had its time on the healthy cluster.
    fn check_time(&self, work: &str) -> Result<()> {
        let has_time = || self.healthy_since.get().is_some_and(|since| since.elapsed() < FINISHES_WITHIN);
        ensure!(
            !self.faults.is_stopped() || has_time(),
            "{work} had not finished {} s after the last recovery",
            FINISHES_WITHIN.as_secs()
        );
        Ok(())
    }
}

/// What `yes LINE | head -c SIZE` prints.
fn repeated(line: &str, size: usize) -> Vec<u8> {
    line.bytes().chain(*b"\n").cycle().take(size).collect()
}

/// As `sha256sum` prints it.
fn sha256(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}
