//! `dataset`: how long `gaggle map` takes over a dataset, beside TaskVine and `docker run` on the same nodes.

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use gaggle_tests::bench::{Bench, BenchConfig, Desktop, Image, poll};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(900);
const MIB: u64 = 1 << 20;
const LINK_MEGABITS: u32 = 200;
const LARGE_FILES: u64 = 32;
const LARGE_BYTES: u64 = 16 * MIB;
const TINY_FILES: u64 = 120;
const TINY_BYTES: u64 = 100;
const BATCHED_FILES: u64 = 64;
const MANY_FILES: u64 = 5000;
const BATCH: &str = "--batch auto";
const VINE_PORT: u16 = 9123;

/// Runs a checksum over files that start on one test node. Each round has a new cluster.
#[derive(Parser)]
struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The environment that `scripts/setup --peers` prints.
    #[arg(long)]
    peers: PathBuf,
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Cuts the power of the last node when a third of the results of a measured run have arrived.
    #[arg(long)]
    lose_node: bool,
    /// What to measure; by default everything.
    parts: Vec<Part>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// 32 files of 16 MiB on four nodes with links of 200 Mbit/s, and then again with another command.
    Large,
    /// 120 tiny files on three nodes.
    Tiny,
    /// 64 files of 16 MiB as in `large`, again with another command, with `--batch auto`.
    Batched,
    /// 5,000 and then 50,000 tiny files on three nodes, with `--batch auto`.
    Many,
    /// uproot reads 3 of 100 branches on a node without a copy.
    Branches,
}

/// Named figures of one round.
type Figures = Vec<(&'static str, f64)>;
type Measure = fn(&Bench, &Arguments) -> Result<Figures>;

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let Arguments { binary, rounds, parts, .. } = &arguments;
    for part in if parts.is_empty() { Part::value_variants() } else { parts } {
        let (nodes, measure): (usize, Measure) = match part {
            Part::Large => (4, large),
            Part::Tiny => (3, tiny),
            Part::Batched => (4, batched),
            Part::Many => (3, many),
            Part::Branches => (3, branches),
        };
        let mut results = Vec::new();
        for round in 1..=*rounds {
            eprintln!("round {round} of {rounds}");
            let bench = Bench::new(BenchConfig { binary: binary.clone(), ..BenchConfig::desktops(nodes) })?;
            let busybox = bench.image(&Image::busybox())?;
            bench.each(|node| node.load(&busybox))?;
            results.push(measure(&bench, &arguments).with_context(|| bench.report())?);
        }
        for (index, (name, _)) in results[0].iter().enumerate() {
            let mut values: Vec<f64> = results.iter().map(|figures| figures[index].1).collect();
            values.sort_by(f64::total_cmp);
            let [least, median, most] = [0, values.len() / 2, values.len() - 1].map(|at| values[at]);
            println!("{name}: {median:.2} ({least:.2} to {most:.2})");
        }
    }
    Ok(())
}

/// Runs a script in a node's home directory, with a shell function `gaggle` for that node, which leaves its peak
/// memory in the file `peak`. Returns the script's output.
fn run(bench: &Bench, node: &Desktop, script: &str) -> Result<String> {
    let gaggle = format!("'{}' --data-dir '{}'", bench.layout().binary.display(), node.data_dir().display());
    let script = format!("set -e; cd; gaggle() {{ /usr/bin/time -f %M -o peak {gaggle} \"$@\"; }}; {script}");
    node.start(&script)?.wait(DEADLINE)?.context("it took too long")?.ok()
}

fn python(bench: &Bench, node: &Desktop, peers: &Path, program: &str, arguments: &str) -> Result<String> {
    run(bench, node, &format!("'{}/bin/python3' - {arguments} <<'END'\n{program}END", peers.display()))
}

fn make_files(bench: &Bench, count: u64, bytes: u64) -> Result<()> {
    let script = format!(
        "rm -rf in; mkdir in; head -c {} /dev/urandom | split -a 4 -b {bytes} - in/; sync -f .",
        count * bytes
    );
    run(bench, bench.desktop(1), &script).map(drop)
}

/// What the nodes have sent, with all headers.
fn sent_mib(nodes: &[Desktop]) -> Result<f64> {
    Ok(nodes.iter().map(|node| Ok(node.traffic()?.sent)).sum::<Result<u64>>()? as f64 / MIB as f64)
}

fn cpu_seconds(nodes: &[Desktop]) -> Result<f64> {
    nodes.iter().map(Desktop::cpu_seconds).sum()
}

/// The most memory that a node's daemon has had.
fn peak_kib(node: &Desktop) -> Result<u64> {
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", node.daemon().pid().context("no daemon")?))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    Ok(line.trim_end_matches("kB").trim().parse()?)
}

