//! Suspend and shutdown, with stand-ins for logind. `vm::desktop` has the same with the real one.

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, eventually, on_bench, poll};
use gaggle_lab::testing::kube::{SOON, node_of};
use gaggle_lab::testing::shared_volume::volume_pod;
use serde_json::{Value, json};

/// It exits with 0 when it is asked to stop.
const WRITER: &str = "trap 'exit 0' TERM; while :; do echo x > $HOSTNAME; sleep 0.1; done";
const CGROUPS: &str = "find /sys/fs/cgroup -maxdepth 2 -name 'gaggle_*'";

/// A Job of this pod that fails with the pod's first own failure.
pub(crate) fn job_of(pod: &Value) -> Value {
    let template = json!({"metadata": {"labels": pod["metadata"]["labels"]}, "spec": pod["spec"]});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": pod["metadata"]["name"]},
        "spec": {"backoffLimit": 0, "template": template}})
}

#[track_caller]
fn holds(node: &Desktop, locks: &[&str]) -> Result<()> {
    poll(SOON, &format!("the locks {locks:?}"), || {
        let held = node.inhibitors()?;
        ensure!(held == locks, "{held:?}");
        Ok(Some(()))
    })
}

/// The contents of the pods' cgroup's file for cgroup v2, or else of that for v1.
fn cgroup_file(node: &Desktop, v2: &str, v1: &str) -> Result<String> {
    let line = format!("cd /sys/fs/cgroup; cat gaggle_*/{v2} 2> /dev/null || cat */gaggle_*/{v1}");
    Ok(node.exec(&line)?.ok()?.trim().to_owned())
}

/// Announces a suspend, and returns when logind would go ahead with it.
fn begin_suspend(node: &Desktop) -> Result<()> {
    node.prepare_for_sleep(true)?;
    eventually(SOON, "the delay lock to be released", || {
        Ok(!node.inhibitors()?.contains(&"sleep delay".to_owned()))
    })?;
    let state = cgroup_file(node, "cgroup.events", "freezer.state")?;
    ensure!(state.contains("frozen 1") || state == "FROZEN", "{state}");
    Ok(())
}

#[track_caller]
pub(crate) fn is_interrupted(pod: &Value) -> Result<()> {
    let status = &pod["status"];
    let is_disrupted = status["conditions"].to_string().contains("DisruptionTarget");
    ensure!(status["phase"] == "Failed" && status["reason"].is_string() && is_disrupted, "{status}");
    Ok(())
}

fn a_suspending_node_leaves_the_quorum_and_its_work_moves(bench: &Bench) -> Result<()> {
    let (other, laptop) = (bench.desktop(1), bench.desktop(2));
    holds(laptop, &["sleep delay"])?;
    let mut task = volume_pod("task", laptop, "data", WRITER)?;
    task["spec"]["nodeSelector"].take();
    other.kubectl("cordon d1")?.ok()?;
    other.apply(&job_of(&task).to_string())?;
    other.replicas("task", 1, SOON)?;
    other.kubectl("uncordon d1")?.ok()?;

    holds(laptop, &["sleep block-weak", "sleep delay"])?;
    laptop.set_owner_present(true)?;
    holds(laptop, &["sleep delay"])?;
    begin_suspend(laptop)?;
    laptop.suspend()?;
    // Of two nodes, one has no quorum unless the other has left.
    poll(SOON, "d1 to go on alone", || {
        let seen = other.status()?;
        ensure!(seen.quorum && seen.roster == 1 && seen.leader.as_deref() == Some("d1"), "{seen:?}");
        Ok(Some(()))
    })?;
    eventually(SOON, "the task to start again on d1", || {
        let running = other.list("pods", "-l app=task --field-selector status.phase=Running")?;
        Ok(running.iter().any(|pod| node_of(pod) == "d1"))
    })?;
    laptop.resume()?;
    laptop.prepare_for_sleep(false)?;
    bench.assembled(&[1, 2])?;
    holds(laptop, &["sleep delay"])?;
    eventually(SOON, "the old task to end", || Ok(laptop.docker("ps -q")?.ok()?.is_empty()))?;
    let status = &other.get("job", "task")?["status"];
    ensure!(status["succeeded"].is_null() && status["failed"].is_null(), "{status}");
    other.kubectl("delete job task")?.ok().map(drop)
}

