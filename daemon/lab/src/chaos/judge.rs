//! Runs the steps beside the workloads, the client and the monitor, and makes a report of what they have found.

use super::report::{Findings, Report, Verdict};
use super::runner::Runner;
use super::timeline;
use super::workload::{Ending, Scene};
use super::{Client, WorkloadName};
use crate::bench::{Bench, Desktop};
use crate::history::clients::Stop;
use std::collections::BTreeSet;

pub(crate) fn run_and_judge(runner: &Runner, scene: &Scene) -> Report {
    let mut report = Report::new(runner.run, runner.cluster);
    let earlier_panics = panics(runner.cluster.bench);
    let ending = Ending::default();
    let monitored = Stop::default();
    std::thread::scope(|scope| {
        runner.monitor.spawn(scope, &monitored);
        if let Some(client) = &runner.run.client {
            let monitor = runner.monitor;
            let monitored = &monitored;
            scope.spawn(move || client.repeat(|| monitor.now(), monitored));
        }
        let ending = &ending;
        let loads: Vec<_> = runner
            .workloads
            .iter()
            .map(|workload| scope.spawn(move || workload.run(scene, ending)))
            .collect();
        let stepped = runner.steps(&mut report.faults);
        let is_judged = stepped.is_ok() && !runner.interrupt.is_stopped();
        ending.announce(is_judged);
        if runner.interrupt.is_stopped() {
            report.verdict = Verdict::Interrupted;
        } else if let Err(error) = stepped {
            report.fail(format!("{error:#}"));
        } else if !loads.is_empty() {
            (runner.tell)("judging the workloads");
        }
        for (name, load) in runner.run.workloads.iter().zip(loads) {
            let findings = load.join().unwrap_or_else(|_| Err(anyhow::anyhow!("its checker panicked")));
            if is_judged {
                report.add(name.to_string(), findings.unwrap_or_else(|error| Findings::of_error(&error)));
            }
        }
        monitored.stop();
    });
    report.finish(runner.monitor.now(), runner.monitor.take(), runner.run.client.as_ref().map(Client::take));
    let has_tasks = |name: &WorkloadName| matches!(name, WorkloadName::Map | WorkloadName::Workflows);
    if !report.checks.is_empty() && runner.run.workloads.iter().any(has_tasks) {
        report.add("reruns".to_owned(), timeline::reruns(&report.timeline.pods));
    }
    if let Some((client, downtime)) = runner.run.client.as_ref().zip(report.downtime.as_ref()) {
        report.add("client".to_owned(), downtime.findings(client.max_downtime));
    }
    let violations: Vec<_> = panics(runner.cluster.bench).difference(&earlier_panics).cloned().collect();
    report.add(
        "panics".to_owned(),
        Findings { summary: format!("{} in the daemons' logs", violations.len()), violations },
    );
    report
}

/// The lines of each daemon's log that report a panic, which the daemon may have survived.
fn panics(bench: &Bench) -> BTreeSet<String> {
    let panics = |node: &Desktop| {
        let log = node.daemon_log();
        let lines = log.lines().enumerate().filter(|(_, line)| line.contains("panicked"));
        lines.map(|(index, line)| format!("{}.log:{}: {line}", node.name(), index + 1)).collect::<Vec<_>>()
    };
    bench.desktops().iter().flat_map(panics).collect()
}
