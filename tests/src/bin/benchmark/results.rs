//! `results`: what stored results cost a node in memory, and a later run in time.

use anyhow::{Context, Result};
use clap::Args;
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Image, Up};
use gaggle_tests::figures::spread;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(600);
const RESULTS_PER_RUN: usize = 1000;
/// Too large for a batch's journal, so each result has its own files and a piece.
const RESULT_BYTES: usize = 5000;
/// In this first part of the runs a node also fills its histories and caches, whose sizes are bounded.
const WARM_UP_PART: usize = 5;
const TASKS: usize = 20;
const ROUNDS: usize = 7;
/// A node remembers the pieces that it has written for this time and a minute. Real results are mostly older.
const GRACE: Duration = Duration::from_secs(60);
const FORGOTTEN_AFTER: Duration = Duration::from_secs(130);
/// Longer than the scans of a node are apart.
const SAMPLED_SECONDS: usize = 15;

/// Fills a volume with results of `gaggle map`, under this build and under an earlier release.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// A release build of the earlier release.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Each stores a thousand results.
    #[arg(long, default_value_t = 50, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(2..))]
    runs: usize,
    #[arg(long, default_value_t = 2)]
    nodes: usize,
}

pub(crate) fn main(arguments: Arguments) -> Result<()> {
    let earlier = match &arguments.baseline {
        Some(binary) => Some(fill("baseline", &start(&arguments, Some(binary.clone()))?, arguments.runs)?),
        None => None,
    };
    let full = start(&arguments, arguments.binary.clone())?;
    let memory = fill("this build", &full, arguments.runs)?;
    if let Some(earlier) = earlier {
        let ratios: Vec<_> = memory.iter().zip(earlier).map(|(now, then)| now / then).collect();
        println!("memory for one more result on each node, relative to the baseline: {ratios:.2?}");
    }

    add_workflows(full.desktop(1), arguments.runs)?;
    let empty = start(&arguments, arguments.binary.clone())?;
    let mut times = Vec::new();
    // The first round makes the volume of the empty cluster.
    for round in 0..=ROUNDS {
        let [beside, alone] = [&full, &empty].map(|bench| time_run(bench.desktop(1), round));
        times.extend((round > 0).then_some((beside?, alone?)));
    }
    println!("{TASKS} tasks beside the results, in s: {}", spread(times.iter().map(|pair| pair.0)));
    println!("{TASKS} tasks in an empty cluster, in s: {}", spread(times.iter().map(|pair| pair.1)));
    println!("ratio: {}", spread(times.iter().map(|(beside, alone)| beside / alone)));
    Ok(())
}

fn start(arguments: &Arguments, binary: Option<PathBuf>) -> Result<Bench> {
    let bench = Bench::new(BenchConfig { binary, ..BenchConfig::desktops(arguments.nodes) })?;
    bench.load(&Image::busybox())?;
    let up = Up {
        environment: vec![("GAGGLE_STORAGE_GRACE".into(), GRACE.as_secs().to_string())],
        ..Up::default()
    };
    // The leader needs the most memory, so it is the same node in every cluster.
    bench.up_with(&[1], &up)?;
    bench.each_of(&Vec::from_iter(2..=arguments.nodes), |node| node.start_daemon(&up))?;
    bench.assembled(&Vec::from_iter(1..=arguments.nodes))?;
    Ok(bench)
}

fn shell(node: &Desktop, line: &str) -> Result<String> {
    let line = format!("set -e; cd ~; export GAGGLE_DATA_DIR='{}'; {line}", node.data_dir().display());
    node.start(&line)?.wait(DEADLINE)?.with_context(|| format!("`{line}` did not end"))?.ok()
}

/// Returns each node's bytes for one more result.
fn fill(name: &str, bench: &Bench, runs: usize) -> Result<Vec<f64>> {
    let mut first = Vec::new();
    let mut after_runs = Vec::new();
    for run in 1..=runs {
        let began = Instant::now();
        let map = format!(
            "gaggle map --image busybox --batch {} --param n=1..{RESULTS_PER_RUN} -o out \
             -- sh -c 'head -c {RESULT_BYTES} /dev/urandom > $0' {{output}} {{n}} {run}; rm -r out",
            RESULTS_PER_RUN / 4
        );
        shell(bench.desktop(1), &map)?;
        let now = bench.desktops().iter().map(Desktop::resident_mib).collect::<Result<Vec<_>>>()?;
        println!("{name}: run {run} took {:.1} s; {now:.0?} MiB", began.elapsed().as_secs_f64());
        after_runs.push(now);
        if run == 1 {
            first = resident_mib(bench)?;
        }
    }
    std::thread::sleep(FORGOTTEN_AFTER);
    let last = resident_mib(bench)?;
    let filled = &after_runs[runs / WARM_UP_PART..];
    let of_node = |node: usize| slope(&Vec::from_iter(filled.iter().map(|nodes| nodes[node])));
    let each: Vec<_> =
        (0..last.len()).map(|node| of_node(node) * f64::from(1 << 20) / RESULTS_PER_RUN as f64).collect();
    println!("{name}: at rest, from {first:.0?} to {last:.0?} MiB; {each:.0?} bytes for one more result");
    Ok(each)
}

/// The median over all pairs of values, so that a snapshot's buffer in one of them does not count.
fn slope(values: &[f64]) -> f64 {
    let pairs = (0..values.len()).flat_map(|later| (0..later).map(move |earlier| (earlier, later)));
    let slopes = pairs.map(|(earlier, later)| (values[later] - values[earlier]) / (later - earlier) as f64);
    let mut slopes: Vec<_> = slopes.collect();
    slopes.sort_by(f64::total_cmp);
    slopes[slopes.len() / 2]
}

/// The median of each daemon at rest.
fn resident_mib(bench: &Bench) -> Result<Vec<f64>> {
    let mut samples = vec![Vec::new(); bench.desktops().len()];
    for _ in 0..SAMPLED_SECONDS {
        std::thread::sleep(Duration::from_secs(1));
        for (samples, node) in samples.iter_mut().zip(bench.desktops()) {
            samples.push(node.resident_mib()?);
        }
    }
    samples.iter_mut().for_each(|samples| samples.sort_by(f64::total_cmp));
    Ok(samples.iter().map(|samples| samples[SAMPLED_SECONDS / 2]).collect())
}

/// In release 0.3.0, each of these Workflows lists all its tasks.
fn add_workflows(node: &Desktop, runs: usize) -> Result<()> {
    for run in 0..runs {
        let map = format!(
            "gaggle map --image busybox --detach --parallel 1 --param n=1..{RESULTS_PER_RUN} -o out -- sleep {{n}} {run}"
        );
        shell(node, &format!("name=$({map}); gaggle workflow terminate $name"))?;
    }
    shell(node, "while gaggle get pods --no-headers | grep -qE 'Running|Pending|Creating'; do sleep 1; done")
        .map(drop)
}

fn time_run(node: &Desktop, round: usize) -> Result<f64> {
    let began = Instant::now();
    shell(node, &format!("gaggle map --image busybox --param n=1..{TASKS} -o timed -- echo {{n}} {round}"))?;
    Ok(began.elapsed().as_secs_f64())
}
