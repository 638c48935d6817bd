//! Replicas, pod sizes and nodes follow the load, and give way to owners.

pub(crate) mod caps;
pub(crate) mod horizontal;
mod owners;
mod pressure;
mod sleep;
mod vertical;

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Desktop, poll};
use gaggle_lab::testing::kube::{RECOVERS, deployment, pod};
use serde_json::{Value, json};
use std::time::Duration;

/// Waits until a kubectl command prints all of these.
#[track_caller]
fn shows(node: &Desktop, command: &str, wanted: &[&str]) -> Result<()> {
    poll(RECOVERS, command, || {
        // Pods have a lower weight than kubectl, which must leave them some CPU.
        std::thread::sleep(Duration::from_millis(300));
        let shown = node.kubectl(command)?.ok()?;
        ensure!(wanted.iter().all(|text| shown.contains(text)), "{wanted:?} expected in {shown}");
        Ok(Some(()))
    })
}

fn sized_pod(name: &str, line: &str, resources: Value) -> Result<Value> {
    let mut pod: Value = serde_json::from_str(&pod(name, line))?;
    pod["spec"]["containers"][0]["resources"] = resources;
    Ok(pod)
}

fn sized_deployment(name: &str, replicas: usize, resources: Value) -> Result<Value> {
    let mut deployment: Value = serde_json::from_str(&deployment(name, replicas))?;
    deployment["spec"]["template"]["spec"]["containers"][0]["resources"] = resources;
    Ok(deployment)
}

/// A Job of this pod, which may not fail.
pub(crate) fn job(pod: &Value, completions: usize, parallelism: usize) -> String {
    let template = json!({"metadata": {"labels": pod["metadata"]["labels"]}, "spec": pod["spec"]});
    let spec = json!({"backoffLimit": 0, "completions": completions, "parallelism": parallelism, "template": template});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": pod["metadata"]["name"]}, "spec": spec}).to_string()
}

/// A shell command that holds so many MiB in a process until it is killed.
fn hold(mib: usize) -> String {
    format!("dd if=/dev/zero bs={mib}M count=1 | sleep 100000")
}
