//! Panics, injected with `GAGGLE_INJECT_PANIC`.

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Desktop, Up, on_bench, poll_for_text};
use gaggle_lab::testing::kube::{SOON, deployment, pod};
use serde_json::json;

fn panicking(names: &str) -> Up {
    Up { environment: vec![("GAGGLE_INJECT_PANIC".into(), names.into())], ..Up::default() }
}

/// Waits for an Event on each object, then deletes the Events.
#[track_caller]
fn reported(node: &Desktop, objects: &[&str]) -> Result<()> {
    poll_for_text(SOON, objects, || node.kubectl("get events --field-selector reason=InternalError")?.ok())?;
    node.kubectl("delete events --field-selector reason=InternalError")?.ok().map(drop)
}

#[test]
fn a_panic_stops_only_its_object_and_a_lost_task_stops_its_daemon() {
    on_bench(3, |bench| {
        bench.each(|node| node.start_daemon(&panicking("broken")))?;
        let (leader, others) = bench.leader_and_others(&bench.assembled(&[1, 2, 3])?)?;
        let node = others[0];
        let autoscaler = json!({"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "broken"},
            "spec": {"maxReplicas": 2, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "broken"}}});
        for manifest in
            [deployment("broken", 1), pod("broken", "true"), autoscaler.to_string(), deployment("first", 1)]
        {
            node.apply(&manifest)?;
        }
        let broken = ["deployment/broken", "pod/broken", "horizontalpodautoscaler/broken"];
        node.replicas("first", 1, SOON)?;
        reported(node, &broken)?;

        leader.kill_daemon()?;
        leader.start_daemon(&panicking("controllers"))?;
        let code = bench.wait_until(SOON, "the daemon to exit", || Ok(leader.daemon().exit_code()))?;
        let log = leader.daemon_log();
        ensure!(code == 1 && log.contains("the task \"controllers\" panicked"), "exit code {code}: {log}");

        // The next leader meets the same objects.
        node.write("after")?;
        node.run_replicas("second", 1)?;
        reported(node, &broken)
    });
}
