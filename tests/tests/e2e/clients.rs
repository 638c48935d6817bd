//! Other projects' clients against a cluster: Argo's Python SDK, Hera and Snakemake.

use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Desktop, on_bench, on_cluster, poll};
use gaggle_lab::testing::kube::node_of;
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(180);

#[test]
fn full_argos_sdk_and_hera_list_stream_and_download() {
    let python = crate::python::python().expect("cannot install the Python clients");
    on_cluster(1, |bench| {
        let node = bench.desktop(1);
        let field = |path: &str| node.kubectl(&format!("config view --raw -o jsonpath={path}"))?.ok();
        field("{..certificate-authority-data} | base64 -d > ~/ca.pem")?;
        let script = crate::python::clients().join("argo_sdk.py");
        let token = field("{..token}")?;
        let line = format!("exec '{}' '{}' '{token}' ~/ca.pem", python.display(), script.display());
        let ran = node.start(&line)?.wait(PATIENCE)?.context("it takes too long")?;
        ensure!(ran.success() && ran.stdout.trim() == "done", "{ran}");
        Ok(())
    });
}

fn name_of(pod: &Value) -> &str {
    pod["metadata"]["name"].as_str().unwrap_or_default()
}

/// The pods of the example's three parts, once they run their rule and `gone` is not among them.
fn parts(node: &Desktop, gone: &str) -> Result<Vec<Value>> {
    poll(PATIENCE, "three jobs to run", || {
        let pods = node.list("pods", "-l job-name")?;
        let runs = |pod: &Value| {
            let log = node.kubectl(&format!("logs {}", name_of(pod)));
            name_of(pod) != gone && log.is_ok_and(|log| log.stdout.lines().any(|line| line == "started"))
        };
        Ok((pods.len() == 3 && pods.iter().all(runs)).then_some(pods))
    })
    .with_context(|| {
        let logs = node
            .exec("for pod in $(kubectl get pods -o name); do kubectl logs --prefix --tail 30 $pod; done");
        logs.map_or_else(|error| format!("{error:#}"), |logs| logs.stdout)
    })
}

#[test]
fn full_snakemake_finishes_on_a_shared_volume_despite_a_stopped_container_and_a_lost_node() {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/snakemake");
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR")).join("snakemake");
    assert!(Command::new(example.join("prepare")).arg(&scratch).status().unwrap().success());
    on_bench(3, |bench| {
        let one = bench.desktop(1);
        bench.each(|node| node.load(&scratch.join("image.tar")))?;
        bench.up()?;
        one.gaggle("volume create data")?.ok()?;
        one.gaggle(&format!("volume put '{}' data:workflow/", example.join("Snakefile").display()))?.ok()?;
        one.exec("touch ~/hold")?.ok()?;
        one.gaggle("volume put ~/hold data:")?.ok()?;
        let manifest = std::fs::read_to_string(example.join("snakemake.yaml"))?;
        one.apply(&manifest.replace("  restartPolicy:", "  nodeName: d1\n  restartPolicy:"))?;
        let elsewhere = |pods: Vec<Value>| {
            pods.into_iter().find(|pod| node_of(pod) != one.name()).context("all jobs run beside Snakemake")
        };

        let stopped = elsewhere(parts(one, "")?)?;
        let stop = format!("stop -t 1 $(docker ps -qf label=gaggle.dev/pod-name={})", name_of(&stopped));
        // Snakemake gives up if it lists a pod with an exit code. It looks only every ten seconds, and a watch misses nothing.
        let watch = one.start("kubectl get pods -l job-name --watch -o json")?;
        watch.wait_for(name_of(&stopped), PATIENCE)?;
        bench.named(&node_of(&stopped))?.docker(&stop)?.ok()?;
        let lost = elsewhere(parts(one, name_of(&stopped))?)?;
        let watched = watch.stdout();
        ensure!(!watched.contains("exitCode"), "the stopped pod was listed with its exit code: {watched}");
        bench.named(&node_of(&lost))?.power_cut()?;
        parts(one, name_of(&lost))?;

        one.gaggle("volume rm data:hold")?.ok()?;
        let phase = poll(PATIENCE, "Snakemake to end", || {
            let phase = one.get("pod", "snakemake")?["status"]["phase"].take();
            Ok((phase != "Running").then_some(phase))
        })?;
        let log = one.kubectl("logs snakemake")?.ok()?;
        ensure!(phase == "Succeeded" && log.contains("4 of 4 steps"), "{log}");
        ensure!(one.gaggle("volume get data:results/total.txt -")?.ok()? == "499500\n");
        Ok(())
    });
}
