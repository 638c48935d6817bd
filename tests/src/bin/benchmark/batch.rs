//! `batch`: the cost of workflows and of long queues, each beside a baseline from the same run.

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use futures::{StreamExt, TryStreamExt};
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Image, eventually};
use gaggle_tests::client::inside;
use gaggle_tests::engine::Engine;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(900);
const WORKFLOWS: &str = "/apis/argoproj.io/v1alpha1/namespaces/default/workflows";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
/// Containers that each bare engine starts at once.
const CONCURRENCY: usize = 3;

/// Measures workflows and queues on three test nodes.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// What to measure; by default everything.
    parts: Vec<Part>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// Real containers, in parallel and in a chain.
    Tasks,
    /// Large workflows without containers.
    Control,
    /// Memory after many patches of a large object.
    Patches,
    /// Short pods behind pending ones.
    Queue,
}

pub(crate) fn main(arguments: Arguments) -> Result<()> {
    let Arguments { binary, parts } = arguments;
    for part in if parts.is_empty() { Part::value_variants() } else { &parts } {
        let bench = Bench::new(BenchConfig { binary: binary.clone(), ..BenchConfig::desktops(3) })?;
        bench.load(&Image::busybox())?;
        let cluster = bench.up()?;
        let (leader, _) = bench.leader_and_others(&cluster)?;
        match part {
            Part::Tasks => tasks(&bench, leader),
            Part::Control => control(&bench, leader),
            Part::Patches => patches(&bench, leader),
            Part::Queue => queue(&bench, leader),
        }?;
    }
    Ok(())
}

fn seconds(work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let began = Instant::now();
    work()?;
    Ok(began.elapsed().as_secs_f64())
}

fn container() -> Value {
    json!({"name": "main", "image": "busybox", "imagePullPolicy": "IfNotPresent", "command": ["true"]})
}

fn workflow(name: &str, steps: Value) -> Value {
    let templates = json!([{"name": "main", "steps": steps}, {"name": "task", "container": container()}]);
    json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "metadata": {"name": name},
        "spec": {"entrypoint": "main", "templates": templates}})
}

fn fan_out(name: &str, count: usize) -> Value {
    workflow(name, json!([[{"name": "task", "template": "task", "withSequence": {"count": count}}]]))
}

fn run_workflow(bench: &Bench, node: &Desktop, workflow: &Value) -> Result<()> {
    node.post(WORKFLOWS, &workflow.to_string())?.ok()?;
    let name = workflow["metadata"]["name"].as_str().unwrap_or_default();
    let wait = format!(
        "'{}' workflow --data-dir '{}' wait {name}",
        bench.layout().binary.display(),
        node.data_dir().display()
    );
    node.start(&wait)?.wait(DEADLINE)?.context("the workflow took too long")?.ok().map(drop)
}

fn tasks(bench: &Bench, leader: &Desktop) -> Result<()> {
    let steps: Vec<_> =
        (0..20).map(|step| json!([{"name": format!("s{step}"), "template": "task"}])).collect();
    let chain = seconds(|| run_workflow(bench, leader, &workflow("chain", steps.into())))?;
    let runs =
        seconds(|| leader.exec("for i in $(seq 20); do docker run --rm busybox true; done")?.ok().map(drop))?;
    println!("a chain of 20 steps: {chain:.1} s; 20 docker runs: {runs:.1} s; ratio {:.2}", chain / runs);

    let count = 200;
    let ours = count as f64 / seconds(|| run_workflow(bench, leader, &fan_out("wide", count)))?;
    bench.each(Desktop::kill_daemon)?;
    let engines: Vec<_> = bench.desktops().iter().map(|node| Engine::at(node.engine_socket())).collect();
    let bare = Engine::pairs_per_second(&engines, CONCURRENCY, count)?;
    println!("{count} tasks: {ours:.1}/s; bare engines: {bare:.1}/s; ratio {:.2}", ours / bare);
    Ok(())
}

/// No scheduler takes these pods. A client reports each as finished, in the place of scheduler and agent.
fn control(bench: &Bench, leader: &Desktop) -> Result<()> {
    let mut costs = Vec::new();
    for count in [5_000, 50_000] {
        let name = format!("tasks-{count}");
        let mut workflow = fan_out(&name, count);
        workflow["spec"]["schedulerName"] = "benchmark".into();
        let before = cpu_seconds(bench)?;
        let took = std::thread::scope(|scope| {
            let agent = scope.spawn(|| finish_pods(bench, leader, &name, count));
            let took = seconds(|| run_workflow(bench, leader, &workflow));
            agent.join().ok().context("the client panicked")?.and(took)
        })?;
        let cost = (cpu_seconds(bench)? - before) * 1e3 / count as f64;
        println!("{count} tasks without containers: {:.0}/s, {cost:.2} ms of CPU each", count as f64 / took);
        costs.push(cost);
    }
    println!("CPU per task, 50,000 against 5,000: {:.2}", costs[1] / costs[0]);
    Ok(())
}

