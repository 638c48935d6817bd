//! The steps of a run, beside its workloads and its monitor.

use super::monitor::Monitor;
use super::report::{Findings, Report, StepReport, Verdict};
use super::timeline::{self, seconds};
use super::workload::{Ending, Scene, Workload};
use super::{Run, WorkloadName};
use crate::bench::Desktop;
use crate::cluster::Cluster;
use crate::history::clients::Stop;
use crate::nemesis::act::{Roles, inject};
use crate::nemesis::fault::Fault;
use crate::nemesis::overload::Overload;
use crate::nemesis::plan::Step;
use crate::nemesis::repair::heal;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::time::Duration;

/// Before the first fault, so that the timeline shows the healthy cluster.
const LEAD_IN: Duration = Duration::from_secs(2);

pub struct Runner<'a> {
    pub run: &'a Run,
    pub cluster: &'a Cluster<'a>,
    pub monitor: &'a Monitor<'a>,
    pub workloads: &'a [Box<dyn Workload>],
    pub interrupt: &'a Stop,
    pub tell: &'a dyn Fn(&str),
}

impl Runner<'_> {
    pub fn report(&self, scene: &Scene) -> Report {
        let mut report = Report::new(self.run.seed, self.cluster, self.run.check.as_ref());
        let earlier_panics = self.panics();
        let ending = Ending::default();
        let monitored = Stop::default();
        std::thread::scope(|scope| {
            self.monitor.spawn(scope, &monitored);
            let ending = &ending;
            let loads: Vec<_> = self
                .workloads
                .iter()
                .map(|workload| scope.spawn(move || workload.run(scene, ending)))
                .collect();
            let stepped = self.steps(&mut report.faults);
            let is_judged = stepped.is_ok() && !self.interrupt.is_stopped();
            ending.announce(is_judged);
            if self.interrupt.is_stopped() {
                report.verdict = Verdict::Interrupted;
            } else if let Err(error) = stepped {
                report.fail(format!("{error:#}"));
            } else if !loads.is_empty() {
                (self.tell)("judging the workloads");
            }
            for (name, load) in self.run.workloads.iter().zip(loads) {
                let findings = load.join().unwrap_or_else(|_| Err(anyhow::anyhow!("its checker panicked")));
                if is_judged {
                    report.add(name.to_string(), findings.unwrap_or_else(|error| Findings::of_error(&error)));
                }
            }
            monitored.stop();
        });
        report.finish(self.monitor.now(), self.monitor.take());
        let has_tasks = |name: &WorkloadName| matches!(name, WorkloadName::Map | WorkloadName::Workflows);
        if !report.checks.is_empty() && self.run.workloads.iter().any(has_tasks) {
            report.add("reruns".to_owned(), timeline::reruns(&report.timeline.pods));
        }
        let violations: Vec<_> = self.panics().difference(&earlier_panics).cloned().collect();
        report.add(
            "panics".to_owned(),
            Findings { summary: format!("{} in the daemons' logs", violations.len()), violations },
        );
        report
    }

    fn steps(&self, reports: &mut Vec<StepReport>) -> Result<()> {
        let count = self.run.steps.len();
        self.interrupt.wait(LEAD_IN);
        for (index, step) in self.run.steps.iter().enumerate() {
            if self.interrupt.is_stopped() {
                break;
            }
            let roles = Roles::of(self.cluster)?;
            let overload = self.run.overloads.get(&index).copied();
            let mut report = StepReport::new(step, overload, &roles, self.monitor.now());
            let label = format!("fault {} of {count} ({})", index + 1, report.injected);
            (self.tell)(&format!("{label} for {:.1} s; d{} leads", report.hold_s, roles.leader));
            let done = self.step(step, overload, &roles, step.whole || index + 1 == count, &mut report);
            reports.push(report);
            done.context(label)?;
            self.interrupt.wait(step.calm);
        }
        Ok(())
    }

    fn step(
        &self,
        step: &Step,
        overload: Option<Overload>,
        roles: &Roles,
        awaits_recovery: bool,
        report: &mut StepReport,
    ) -> Result<()> {
        self.workloads.iter().for_each(|workload| workload.note_fault(&report.injected));
        let epoch = || self.cluster.with_quorum().map(|(_, status)| status.epoch);
        let epoch_before = overload.map(|_| epoch()).transpose()?;
        let injected = match overload {
            Some(overload) => overload.inject(self.cluster, roles),
            None => step.faults.iter().try_for_each(|fault| inject(self.cluster, fault, roles)),
        };
        if injected.is_ok() {
            self.interrupt.wait(step.holds);
        }
        report.healed_at_s = self.monitor.now();
        // Healing would hide this.
        let survived = self.check_daemons_run(step, roles);
        let healed = heal(self.cluster).context("cannot heal it");
        injected.context("cannot inject it").and(healed).and(survived)?;
        if !awaits_recovery {
            return Ok(());
        }
        self.run.await_health(self.cluster, &[], self.interrupt, self.tell)?;
        if let Some(before) = epoch_before {
            ensure!(epoch()? == before, "the cluster began a new epoch, although its nodes were only slow");
        }
        let recovery = report.recovery_s.insert(seconds(self.monitor.now() - report.healed_at_s));
        (self.tell)(&format!("  recovered {recovery:.1} s after healing began"));
        if !self.workloads.is_empty() {
            self.run.await_health(self.cluster, self.workloads, self.interrupt, self.tell)?;
        }
        let Some(check) = &self.run.check else { return Ok(()) };
        let result = report.check.insert(check.run(self.interrupt)?);
        ensure!(result.passed, "the check failed: {}", result.describe());
        (self.tell)("  the check passed");
        Ok(())
    }

    /// Fails if a daemon has ended that no fault has ended.
    fn check_daemons_run(&self, step: &Step, roles: &Roles) -> Result<()> {
        for node in self.cluster.bench.desktops().iter().filter(|node| node.is_on()) {
            let has_ended_it = |fault: &Fault| match fault {
                Fault::KillAll => true,
                Fault::Kill(_) | Fault::Leave(_) => {
                    fault.of().iter().any(|who| roles.node(who) == node.index())
                }
                _ => false,
            };
            let is_expected = node.daemon().pid().is_some() || step.faults.iter().any(has_ended_it);
            ensure!(
                is_expected,
                "the daemon of {} has ended by itself:\n{}",
                node.name(),
                node.daemon().log_tail(1000)
            );
        }
        Ok(())
    }

    /// The lines of each daemon's log that report a panic, which the daemon may have survived.
    fn panics(&self) -> BTreeSet<String> {
        let panics = |node: &Desktop| {
            let log = node.daemon_log();
            let lines = log.lines().enumerate().filter(|(_, line)| line.contains("panicked"));
            lines
                .map(|(index, line)| format!("{}.log:{}: {line}", node.name(), index + 1))
                .collect::<Vec<_>>()
        };
        self.cluster.bench.desktops().iter().flat_map(panics).collect()
    }
}