struct Cost {
    seconds: f64,
    sent_mib: f64,
    /// By the node that has the files.
    source_mib: f64,
    cpu_seconds: f64,
    /// The client's peak memory.
    client_kib: f64,
}

/// Runs `gaggle map` on the first node.
fn map(bench: &Bench, options: &str, program: &str, loses_node: bool) -> Result<Cost> {
    let source = &bench.desktops()[..1];
    let (victim, others) = bench.desktops().split_last().context("no nodes")?;
    let watched = if loses_node { others } else { bench.desktops() };
    let before = [sent_mib(watched)?, sent_mib(source)?, cpu_seconds(watched)?];
    let began = Instant::now();
    let line = format!("gaggle map --image busybox {options} -o {program} in/* -- {program} {{input}}");
    let seconds = std::thread::scope(|scope| {
        let loss = scope.spawn(|| {
            if !loses_node {
                return Ok(());
            }
            let third = format!(
                "n=$(ls in | wc -l); until [ $(ls {program} | wc -l) -gt $((n / 3)) ]; do sleep 0.2; done"
            );
            run(bench, &source[0], &third)?;
            victim.power_cut()
        });
        run(bench, &source[0], &line)?;
        let seconds = began.elapsed().as_secs_f64();
        loss.join().ok().context("the fault panicked")?.map(|()| seconds)
    })?;
    let cost = Cost {
        seconds,
        sent_mib: sent_mib(watched)? - before[0],
        source_mib: sent_mib(source)? - before[1],
        cpu_seconds: cpu_seconds(watched)? - before[2],
        client_kib: run(bench, &source[0], "cat peak")?.trim().parse()?,
    };
    check(bench, program, program)?;
    Ok(cost)
}

/// Compares the results in a directory with a direct run.
fn check(bench: &Bench, program: &str, results: &str) -> Result<()> {
    let sums = |command: &str| run(bench, bench.desktop(1), &format!("{command} | cut -d ' ' -f 1"));
    ensure!(
        sums(&format!("cat {results}/*"))? == sums(&format!("{program} in/*"))?,
        "the results in {results} are wrong"
    );
    Ok(())
}

/// The seconds that each program takes, once all workers are connected. They keep their inputs from one to the next.
fn taskvine(bench: &Bench, peers: &Path, programs: &[&str]) -> Result<Vec<f64>> {
    let manager = bench.desktop(1);
    let worker = format!(
        "exec '{}/bin/vine_worker' --workspace ~/vine {} {VINE_PORT}",
        peers.display(),
        manager.address()
    );
    let workers: Vec<_> = bench.desktops().iter().map(|node| node.start(&worker)).collect::<Result<_>>()?;
    let arguments = format!("{VINE_PORT} {} in {}", workers.len(), programs.join(" "));
    let times = python(bench, manager, peers, include_str!("taskvine.py"), &arguments)?;
    programs.iter().try_for_each(|program| check(bench, program, &format!("vine-{program}")))?;
    times.lines().map(|line| Ok(line.parse()?)).collect()
}

/// Switches a lost node on again, and waits for the third copies, which would count as traffic of the next run.
fn restore(bench: &Bench) -> Result<()> {
    for node in bench.desktops().iter().filter(|node| !node.is_on()) {
        node.on()?;
        node.restart_daemon()?;
    }
    bench.assembled(&Vec::from_iter(1..=bench.desktops().len()))?;
    poll(DEADLINE, "all copies", || bench.desktop(1).gaggle("volume check")?.ok().map(Some)).map(drop)
}

fn large(bench: &Bench, Arguments { peers, lose_node, .. }: &Arguments) -> Result<Figures> {
    make_files(bench, LARGE_FILES, LARGE_BYTES)?;
    bench.shape_links(LINK_MEGABITS)?;
    let vine = taskvine(bench, peers, &["md5sum", "sha1sum"])?;
    run(bench, bench.desktop(1), "sync -f .")?;
    bench.up()?;
    let first = map(bench, "", "md5sum", *lose_node)?;
    restore(bench)?;
    let second = map(bench, "", "sha1sum", *lose_node)?;
    let bytes = (LARGE_FILES * LARGE_BYTES) as f64;
    let on_the_wire = 8.0 * bytes / (1e6 * f64::from(LINK_MEGABITS));
    Ok(vec![
        ("first run, seconds", first.seconds),
        ("  relative to one copy on the wire", first.seconds / on_the_wire),
        ("  TaskVine, seconds", vine[0]),
        ("  MiB sent", first.sent_mib),
        ("  MiB sent by the source", first.source_mib),
        ("second run, seconds", second.seconds),
        ("  TaskVine, seconds", vine[1]),
        ("  bytes sent, in % of the dataset", 100.0 * second.sent_mib * MIB as f64 / bytes),
    ])
}

