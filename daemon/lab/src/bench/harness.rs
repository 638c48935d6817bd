//! Test cluster setup and teardown. A test fails if its cluster cannot be started.

use super::{Bench, BenchConfig, Desktop, Image, machine};
use anyhow::{Context, Result};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

/// A suspended node never answers.
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);
const MAX_EVENTS: usize = 60;

/// What tests need beyond a cluster.
const PROGRAMS: [&str; 3] = ["docker-registry", "tc", "kubectl"];

/// Runs a test on this many nodes, with busybox on their engines and the daemons not yet started.
///
/// # Panics
///
/// When the test fails: after teardown, with the tail of every daemon's log, the pods and the Events.
pub fn on_bench(desktops: usize, test: impl FnOnce(&Bench) -> Result<()>) {
    with_bench(BenchConfig::desktops(desktops), |bench| {
        bench.load(&Image::busybox())?;
        test(bench)
    });
}

/// Like [`on_bench`], with daemons that have formed one cluster.
pub fn on_cluster(desktops: usize, test: impl FnOnce(&Bench) -> Result<()>) {
    on_bench(desktops, |bench| {
        bench.up()?;
        test(bench)
    });
}

/// Runs a test on a cluster with a custom configuration.
///
/// # Panics
///
/// When the test fails, or when this machine cannot run it.
pub fn with_bench(config: BenchConfig, test: impl FnOnce(&Bench) -> Result<()>) {
    if let Some(reason) = missing() {
        panic!("cannot start a test cluster: {reason}. `scripts/test --unit` needs none");
    }
    let bench = Bench::new(config).unwrap_or_else(|error| panic!("no bench: {error:#}"));
    match catch_unwind(AssertUnwindSafe(|| test(&bench))) {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            let report = bench.report();
            let objects = pods_and_events(&bench);
            drop(bench);
            // A timed-out wait has already included the logs.
            let report = if format!("{error}").contains("--- d1") { "" } else { &report };
            panic!("{error:#}{report}{objects}");
        }
        Err(panic) => {
            eprintln!("{}{}", bench.report(), pods_and_events(&bench));
            drop(bench);
            resume_unwind(panic);
        }
    }
}

/// The pods and the latest Events, from the first node that answers.
fn pods_and_events(bench: &Bench) -> String {
    let ask = |node: &Desktop| {
        let line = format!(
            "export KUBECONFIG='{}'; kubectl get pods -A -o wide 2>&1 && \
             kubectl get events -A --sort-by=.lastTimestamp 2>&1 | tail -n {MAX_EVENTS}",
            node.data_dir().join("admin.kubeconfig").display()
        );
        node.start(&line)?.wait(ANSWERS_WITHIN)?.context("no answer")?.ok()
    };
    let mut report = String::new();
    for node in bench.desktops().iter().filter(|node| node.daemon().pid().is_some()) {
        report += &format!("\n--- pods and Events on {} ---\n", node.name());
        match ask(node) {
            Ok(listed) => return report + &listed,
            Err(error) => report += &format!("{error:#}"),
        }
    }
    report
}

/// Why no test can run here, if so.
fn missing() -> Option<String> {
    if let Err(error) = machine::check() {
        return Some(format!("{error} (scripts/setup installs packages)"));
    }
    let lacking: Vec<_> = PROGRAMS.into_iter().filter(|program| machine::find(program).is_none()).collect();
    (!lacking.is_empty()).then(|| format!("no {} on the PATH: run scripts/setup", lacking.join(", ")))
}
