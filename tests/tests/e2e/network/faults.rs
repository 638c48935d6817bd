//! Traffic through Services during updates and faults.

use super::{CURL, pod_shows};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, eventually, on_bench, poll};
use gaggle_lab::testing::kube::{RECOVERS, SOON};
use gaggle_tests::network::{client, server, service};
use serde_json::{Value, json};

/// Starts a cluster with `client` on d1 and these objects.
fn start(bench: &Bench, objects: &[Value]) -> Result<()> {
    bench.up()?;
    bench
        .desktop(1)
        .deploy(&[[service("web", "web", json!({})), client("client", "d1")].as_slice(), objects].concat())
}

/// Runs wrk in `client` for as long as `action` takes, and fails if any request does.
fn without_failures(node: &Desktop, action: impl FnOnce() -> Result<()>) -> Result<()> {
    let line = "echo $$ > /tmp/pid; echo started; exec wrk -t1 -c8 -d200 --timeout 5 -H \"Connection: close\" http://web:80/";
    let load = node.start(&format!("kubectl exec client -- sh -c '{line}'"))?;
    load.wait_for("started", SOON)?;
    action()?;
    node.in_pod("client", "kill -INT $(cat /tmp/pid)").with_context(|| load.stdout() + &load.stderr())?;
    let report = load.wait(SOON)?.context("wrk did not stop")?.ok()?;
    println!("{report}");
    let requests =
        report.lines().find_map(|line| line.trim().split_once(" requests in")?.0.parse::<u32>().ok());
    ensure!(requests > Some(100) && !report.contains("errors") && !report.contains("Non-2xx"), "{report}");
    Ok(())
}

#[test]
fn full_no_request_fails_during_a_rolling_update() {
    on_bench(3, |bench| {
        let (one, mut pod) = (bench.desktop(1), server("web", "web", ""));
        pod["spec"]["nodeSelector"] = Value::Null;
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": pod["spec"]});
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
            "spec": {"replicas": 3, "selector": {"matchLabels": {"app": "web"}}, "template": template},
        });
        start(bench, &[deployment])?;
        one.replicas("web", 3, SOON)?;
        pod_shows(bench, "client", &format!("{CURL} web"), &["web-"])?;
        without_failures(one, || {
            one.kubectl("rollout restart deployment web")?.ok()?;
            one.kubectl("rollout status deployment web")?.ok()?;
            one.replicas("web", 3, SOON).map(drop)
        })
    });
}

#[test]
fn traffic_outlives_daemons_nodes_and_quorum() {
    const TALKER: &str = "
import socket, time
s = socket.create_connection(('web', 80)); f = s.makefile('rb')
s.sendall(b'GET / HTTP/1.1\\r\\nUpgrade: websocket\\r\\n\\r\\n')
while f.readline().strip(): pass
for count in range(3000):
    s.sendall(b'x\\n'); assert f.readline() == b'x\\n'; print(count, flush=True); time.sleep(0.1)
";
    on_bench(3, |bench| {
        let one = bench.desktop(1);
        let patient = |mut pod: Value| {
            pod["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
            pod
        };
        start(bench, &[server("web-a", "web", "d2"), server("web-b", "web", "d3")].map(patient))?;
        pod_shows(bench, "client", &format!("{CURL} web"), &["web-"])?;
        let talker = gaggle_tests::network::tool_pod("talker", "talker", "d1", &["python3", "-c", TALKER]);
        one.deploy(&[patient(talker)])?;
        let last =
            || Ok::<_, anyhow::Error>(one.kubectl("logs talker --tail=1")?.ok()?.trim().parse::<u32>()?);
        // A Ready talker may not have connected yet, and cannot resolve `web` while its node's daemon is down.
        poll(SOON, "the talker to connect", || last().map(Some))?;
        // One of them is the leader, and two are the ends of the tunnel.
        for node in bench.desktops() {
            node.kill_daemon()?;
            node.restart_daemon()?;
            bench.assembled(&[1, 2, 3])?;
        }
        let before = poll(SOON, "the talker's log", || last().map(Some))?;
        eventually(SOON, "the connection to go on", || Ok(last()? > before + 5))?;
        ensure!(one.get("pod", "talker")?["status"]["containerStatuses"][0]["restartCount"] == 0);

        one.deploy(&[patient(server("web-c", "web", "d1"))])?;
        // The second loss takes the quorum.
        for lost in [3, 2] {
            bench.desktop(lost).power_cut()?;
            eventually(RECOVERS, "the node to be declared dead", || {
                Ok(!one.status()?.ready().contains(&format!("d{lost}")))
            })?;
            without_failures(one, || {
                std::thread::sleep(std::time::Duration::from_secs(3));
                Ok(())
            })?;
        }
        Ok(())
    });
}
