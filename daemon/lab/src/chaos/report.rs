//! The result of a run, as `report.json` has it.

use super::Run;
use super::check::CheckResult;
use super::client::Downtime;
use super::timeline::Timeline;
use crate::bench::Bench;
use crate::cluster::Cluster;
use crate::nemesis::schedule::{Entry, Stage};
use anyhow::{Context, Result};
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;
use std::fmt;
use std::path::Path;

/// The violations of one checker that are kept. The first ones say most.
const MAX_VIOLATIONS: usize = 20;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    #[default]
    Passed,
    Failed,
    Interrupted,
}

/// The result of a chaos run: its settings, its faults and the verdict.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub(crate) verdict: Verdict,
    /// Why the run ended early.
    pub(super) error: Option<String>,
    pub(super) version: &'static str,
    pub(super) seed: u64,
    pub(super) nodes: usize,
    pub(super) guests: usize,
    pub(super) check: Option<Vec<String>>,
    /// The shell command of the client.
    pub(super) client: Option<String>,
    pub(super) started: String,
    pub(super) duration_s: f64,
    /// All steps, also those after a failure.
    pub(super) schedule: Vec<Entry>,
    pub(super) faults: Vec<StepReport>,
    pub(super) downtime: Option<Downtime>,
    pub(super) checks: Vec<CheckerReport>,
    #[serde(flatten)]
    pub(super) timeline: Timeline,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct StepReport {
    /// By role, and so the same in every run of the seed.
    pub planned: String,
    pub hold_s: f64,
    /// By node.
    pub injected: String,
    pub at_s: f64,
    pub healed_at_s: f64,
    pub leader_back_s: Option<f64>,
    pub replicas_back_s: Option<f64>,
    pub recovery_s: Option<f64>,
    pub downtime_s: Option<f64>,
    pub check: Option<CheckResult>,
}

impl StepReport {
    pub(super) fn new(step: &Stage, injected: String, at_s: f64) -> Self {
        Self {
            planned: step.describe(),
            hold_s: step.holds.as_secs_f64(),
            injected,
            at_s,
            healed_at_s: at_s,
            ..Self::default()
        }
    }
}

/// What a checker has looked at, and what it found wrong.
#[derive(Debug, Serialize)]
pub(super) struct Findings {
    pub summary: String,
    pub violations: Vec<String>,
}

impl Findings {
    pub(super) fn of_error(error: &anyhow::Error) -> Self {
        Self { summary: "did not finish".to_owned(), violations: vec![format!("{error:#}")] }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct CheckerReport {
    pub name: String,
    pub passed: bool,
    #[serde(flatten)]
    pub findings: Findings,
}

impl Report {
    pub(super) fn new(run: &Run, cluster: &Cluster) -> Self {
        Self {
            nodes: cluster.nodes().len(),
            guests: cluster.setup.guests,
            check: run.check.as_ref().map(|check| check.command.clone()),
            client: run.client.as_ref().and_then(|client| client.command.command.last().cloned()),
            schedule: run.steps.iter().map(Entry::from).collect(),
            ..Self::empty(run.seed)
        }
    }

    pub(super) fn empty(seed: u64) -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION"),
            seed,
            started: format!("{:.0}", Timestamp::now()),
            ..Self::default()
        }
    }

    /// Whether the run ended with the verdict "passed".
    #[must_use]
    pub fn has_passed(&self) -> bool {
        self.verdict == Verdict::Passed
    }

    pub(super) fn fail(&mut self, error: String) {
        self.verdict = Verdict::Failed;
        self.error = Some(error);
    }

    pub(super) fn add(&mut self, name: String, mut findings: Findings) {
        let passed = findings.violations.is_empty();
        if !passed {
            self.verdict = Verdict::Failed;
        }
        if let Some(more @ 1..) = findings.violations.len().checked_sub(MAX_VIOLATIONS) {
            findings.violations.truncate(MAX_VIOLATIONS);
            findings.violations.push(format!("and {more} more"));
        }
        self.checks.push(CheckerReport { name, passed, findings });
    }

    /// Adds the timeline, and the figures that each fault takes from it.
    pub(super) fn finish(&mut self, duration_s: f64, timeline: Timeline, downtime: Option<Downtime>) {
        let mut until_s = duration_s;
        for fault in self.faults.iter_mut().rev() {
            fault.leader_back_s = timeline.leader_back(fault.at_s, until_s);
            // Replicas that a workload removes after its last fault do not count as missing.
            let recovered_s = fault.recovery_s.map_or(until_s, |recovery_s| fault.healed_at_s + recovery_s);
            fault.replicas_back_s = timeline.replicas_back(fault.at_s, recovered_s);
            fault.downtime_s = downtime.as_ref().map(|downtime| downtime.between(fault.at_s, until_s));
            until_s = fault.at_s;
        }
        self.duration_s = duration_s;
        self.timeline = timeline;
        self.downtime = downtime;
    }

    /// Writes the JSON, the page and the daemons' logs.
    pub(super) fn write(&self, dir: &Path, bench: &Bench) -> Result<()> {
        let logs = bench.desktops().iter().map(|node| (format!("{}.log", node.name()), node.daemon_log()));
        let reports = [
            ("report.json", serde_json::to_string_pretty(self)? + "\n"),
            ("report.html", super::page::render(self)),
        ];
        for (name, text) in reports.into_iter().map(|(name, text)| (name.to_owned(), text)).chain(logs) {
            let file = dir.join(name);
            std::fs::write(&file, text).with_context(|| format!("writing {}", file.display()))?;
        }
        Ok(())
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Interrupted => "interrupted",
        })
    }
}

/// The summary for a terminal.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for check in &self.checks {
            writeln!(
                f,
                "{:<7}{:<11}{}",
                if check.passed { "ok" } else { "FAILED" },
                check.name,
                check.findings.summary
            )?;
            check.findings.violations.iter().try_for_each(|violation| writeln!(f, "    {violation}"))?;
        }
        if let Some(error) = &self.error {
            writeln!(f, "{error}")?;
        }
        write!(
            f,
            "{}: {} fault(s) of seed {} in {:.0} s",
            self.verdict,
            self.faults.len(),
            self.seed,
            self.duration_s
        )?;
        match self.faults.iter().filter_map(|fault| fault.recovery_s).reduce(f64::max) {
            Some(slowest) => write!(f, "; the slowest recovery took {slowest:.1} s"),
            None => Ok(()),
        }
    }
}