fn tiny(bench: &Bench, Arguments { peers, lose_node, .. }: &Arguments) -> Result<Figures> {
    make_files(bench, TINY_FILES, TINY_BYTES)?;
    let vine = taskvine(bench, peers, &["md5sum"])?;
    // As many at a time as `map` runs, which requests one CPU for a task.
    let share = TINY_FILES / bench.desktops().len() as u64;
    let containers = format!(
        "mkdir bare; echo > bare/in; seq {share} | xargs -P $(nproc) -I @ \
         docker run --rm -v ~/bare:/data busybox sh -c 'md5sum /data/in > /data/@'"
    );
    let began = Instant::now();
    bench.each(|node| run(bench, node, &containers).map(drop))?;
    let docker = began.elapsed().as_secs_f64();
    bench.up()?;
    let ours = map(bench, "", "md5sum", *lose_node)?;
    Ok(vec![
        ("tiny files, seconds", ours.seconds),
        ("  docker run, seconds", docker),
        ("  rate relative to docker run", docker / ours.seconds),
        ("  TaskVine without containers, seconds", vine[0]),
        ("  ms of the daemons' CPU per task", 1e3 * ours.cpu_seconds / TINY_FILES as f64),
    ])
}

fn batched(bench: &Bench, Arguments { peers, lose_node, .. }: &Arguments) -> Result<Figures> {
    make_files(bench, BATCHED_FILES, LARGE_BYTES)?;
    bench.shape_links(LINK_MEGABITS)?;
    let vine = taskvine(bench, peers, &["md5sum", "sha1sum"])?;
    run(bench, bench.desktop(1), "sync -f .")?;
    bench.up()?;
    let first = map(bench, BATCH, "md5sum", false)?;
    restore(bench)?;
    let second = map(bench, BATCH, "sha1sum", *lose_node)?;
    Ok(vec![
        ("batches, first run, seconds", first.seconds),
        ("  TaskVine, seconds", vine[0]),
        ("batches, second run, seconds", second.seconds),
        ("  TaskVine, seconds", vine[1]),
        ("  relative to TaskVine", second.seconds / vine[1]),
        ("  MiB sent", second.sent_mib),
    ])
}

fn many(bench: &Bench, Arguments { peers, lose_node, .. }: &Arguments) -> Result<Figures> {
    make_files(bench, MANY_FILES, TINY_BYTES)?;
    let vine = taskvine(bench, peers, &["md5sum"])?;
    bench.up()?;
    let few = map(bench, BATCH, "md5sum", *lose_node)?;
    restore(bench)?;
    make_files(bench, 10 * MANY_FILES, TINY_BYTES)?;
    let many = map(bench, BATCH, "sha1sum", *lose_node)?;
    let on = bench.desktops().iter().filter(|node| node.is_on());
    let daemons = on.map(peak_kib).collect::<Result<Vec<_>>>()?;
    Ok(vec![
        ("5,000 tiny files in batches, seconds", few.seconds),
        ("  TaskVine without containers, seconds", vine[0]),
        ("  rate relative to TaskVine", vine[0] / few.seconds),
        ("50,000 such files, seconds", many.seconds),
        ("  time per file, relative to 5,000", many.seconds / few.seconds / 10.0),
        ("  peak MB of the client", many.client_kib * 1024.0 / 1e6),
        (
            "  peak MB of the largest daemon",
            daemons.into_iter().max().unwrap_or_default() as f64 * 1024.0 / 1e6,
        ),
    ])
}

fn branches(bench: &Bench, Arguments { peers, .. }: &Arguments) -> Result<Figures> {
    const PROGRAM: &str = include_str!("branches.py");
    let [writer, reader] = [1, 3].map(|index| bench.desktop(index));
    bench.up()?;
    // The reader is off during the upload, so that it gets no copy.
    reader.stop_daemon()?;
    python(bench, writer, peers, PROGRAM, "write events.root")?;
    run(bench, writer, "gaggle volume create data; gaggle volume put events.root data:")?;
    reader.restart_daemon()?;
    bench.assembled(&[1, 2, 3])?;
    let mount = reader.mount_volume("reader", "data")?;
    let before = reader.traffic()?.received;
    let read = python(bench, reader, peers, PROGRAM, &format!("read '{}/events.root'", mount.display()))?;
    let received = reader.traffic()?.received - before;
    Ok(vec![(
        "uproot: bytes received, relative to bytes read",
        received as f64 / read.trim().parse::<f64>()?,
    )])
}
