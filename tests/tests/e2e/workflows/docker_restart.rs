//! Docker loses what a container prints if the container also ends while Docker is down.

use super::PATIENCE;
use anyhow::ensure;
use gaggle_lab::bench::{Desktop, eventually, on_cluster, poll};
use gaggle_lab::testing::kube::pod;
use serde_json::{Value, json};

/// Its step prints the result once the file `gates/NAME` exists.
fn workflow(name: &str, node: &Desktop) -> Value {
    let script =
        format!("until [ -e /gates/{name} ]; do sleep 0.1; done; echo 42; echo run >> /gates/{name}.runs");
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "metadata": {"name": name},
        "spec": {
            "entrypoint": "main",
            "volumes": [{"name": "gates", "hostPath": {"path": node.dir().join("gates")}}],
            "templates": [
                {"name": "main", "steps": [[{"name": "print", "template": "print"}]], "outputs": {"parameters": [
                    {"name": "out", "globalName": "out", "valueFrom": {"parameter": "{{steps.print.outputs.result}}"}},
                ]}},
                {"name": "print", "container": {
                    "image": "busybox", "command": ["sh", "-c", script],
                    "volumeMounts": [{"name": "gates", "mountPath": "/gates"}],
                }},
            ],
        },
    })
}

#[test]
fn a_step_runs_again_if_docker_may_have_lost_its_result() {
    on_cluster(1, |bench| {
        let node = bench.desktop(1);
        // Without a running container, Docker starts as after a reboot, which interrupts all steps.
        node.run_pod(&pod("bystander", "sleep 100000"), "Running")?;
        let gates = node.dir().join("gates");
        std::fs::create_dir(&gates)?;
        for (name, stops_docker, stops_daemon) in
            [("docker", true, false), ("both", true, true), ("daemon", false, true)]
        {
            let runs = || Ok(std::fs::read_to_string(gates.join(format!("{name}.runs")))?.lines().count());
            node.kubectl_with("create -f -", &workflow(name, node).to_string())?.ok()?;
            eventually(PATIENCE, "the step to start", || {
                Ok(node.list("pods", "--field-selector status.phase=Running")?.len() == 2)
            })?;
            if stops_daemon {
                node.kill_daemon()?;
            }
            if stops_docker {
                node.kill_engine()?;
            }
            std::fs::write(gates.join(name), "")?;
            poll(PATIENCE, "the step to end", || runs().map(Some))?;
            if stops_docker {
                node.start_engine()?;
            }
            if stops_daemon {
                node.restart_daemon()?;
                bench.assembled(&[1])?;
            }
            node.gaggle(&format!("workflow wait {name}"))?.ok()?;
            let status = node.get("workflow", name)?["status"].take();
            ensure!(status["outputs"]["parameters"][0]["value"] == "42", "{name}: {status:#}");
            ensure!(runs()? == 1 + usize::from(stops_docker), "{name} ran {} times", runs()?);
        }
        Ok(())
    });
}
