//! An owner takes a node back.

use super::{job, shows, sized_deployment, sized_pod};
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Desktop, Up, eventually, on_bench, poll};
use gaggle_lab::testing::kube::{RECOVERS, SOON, node_of};
use serde_json::json;
use std::time::Duration;

#[track_caller]
fn frozen(node: &Desktop, wanted: usize) -> Result<()> {
    eventually(SOON, &format!("{wanted} frozen containers"), || {
        let paused = node.docker("ps --quiet --filter status=paused")?.ok()?;
        Ok(paused.lines().count() == wanted)
    })
}

#[test]
fn an_owner_freezes_batch_pods_and_moves_served_ones() {
    on_bench(2, |bench| {
        let (other, owned) = (bench.desktop(1), bench.desktop(2));
        let refusal = owned.gaggle("up --share 19:00-25:00")?.refused()?;
        ensure!(
            refusal.contains("such as 19:00-07:00") && !owned.data_dir().join("cluster.json").exists(),
            "{refusal}"
        );
        let up = owned.with_stand_ins(Up::default().arg("--share=idle"))?;
        owned.start_daemon(&up)?;
        other.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;

        other.kubectl("cordon d1")?.ok()?;
        let mut task = sized_pod("task", "sleep 1000", json!({}))?;
        task["spec"]["containers"][0]["livenessProbe"] = json!({"exec": {"command": ["true"]}, "periodSeconds": 1, "timeoutSeconds": 30, "failureThreshold": 1});
        // The task is seconds old, so by default it would wait only seconds for the daemon that is restarted below.
        task["spec"]["tolerations"] =
            json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists"}]);
        other.apply(&job(&task, 1, 1))?;
        other.apply(&sized_deployment("web", 1, json!({}))?.to_string())?;
        other.kubectl("expose deployment web --port 80")?.ok()?;
        let task = other.replicas("task", 1, SOON)?.remove(0);
        other.replicas("web", 1, SOON)?;
        other.kubectl("uncordon d1")?.ok()?;

        owned.set_owner_present(true)?;
        shows(other, "describe node d2", &["OwnerPresent"])?;
        shows(
            other,
            "get pods -l app=web -o jsonpath='{.items[*].spec.nodeName}|{.items[*].status.phase}'",
            &["d1|Running"],
        )?;
        shows(other, "get pods -l app=task -o jsonpath='{.items[*].status.conditions}'", &["Frozen"])?;
        frozen(owned, 1)?;
        owned.set_logind_slow(true)?;
        let thawed = poll(SOON, "a slow answer of loginctl", || {
            let is_thawed = owned.docker("ps --quiet --filter status=paused")?.ok()?.is_empty();
            Ok((is_thawed || owned.slow_logind_answers()? > 0).then_some(is_thawed))
        })?;
        ensure!(!thawed, "the owner counted as away while loginctl was slow");
        owned.set_logind_slow(false)?;
        owned.set_owner_present(false)?;
        frozen(owned, 0)?;

        // A freeze that meets the start of a probe must not deadlock Docker.
        for _ in 0..8 {
            owned.gaggle("pause")?.ok()?;
            frozen(owned, 1)?;
            owned.gaggle("resume")?.ok()?;
            frozen(owned, 0)?;
        }

        // A pause outlasts the daemon, and ends by itself.
        ensure!(owned.gaggle("pause --for 2")?.refused()?.contains("add a unit"));
        owned.gaggle("pause")?.ok()?;
        frozen(owned, 1)?;
        owned.kill_daemon()?;
        owned.start_daemon(&up)?;
        bench.assembled(&[1, 2])?;
        ensure!(other.gaggle("status")?.ok()?.contains("paused"));
        frozen(owned, 1)?;
        owned.gaggle("pause --for 2s")?.ok()?;
        frozen(owned, 0)?;
        std::thread::sleep(Duration::from_secs(2));
        let same = other.replicas("task", 1, SOON)?.remove(0);
        let state = |pod: &serde_json::Value| pod["status"]["containerStatuses"][0]["containerID"].clone();
        ensure!(
            state(&same) == state(&task) && !same.to_string().contains("Frozen"),
            "it did not go on: {same}"
        );

        // Typing at a terminal counts too. The condition's time is set back instead of waiting ten minutes.
        let _terminal = owned.start("exec script -qc 'sleep 1000' /dev/null")?;
        shows(other, "describe node d2", &["OwnerPresent"])?;
        frozen(owned, 1)?;
        let earlier = r#"{"status": {"conditions": [{"type": "Sharing", "lastTransitionTime": "2020-01-01T00:00:00Z"}]}}"#;
        other.kubectl(&format!("patch node d2 --subresource status -p '{earlier}'"))?.ok()?;
        eventually(RECOVERS, "the task to move without using a retry", || {
            Ok(node_of(&other.replicas("task", 1, SOON)?[0]) == "d1")
        })?;
        ensure!(other.get("job", "task")?["status"]["failed"].is_null());
        Ok(())
    });
}