fn finish_pods(bench: &Bench, node: &Desktop, workflow: &str, count: usize) -> Result<()> {
    inside(bench, node, async |config| {
        let pods = Api::<Pod>::default_namespaced(Client::try_from(config)?);
        let selector = format!("workflows.argoproj.io/workflow={workflow}");
        let watched = watcher::Config::default().labels(&selector).fields("status.phase=Pending");
        let mut seen = HashSet::new();
        let names = watcher(pods.clone(), watched).default_backoff().applied_objects();
        let names = names.filter_map(|pod| {
            std::future::ready(pod.ok().map(|pod| pod.name_any()).filter(|name| seen.insert(name.clone())))
        });
        let (params, patch) =
            (PatchParams::default(), Patch::Merge(json!({"status": {"phase": "Succeeded"}})));
        let finished = names.take(count).map(Ok).try_for_each_concurrent(64, async |name| {
            pods.patch_status(&name, &params, &patch).await.map(drop)
        });
        Ok(tokio::time::timeout(DEADLINE, finished).await??)
    })
}

fn patches(bench: &Bench, leader: &Desktop) -> Result<()> {
    let before = resident_mib(bench)?;
    inside(bench, leader, async |config| {
        let maps = Api::<ConfigMap>::default_namespaced(Client::try_from(config)?);
        let mut map = ConfigMap::default();
        map.metadata.name = Some("large".into());
        map.data = Some((0..500).map(|key| (format!("key-{key}"), "x".repeat(1000))).collect());
        maps.create(&PostParams::default(), &map).await?;
        for number in 0..600 {
            let patch = Patch::Merge(json!({"data": {"counter": number.to_string()}}));
            maps.patch("large", &PatchParams::default(), &patch).await?;
        }
        Ok(())
    })?;
    println!("600 patches of a 500 KB object: {:.0} MiB more per daemon", resident_mib(bench)? - before);
    Ok(())
}

fn queue(bench: &Bench, leader: &Desktop) -> Result<()> {
    let job = |name: &str, count: usize, container: Value| {
        let template = json!({"spec": {"restartPolicy": "Never", "containers": [container]}});
        let spec = json!({"completions": count, "parallelism": count, "template": template});
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec});
        leader.post(JOBS, &job.to_string())?.ok()
    };
    let mut too_large = container();
    too_large["resources"] = json!({"requests": {"cpu": "1000"}});
    let mut results = Vec::new();
    for (more, pending) in [(500, 500), (4_500, 5_000)] {
        let name = format!("queue-{pending}");
        job(&name, more, too_large.clone())?;
        eventually(DEADLINE, "the queue and an idle cluster", || {
            ensure!(leader.fetch(&format!("{JOBS}/{name}"))?["status"]["active"] == more, "pods are missing");
            let before = cpu_seconds(bench)?;
            std::thread::sleep(Duration::from_secs(2));
            Ok(cpu_seconds(bench)? - before < 0.6)
        })?;
        let (memory, before) = (resident_mib(bench)?, cpu_seconds(bench)?);
        job(&format!("short-{pending}"), 20, container())?;
        leader.kubectl(&format!("wait --for=condition=complete job/short-{pending} --timeout=110s"))?.ok()?;
        let cpu = cpu_seconds(bench)? - before;
        println!(
            "20 short pods behind {pending} pending ones: {cpu:.2} s of CPU, {memory:.0} MiB per daemon"
        );
        results.push((cpu, memory));
    }
    println!("CPU behind 5,000 against 500: {:.2}", results[1].0 / results[0].0);
    println!(
        "memory per pending pod, with its Events: {:.0} KiB",
        (results[1].1 - results[0].1) * 1024.0 / 4500.0
    );
    Ok(())
}

/// Of all daemons together.
fn cpu_seconds(bench: &Bench) -> Result<f64> {
    bench.desktops().iter().map(Desktop::cpu_seconds).sum()
}

/// Of the largest daemon.
fn resident_mib(bench: &Bench) -> Result<f64> {
    bench.desktops().iter().try_fold(0.0, |most: f64, node| Ok(most.max(node.resident_mib()?)))
}
