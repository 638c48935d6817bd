//! `busy`: a cluster that overloads the machine with its own tasks, beside a small one.

use anyhow::{Context, Result};
use clap::Args;
use gaggle_lab::bench::{Bench, BenchConfig, ClusterStatus, Desktop, Image, Up, eventually, poll};
use serde_json::Value;
use std::collections::HashSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(400);

/// Runs short tasks of `gaggle map` on each size of cluster, and counts what went wrong.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The sizes of the clusters.
    #[arg(long, value_delimiter = ',', default_value = "3,30")]
    nodes: Vec<usize>,
    #[arg(long, default_value_t = 150)]
    tasks: u32,
    /// Runs on each cluster.
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// Save the daemons' logs and the command's output here.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
}

pub(crate) fn main(arguments: Arguments) -> Result<()> {
    for &count in &arguments.nodes {
        let bench =
            Bench::new(BenchConfig { binary: arguments.binary.clone(), ..BenchConfig::desktops(count) })?;
        let busybox = bench.image(&Image::busybox())?;
        bench.desktops().iter().try_for_each(|node| node.load(&busybox))?;
        let began = Instant::now();
        // Without workers, each task costs a pod.
        let up = Up::default().arg("--label").arg("gaggle.dev/workers=false");
        bench.each(|node| node.start_daemon(&up))?;
        let first = bench.desktop(1);
        eventually(DEADLINE, "all nodes to be ready", || Ok(first.status()?.ready().len() == count))?;
        println!("{count} nodes are ready after {:.1} s", began.elapsed().as_secs_f64());
        bench.assembled(&Vec::from_iter(1..=count))?;
        let measured = (1..=arguments.runs).try_for_each(|number| run(&bench, &arguments, number));
        if let Some(dir) = &arguments.logs {
            for node in bench.desktops() {
                std::fs::write(dir.join(format!("{count}-{}.log", node.name())), node.daemon_log())?;
            }
        }
        measured?;
    }
    Ok(())
}

fn run(bench: &Bench, arguments: &Arguments, number: usize) -> Result<()> {
    let node = bench.desktop(1);
    let tasks = arguments.tasks;
    let led = || poll(DEADLINE, "quorum", || Ok(Some(node.status()?).filter(|status| status.quorum)));
    let cpu_seconds = || bench.desktops().iter().map(Desktop::cpu_seconds).sum::<Result<f64>>();
    let before = led()?;
    let pods_before = pods(node)?;
    let cpu_before = cpu_seconds()?;
    let began = Instant::now();
    let map = format!(
        "'{}' --data-dir '{}' map --image busybox --param n=1..{tasks} -o '{}/out-{number}' -- echo {{n}} {number}",
        bench.layout().binary.display(),
        node.data_dir().display(),
        node.dir().display()
    );
    let outcome = node.start(&map)?.wait(DEADLINE)?;
    let seconds = began.elapsed().as_secs_f64();
    let cpu = (cpu_seconds()? - cpu_before) / f64::from(tasks);
    let after = led()?;
    let since = |of: fn(&ClusterStatus) -> &Value| {
        of(&after).as_u64().zip(of(&before).as_u64()).map(|(now, then)| now.saturating_sub(then))
    };
    let epochs = since(|status| &status.epoch).context("no epoch")?;
    let terms = since(|status| &status.term).context("no term")?;
    let extra_pods = pods(node)?.difference(&pods_before).count().saturating_sub(tasks as usize);
    let verdict = match &outcome {
        None => "TIMED OUT",
        Some(outcome) if outcome.success() => "done",
        Some(_) => "FAILED",
    };
    let count = bench.desktops().len();
    println!(
        "{count} nodes, run {number}: {verdict} after {seconds:.1} s; {epochs} new epochs, {terms} elections, \
         {extra_pods} tasks started twice; {:.0} ms of the daemons' CPU per task",
        cpu * 1e3
    );
    if let Some((dir, outcome)) = arguments.logs.as_ref().zip(outcome) {
        std::fs::write(dir.join(format!("{count}-run-{number}.log")), outcome.stderr)?;
    }
    Ok(())
}

/// Every pod that was scheduled, by its Event, which outlasts it.
fn pods(node: &Desktop) -> Result<HashSet<String>> {
    let events = node.fetch("/api/v1/namespaces/default/events?fieldSelector=reason%3DScheduled")?;
    let items = events["items"].as_array().context("no Events")?;
    Ok(items.iter().map(|event| event["involvedObject"]["uid"].to_string()).collect())
}
