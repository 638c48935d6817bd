//! Pods whose only container runs without a sandbox container.

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Engines, Image, poll, with_bench};
use gaggle_lab::testing::kube::{SOON, pod};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

#[test]
fn a_pod_needs_one_container_and_is_disrupted_with_its_engine() {
    // These engines stop their containers when they end.
    with_bench(BenchConfig { engines: Engines::Swarm, ..BenchConfig::desktops(1) }, |bench| {
        let node = bench.desktop(1);
        node.load(&bench.image(&Image::busybox())?)?;
        bench.up()?;
        it_has_what_a_sandbox_would_give(node)?;
        commands_are_found_as_by_docker(bench)?;
        a_pod_that_cannot_start_alone_gets_a_sandbox(node)?;
        only_an_exit_beside_a_running_engine_counts(node)
    });
}

fn edited(name: &str, line: &str, edit: impl FnOnce(&mut Value)) -> Result<Value> {
    let mut pod: Value = serde_json::from_str(&pod(name, line))?;
    edit(&mut pod["spec"]["containers"][0]);
    Ok(pod)
}

fn containers(node: &Desktop, pod: &str) -> Result<usize> {
    Ok(node.docker(&format!("ps -aq --filter label=gaggle.dev/pod-name={pod}"))?.ok()?.lines().count())
}

/// The first thing that it does needs the network.
const WEB: &str = r#"set -e; nslookup -type=a kubernetes.default.svc.cluster.local > /dev/null
[ $$$$ = 1 ]; [ "$(hostname)" = web ]; [ "$(cat /etc/hostname)" = web ]; [ "$(hostname -i)" = "$ADDRESS" ]
echo hello > /dev/shm/index.html; exec httpd -f -p 127.0.0.1:8080 -h /dev/shm"#;

fn it_has_what_a_sandbox_would_give(node: &Desktop) -> Result<()> {
    node.deploy(&[edited("web", WEB, |main| {
        main["env"] = json!([{"name": "ADDRESS", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}]);
        main["securityContext"] = json!({"runAsUser": 1000, "readOnlyRootFilesystem": true});
        main["readinessProbe"] =
            json!({"exec": {"command": ["wget", "-qO-", "127.0.0.1:8080"]}, "periodSeconds": 1});
    })?])?;
    ensure!(containers(node, "web")? == 1, "it has a sandbox container");
    node.kill_daemon()?;
    node.restart_daemon()?;
    let next = pod("next", "[ ! -e /dev/shm/index.html ] && ! wget -qO- 127.0.0.1:8080");
    poll(SOON, "the API to take a pod", || node.apply(&next).map(Some))?;
    node.pod_in("next", &["Succeeded"])?;
    let forward = node.start("kubectl port-forward pod/web 18080:8080")?;
    forward.wait_for("Forwarding from", SOON)?;
    ensure!(node.exec("curl -sSf --max-time 20 http://127.0.0.1:18080/")?.ok()? == "hello\n");
    let debug = "debug web -c look --image=busybox --image-pull-policy=IfNotPresent";
    node.kubectl(&format!(
        "{debug} -- sh -c 'wget -qO- 127.0.0.1:8080; cat /dev/shm/index.html /etc/hostname'"
    ))?
    .ok()?;
    poll(SOON, "an ephemeral container to share the namespaces", || {
        let seen = node.kubectl("logs web -c look")?.ok()?;
        ensure!(seen == "hello\nhello\nweb\n", "{seen}");
        Ok(Some(()))
    })
}

