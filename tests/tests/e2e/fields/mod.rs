//! Pod fields on a real engine, Pod Security, and what a node asks of its engine.

mod engine;
mod security;

use crate::commands::all;
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, poll, poll_for_text};
use gaggle_lab::testing::kube::SOON;
use serde_json::Value;

const PODS: &str = include_str!("../../../pods/fields.yaml");
const POND: &str = "FROM busybox
RUN echo goose:x:1234:1234::/:/bin/sh >> /etc/passwd && echo pond:x:777:goose >> /etc/group
HEALTHCHECK --interval=1s CMD touch /checked";

type Check = fn(&Desktop) -> Result<()>;

/// Waits until an object's status has these words.
#[track_caller]
fn status_says(node: &Desktop, kind: &str, name: &str, words: &str) -> Result<()> {
    poll_for_text(SOON, &[words], || Ok(node.get(kind, name)?["status"].to_string()))
}

fn succeeds(node: &Desktop, name: &str) -> Result<()> {
    let status = node.pod_in(name, &["Succeeded", "Failed"])?["status"].take();
    ensure!(status["phase"] == "Succeeded", "{name}: {status}\n{}", node.kubectl(&format!("logs {name}"))?);
    Ok(())
}

pub(crate) fn pod_fields_are_honoured_or_reported_and_pod_security_is_enforced(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    node.exec_with("DOCKER_BUILDKIT=0 docker build --network none -t pond:1 -", POND)?.ok()?;
    let checks: [Check; 5] = [
        each_pod_ends_as_it_expects,
        long_lines_stay_whole,
        a_stop_signal_is_sent_and_a_nested_file_outlives_an_update,
        deleted_pods_leave_no_volume,
        security::an_editor_gets_only_confined_pods,
    ];
    all(checks.map(|check| check(node)))
}

fn each_pod_ends_as_it_expects(node: &Desktop) -> Result<()> {
    let created = node.kubectl_with("create -f -", PODS)?;
    ensure!(created.success(), "{created}");
    let (pods, warnings) = (node.list("pods", "")?, created.stderr);
    ensure!(pods.len() == PODS.matches("kind: Pod").count(), "only {} pods", pods.len());
    let check = |pod: &Value| {
        let name = pod["metadata"]["name"].as_str().context("a pod without a name")?;
        let annotation = |key: &str| pod["metadata"]["annotations"][key].as_str();
        ensure!(annotation("warns").is_none_or(|words| warnings.contains(words)), "{name}: {warnings}");
        let Some(words) = annotation("expect") else { return succeeds(node, name) };
        status_says(node, "pod", name, words)?;
        let made = node.docker(&format!("ps -aq --filter name=gaggle_main_{name}_"))?.ok()?;
        ensure!(made.is_empty(), "{name} has a container");
        Ok(())
    };
    all(pods.iter().map(check))?;
    ensure!(warnings.lines().count() == PODS.matches("warns: ").count(), "other warnings: {warnings}");
    Ok(())
}

fn long_lines_stay_whole(node: &Desktop) -> Result<()> {
    for pod in ["long", "long-on-terminal"] {
        let log = |flags: &str| -> Result<Vec<usize>> {
            Ok(node.kubectl(&format!("logs {pod} {flags}"))?.ok()?.lines().map(str::len).collect())
        };
        let lengths = [log("--tail=1")?, log("--tail=5")?, log("--timestamps")?];
        ensure!(lengths == [&[100_000][..], &[5, 100_000], &[36, 100_031]], "{pod}: {lengths:?}");
    }
    Ok(())
}

fn a_stop_signal_is_sent_and_a_nested_file_outlives_an_update(node: &Desktop) -> Result<()> {
    node.apply(
        r#"
apiVersion: v1
kind: Pod
metadata: {name: signalled, finalizers: [test.example/kept]}
spec:
  os: {name: linux}
  volumes: [{name: files, configMap: {name: settings}}]
  containers:
    - name: main
      image: busybox
      imagePullPolicy: IfNotPresent
      command: [sh, -c, 'trap "exit 42" USR1; sleep 600 & wait']
      lifecycle: {stopSignal: SIGUSR1}
      volumeMounts: [{name: files, mountPath: /config}, {name: files, mountPath: /config/old, subPath: a}]
"#,
    )?;
    node.pod_in("signalled", &["Running"])?;
    node.kubectl(r#"patch configmap settings -p '{"data": {"a": "two"}}'"#)?.ok()?;
    poll(SOON, "the update", || {
        let files = node.kubectl("exec signalled -- cat /config/a /config/old")?;
        ensure!(files.stdout == "twoone", "{files}");
        Ok(Some(()))
    })?;
    node.kubectl("delete pod signalled --wait=false")?.ok()?;
    let ended = status_says(node, "pod", "signalled", r#""exitCode":42"#);
    node.kubectl(r#"patch pod signalled --type=merge -p '{"metadata": {"finalizers": null}}'"#)?.ok()?;
    ended
}

fn deleted_pods_leave_no_volume(node: &Desktop) -> Result<()> {
    node.kubectl("delete pods --all --wait=false")?.ok()?;
    poll(SOON, "containers and volumes to go", || {
        let left = node.exec("docker ps -a --format '{{.Names}}'; docker volume ls -q")?.ok()?;
        ensure!(left.is_empty(), "{left}");
        Ok(Some(()))
    })
}
