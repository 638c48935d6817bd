//! The steps of a run: each fault, its healing, and the recovery.

use super::Run;
use super::monitor::Monitor;
use super::recovery::Recovery;
use super::report::StepReport;
use super::timeline::seconds;
use super::workload::Workload;
use crate::cluster::Cluster;
use crate::history::clients::Stop;
use crate::nemesis::act::Roles;
use crate::nemesis::action::{Action, Injection};
use crate::nemesis::fault::Fault;
use crate::nemesis::repair::heal;
use crate::nemesis::schedule::Stage;
use anyhow::{Context, Result, anyhow, ensure};
use gaggle_sched::claims::LOCAL_DRIVER;
use k8s_openapi::api::core::v1::PersistentVolume;
use std::time::Duration;

/// Before the first fault, so that the timeline shows the healthy cluster.
const LEAD_IN: Duration = Duration::from_secs(2);

pub(crate) struct Runner<'a> {
    pub run: &'a Run,
    pub cluster: &'a Cluster<'a>,
    pub monitor: &'a Monitor<'a>,
    pub recovery: &'a Recovery<'a>,
    pub workloads: &'a [Box<dyn Workload>],
    pub interrupt: &'a Stop,
    pub tell: &'a dyn Fn(&str),
}

impl Runner<'_> {
    pub(super) fn steps(&self, reports: &mut Vec<StepReport>) -> Result<()> {
        let count = self.run.steps.len();
        // The application may fail for their loss only after a later fault.
        let mut erased = String::new();
        self.interrupt.wait(LEAD_IN);
        for (step, number) in self.run.steps.iter().zip(1..) {
            if self.interrupt.is_stopped() {
                break;
            }
            let roles = Roles::of(self.cluster)?;
            let actions: Vec<_> = step.actions.iter().map(|action| self.as_injected(action)).collect();
            let injection = Injection::aim(self.cluster, roles, &actions)
                .with_context(|| format!("cannot inject fault {number} ({})", step.describe()))?;
            for claim in self.claims_erased_by(step, &roles)? {
                erased += &format!(
                    "\nfault {number} erased the local claim {claim}; `--skip lose-disk` keeps the disks"
                );
            }
            let mut report = StepReport::new(step, injection.describe(), self.monitor.now());
            let label = format!("fault {number} of {count} ({})", report.injected);
            (self.tell)(&format!("{label} for {:.1} s; d{} leads", report.hold_s, roles.leader));
            let done = self.step(step, &injection, &roles, step.whole || number == count, &mut report);
            reports.push(report);
            done.map_err(|error| anyhow!("{label}: {error:#}{erased}"))?;
            self.interrupt.wait(step.calm);
        }
        Ok(())
    }

    fn as_injected(&self, action: &Action) -> Action {
        match action {
            Action::Node(Fault::PowerCut(who)) if self.run.loses_unsynced => Action::PowerLoss(who.clone()),
            _ => action.clone(),
        }
    }

    /// The `local` claims on the disks that a step loses.
    fn claims_erased_by(&self, step: &Stage, roles: &Roles) -> Result<Vec<String>> {
        let lost = step.actions.iter().filter_map(|action| match action {
            Action::Node(Fault::LoseDisk(who)) => Some(format!("d{}", roles.node(who))),
            _ => None,
        });
        let lost: Vec<String> = lost.collect();
        if lost.is_empty() {
            return Ok(Vec::new());
        }
        let erased_claim = |volume: PersistentVolume| {
            let spec =
                volume.spec.filter(|spec| spec.csi.as_ref().is_some_and(|csi| csi.driver == LOCAL_DRIVER))?;
            let terms = spec.node_affinity?.required?.node_selector_terms.into_iter();
            let requirements =
                terms.flat_map(|term| [term.match_expressions, term.match_fields]).flatten().flatten();
            let node = requirements.filter_map(|it| it.values).flatten().find(|node| lost.contains(node))?;
            let claim = spec.claim_ref?;
            Some(format!("{}/{} on {node}", claim.namespace?, claim.name?))
        };
        Ok(self.cluster.list("/api/v1/persistentvolumes")?.into_iter().filter_map(erased_claim).collect())
    }

    fn step(
        &self,
        step: &Stage,
        injection: &Injection,
        roles: &Roles,
        awaits_recovery: bool,
        report: &mut StepReport,
    ) -> Result<()> {
        self.workloads.iter().for_each(|workload| workload.note_fault(&report.injected));
        let epoch = || self.cluster.with_quorum().map(|(_, status)| status.epoch);
        let epoch_before = step.is_overload().then(epoch).transpose()?;
        let injected = injection.inject();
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
        let undone_at_s = self.monitor.now();
        let is_served =
            || self.run.client.iter().try_for_each(|client| client.check_served_since(undone_at_s));
        let settled_s = self.recovery.settled(&is_served)?.elapsed().as_secs_f64();
        let recovery_s = seconds(self.monitor.now() - settled_s - report.healed_at_s);
        if let Some(before) = epoch_before {
            ensure!(epoch()? == before, "the cluster began a new epoch, although its nodes were only slow");
        }
        report.recovery_s = Some(recovery_s);
        (self.tell)(&format!("  recovered {recovery_s:.1} s after healing began"));
        self.recovery.resumed(self.workloads)?;
        let Some(check) = &self.run.check else { return Ok(()) };
        let result = report.check.insert(check.run(self.interrupt)?);
        if !result.passed {
            let unhealthy = self.cluster.check_health().err();
            let cause = unhealthy
                .map(|error| format!("\nthe cluster is no longer healthy (see --settle): {error:#}"));
            return Err(anyhow!("the check failed: {}{}", result.describe(), cause.unwrap_or_default()));
        }
        (self.tell)("  the check passed");
        Ok(())
    }

    /// Fails if a daemon has exited without an injected fault.
    fn check_daemons_run(&self, step: &Stage, roles: &Roles) -> Result<()> {
        for node in self.cluster.bench.desktops().iter().filter(|node| node.is_on()) {
            let has_ended_it = |fault: &Fault| match fault {
                Fault::KillAll => true,
                Fault::Kill(_) | Fault::Leave(_) => {
                    fault.of().iter().any(|who| roles.node(who) == node.index())
                }
                _ => false,
            };
            let is_expected = node.daemon().pid().is_some()
                || step.actions.iter().filter_map(Action::as_fault).any(|fault| has_ended_it(&fault));
            ensure!(
                is_expected,
                "the daemon of {} has ended by itself:\n{}",
                node.name(),
                node.daemon().log_tail(1000)
            );
        }
        Ok(())
    }
}