fn commands_are_found_as_by_docker(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    let words = |text: &str| text.split(' ').map(str::to_owned).collect();
    let image = Image {
        entrypoint: words("echo entrypoint"),
        command: words("default"),
        ..Image::named(&["says:1"])
    };
    node.load(&bench.image(&image)?)?;
    let cases = [
        ("image", json!(null), json!(null), 0, "entrypoint default\n"),
        ("arguments", json!(null), json!(["own"]), 0, "entrypoint own\n"),
        ("command", json!(["/bin/echo", "own"]), json!(null), 0, "own\n"),
        (
            "absent",
            json!(["absent"]),
            json!(null),
            127,
            "exec: \"absent\": executable file not found in $PATH",
        ),
        ("directory", json!(["/bin"]), json!(null), 126, "exec: \"/bin\": permission denied"),
    ];
    for (name, command, arguments, ..) in &cases {
        let pod = edited(name, "", |main| {
            main["image"] = "says:1".into();
            main["command"] = command.clone();
            main["args"] = arguments.clone();
        });
        node.apply(&pod?.to_string())?;
    }
    for (name, _, _, code, said) in cases {
        let pod = node.pod_in(name, &["Succeeded", "Failed"])?;
        let end = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
        ensure!(end["exitCode"] == code, "{name}: {end}");
        match code {
            0 => ensure!(node.kubectl(&format!("logs {name}"))?.ok()? == said, "{name}"),
            _ => ensure!(end["reason"] == "ContainerCannotRun" && end["message"] == said, "{name}: {end}"),
        }
    }
    Ok(())
}

fn a_pod_that_cannot_start_alone_gets_a_sandbox(node: &Desktop) -> Result<()> {
    node.docker("create --name plain busybox")?.ok()?;
    node.docker("commit -c 'USER ghost' plain ghost:1")?.ok()?;
    node.apply(&edited("ghost", "true", |main| main["image"] = "ghost:1".into())?.to_string())?;
    poll(SOON, "the second attempt to report the cause", || {
        let status = node.get("pod", "ghost")?["status"].to_string();
        let events = node.kubectl("get events --field-selector involvedObject.name=ghost")?.ok()?;
        ensure!(status.contains("unable to find user ghost"), "{status}");
        ensure!(events.contains("Using a sandbox container"), "{events}");
        Ok(Some(()))
    })
}

/// Each Job exits with 0 on SIGTERM.
fn only_an_exit_beside_a_running_engine_counts(node: &Desktop) -> Result<()> {
    let end_of = |name: &str, end: &dyn Fn(&str) -> Result<()>| -> Result<String> {
        let pod: Value =
            serde_json::from_str(&pod(name, "trap 'exit 0' TERM; touch /trapped; sleep 100000 & wait"))?;
        let spec = json!({"template": {"metadata": {"labels": {"app": name}}, "spec": pod["spec"]}});
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec});
        node.apply(&job.to_string())?;
        let pods = node.replicas(name, 1, SOON)?;
        let pod = pods[0]["metadata"]["name"].as_str().unwrap_or_default();
        poll(SOON, "the trap", || node.in_pod(pod, "test -e /trapped").map(Some))?;
        end(&format!("$(docker ps -qf label=gaggle.dev/pod-name={pod})"))?;
        Ok(node.pod_in(pod, &["Succeeded", "Failed"])?["status"].to_string())
    };
    let finished = end_of("finished", &|container| {
        node.kill_daemon()?;
        node.exec(&format!(
            "id={container}; kill $(docker inspect -f '{{{{.State.Pid}}}}' $id); docker wait $id"
        ))?
        .ok()?;
        node.restart_daemon()
    })?;
    ensure!(finished.contains("Succeeded"), "{finished}");
    let stopped = end_of("stopped", &|container| node.docker(&format!("stop {container}"))?.ok().map(drop))?;
    let cut_off = end_of("cut-off", &|_| {
        node.kill_daemon()?;
        node.engine().signal(Signal::SIGTERM)?;
        node.engine().wait_end(SOON)?;
        node.start_engine()?;
        node.restart_daemon()
    })?;
    for status in [stopped, cut_off] {
        ensure!(status.contains(r#""phase":"Failed""#) && status.contains("DisruptionTarget"), "{status}");
    }
    Ok(())
}
