//! `owner`: what pods and autoscalers cost a node's owner, each beside a baseline from the same run.

use anyhow::Result;
use clap::Args;
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Image, poll_timed};
use gaggle_lab::testing::kube::{RECOVERS, SOON, deployment};
use serde_json::json;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const PODS: usize = 100;
const WINDOW: Duration = Duration::from_secs(30);

/// Measures, on one test node, the owner's speed beside busy pods, a pause, and the cost of metrics.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
}

pub(crate) fn main(arguments: Arguments) -> Result<()> {
    let bench = Bench::new(BenchConfig { binary: arguments.binary, ..BenchConfig::desktops(1) })?;
    let node = bench.desktop(1);
    node.load(&bench.image(&Image::busybox())?)?;
    bench.up()?;
    busy_pods(node)?;
    metrics(node)
}

fn busy_pods(node: &Desktop) -> Result<()> {
    let cores = std::thread::available_parallelism()?.get();
    let owner = || {
        let began = Instant::now();
        node.exec(&format!(
            "for _ in $(seq {cores}); do awk 'BEGIN {{ while (i < 1e8) i++ }}' & done; wait"
        ))?
        .ok()?;
        anyhow::Ok(began.elapsed().as_secs_f64())
    };
    let alone = owner()?;
    node.apply(
        &deployment("busy", 2 * cores).replace(r#""sleep","100000""#, r#""sh","-c","while :; do :; done""#),
    )?;
    node.replicas("busy", 2 * cores, SOON)?;
    let beside = owner()?;
    println!(
        "the owner's program: {alone:.1} s alone, {beside:.1} s beside busy pods; speed ratio {:.2}",
        alone / beside
    );
    let began = Instant::now();
    node.gaggle("pause")?.ok()?;
    poll_timed(SOON, "the pods to freeze", || {
        Ok((node.docker("ps --quiet --filter status=paused")?.ok()?.lines().count() == 2 * cores)
            .then_some(()))
    })?;
    println!("gaggle pause until {} busy pods are frozen: {:.2?}", 2 * cores, began.elapsed());
    node.kubectl("delete deployment busy")?.ok()?;
    node.gaggle("resume")?.ok().map(drop)
}

fn metrics(node: &Desktop) -> Result<()> {
    let report = |what: &str| {
        // Young containers are sampled more often.
        std::thread::sleep(WINDOW);
        let before = node.cpu_seconds()?;
        std::thread::sleep(WINDOW);
        let share = (node.cpu_seconds()? - before) / WINDOW.as_secs_f64();
        println!("the daemon {what}: {:.1}% of a core, {:.0} MiB", share * 100.0, node.resident_mib()?);
        anyhow::Ok(())
    };
    report("without pods")?;
    node.apply(&deployment("idle", PODS))?;
    node.replicas("idle", PODS, 2 * RECOVERS)?;
    report(&format!("with {PODS} pods"))?;
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "idle"});
    let metric = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "AverageValue", "averageValue": "1"}}});
    let horizontal =
        json!({"scaleTargetRef": target, "minReplicas": PODS, "maxReplicas": PODS, "metrics": [metric]});
    let vertical = json!({"targetRef": target, "updatePolicy": {"updateMode": "Off"}});
    for (version, kind, spec) in [
        ("autoscaling/v2", "HorizontalPodAutoscaler", horizontal),
        ("autoscaling.k8s.io/v1", "VerticalPodAutoscaler", vertical),
    ] {
        node.apply(
            &json!({"apiVersion": version, "kind": kind, "metadata": {"name": "idle"}, "spec": spec})
                .to_string(),
        )?;
    }
    report("with both autoscalers on them")
}
