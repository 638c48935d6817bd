//! Calls in unused branches, `--workflow-loopback`, and the log of a disrupted pod.

use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench};
use gaggle_lab::testing::kube::{SOON, pod};
use gaggle_tests::script::{Line, line, play};
use std::path::Path;

const WORKFLOWS: &[Line] = &[
    line("gaggle workflow submit unused-branch.yaml --log", &["call it as upper(text: string)", ": fine"]),
    line("gaggle workflow submit loopback.yaml --watch", &["input Succeeded", "request Succeeded"]),
];

#[test]
fn unused_calls_the_loopback_and_logs_of_disrupted_pods_work() {
    on_bench(1, |bench| {
        let node = bench.desktop(1);
        bench.up_with(&[1], &Up::default().arg("--workflow-loopback"))?;
        node.make_kubeconfig()?;
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("workflows");
        let _server =
            node.start(&format!("exec busybox httpd -f -p 127.0.0.1:8099 -h '{}'", dir.display()))?;
        play(node, &dir, WORKFLOWS)?;
        a_disrupted_pod_keeps_its_log(bench, node)
    });
}

fn a_disrupted_pod_keeps_its_log(bench: &Bench, node: &Desktop) -> Result<()> {
    let task = serde_json::from_str(&pod("task", "trap exit TERM; echo $HOSTNAME; sleep 600 & wait"))?;
    node.apply(&crate::power::job_of(&task).to_string())?;
    let only_pod = || {
        let pods = node.replicas("task", 1, SOON)?;
        pods[0]["metadata"]["name"].as_str().map(str::to_owned).context("a pod has no name")
    };
    let first = only_pod()?;
    let has_log = || Ok((node.kubectl(&format!("logs {first}"))?.ok()?.trim() == first).then_some(()));
    bench.wait_until(SOON, "the log", has_log)?;
    node.docker(&format!("stop $(docker ps -q --filter label=gaggle.dev/pod-name={first} --filter label=gaggle.dev/container=main)"))?.ok()?;
    bench.eventually(SOON, "a replacement", || Ok(only_pod()? != first))?;
    ensure!(node.list("pods", "-l job-name=task")?.len() == 1, "the Job shows two pods");
    ensure!(node.list("pods", "-l gaggle.dev/disrupted-job=task")?.len() == 1, "the disrupted pod is gone");
    bench.wait_until(SOON, "the disrupted pod's log", has_log)
}
