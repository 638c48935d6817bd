//! Autoscalers follow real load.

use anyhow::{Result, ensure};
use gaggle_lab::bench::Bench;
use gaggle_lab::testing::kube::{RECOVERS, SOON};
use std::time::Instant;

pub(crate) fn load_through_a_service_scales_a_deployment_up_and_down(bench: &Bench) -> Result<()> {
    let node = bench.desktop(2);
    node.apply(include_str!("../../../../examples/autoscale.yaml"))?;
    let lost = r#"{"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "lost"},
        "spec": {"maxReplicas": 2, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "none"}}}"#;
    node.apply(lost)?;
    let shows = |command: &str, wanted: &[&str]| super::shows(node, command, wanted);
    shows("get hpa server", &["%/50%"])?;
    shows("describe hpa lost", &["FailedGetScale", "\"none\" not found"])?;
    node.replicas("server", 1, SOON)?;

    node.gaggle("scale deploy/load --replicas 1")?.ok()?;
    node.replicas("load", 1, SOON)?;
    let loaded = Instant::now();
    shows("describe hpa server", &["SuccessfulRescale", "cpu use above target"])?;
    println!("scaled up {:.1?} after the load began", loaded.elapsed());
    node.replicas("server", 3, RECOVERS)?;
    let pods = node.gaggle("top pods -l app=server")?.ok()?;
    ensure!(pods.contains(" server-") && pods.contains("Mi") && !pods.contains("load"), "{pods}");
    let nodes = node.gaggle("top nodes")?.ok()?;
    ensure!(
        nodes.lines().filter(|line| line.starts_with('d') && line.ends_with('%')).count() == 2,
        "{nodes}"
    );

    node.gaggle("scale deploy/load --replicas 0")?.ok()?;
    shows("describe hpa server", &["New size: 1; reason: All metrics below target"])?;
    node.replicas("server", 1, SOON)?;
    node.apply(&lost.replace("lost", "twin").replace("none", "server"))?;
    shows("describe hpa server", &["AmbiguousSelector"])
}