fn a_pod_that_cannot_be_frozen_is_killed_with_a_reason(bench: &Bench) -> Result<()> {
    let (other, laptop) = (bench.desktop(1), bench.desktop(2));
    laptop.deploy(&[volume_pod("waiter", laptop, "data", WRITER)?])?;
    // Without quorum, its next write waits inside the kernel.
    other.suspend()?;
    laptop.loses_quorum(SOON)?;
    begin_suspend(laptop)?;
    laptop.prepare_for_sleep(false)?;
    other.resume()?;
    bench.assembled(&[1, 2])?;
    let waiter = laptop.pod_in("waiter", &["Failed"])?;
    ensure!(waiter["status"]["message"].to_string().contains("suspend"), "{waiter}");
    is_interrupted(&waiter)
}

fn the_last_node_keeps_its_pods_over_a_suspend(laptop: &Desktop) -> Result<()> {
    let mut writer = volume_pod("writer", laptop, "data", WRITER)?;
    writer["spec"]["containers"][0]["lifecycle"] =
        json!({"preStop": {"exec": {"command": ["touch", "/data/hook"]}}});
    writer["spec"]["terminationGracePeriodSeconds"] = json!(30);
    laptop.deploy(&[writer])?;
    begin_suspend(laptop)?;
    laptop.prepare_for_sleep(false)?;
    holds(laptop, &["sleep delay"])?;
    laptop.in_pod("writer", "rm writer; until [ -e writer ]; do sleep 0.1; done").map(drop)
}

fn the_last_node_stops_its_pods_at_a_shutdown(laptop: &Desktop, up: &Up) -> Result<()> {
    // Its owner has taken it back first.
    laptop.gaggle("pause")?.ok()?;
    eventually(SOON, "the freeze", || Ok(laptop.docker("ps")?.ok()?.contains("Paused")))?;
    laptop.set_shutting_down(true)?;
    laptop.stop_daemon()?;
    ensure!(laptop.docker("ps -q")?.ok()?.is_empty(), "containers are left");
    laptop.set_shutting_down(false)?;
    laptop.start_daemon(up)?;
    let writer =
        poll(SOON, "the writer to end", || laptop.pod_in("writer", &["Failed", "Succeeded"]).map(Some))?;
    is_interrupted(&writer)?;
    ensure!(writer["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 0, "{writer}");
    laptop.gaggle("resume")?.ok()?;
    laptop.start_on_volume("reader", "data", "ls hook")?;
    laptop.log_of_succeeded("reader").map(drop)
}

#[test]
fn a_node_prepares_for_suspend_and_shutdown() {
    on_bench(2, |bench| {
        let (other, laptop) = (bench.desktop(1), bench.desktop(2));
        let up = laptop.with_stand_ins(Up::default().arg("--memory=1Gi"))?;
        laptop.start_daemon(&up)?;
        other.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        other.gaggle("volume create data")?.ok()?;
        // A kernel that does not count swap has neither file.
        if let Ok(swap) = cgroup_file(laptop, "memory.swap.max", "memory.memsw.limit_in_bytes") {
            ensure!(swap == "0" || swap == "1073741824", "{swap}");
        }
        a_suspending_node_leaves_the_quorum_and_its_work_moves(bench)?;
        a_pod_that_cannot_be_frozen_is_killed_with_a_reason(bench)?;

        ensure!(!other.exec(CGROUPS)?.ok()?.is_empty());
        other.down()?;
        let left = other.exec(CGROUPS)?.ok()?;
        ensure!(left.is_empty(), "{left}");
        bench.assembled(&[2])?;
        the_last_node_keeps_its_pods_over_a_suspend(laptop)?;
        the_last_node_stops_its_pods_at_a_shutdown(laptop, &up)
    });
}
