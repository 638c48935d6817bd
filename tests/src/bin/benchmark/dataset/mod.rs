//! `dataset`: how long `gaggle map` takes over a dataset, beside TaskVine and `docker run` on the same nodes.

mod in_place;
mod packages;
mod queue;
mod xargs;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Image, poll};
use gaggle_tests::figures::{Figures, spread};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(900);
const MIB: u64 = 1 << 20;
const LINK_MEGABITS: u32 = 200;
const LARGE_FILES: u64 = 32;
const LARGE_BYTES: u64 = 16 * MIB;
const TINY_FILES: u64 = 120;
const TINY_BYTES: u64 = 100;
const MANY_FILES: u64 = 5000;
/// As in `branches.py`.
const BRANCH_BYTES: u64 = 2_000_000;
const VINE_PORT: u16 = 9123;

/// Runs a checksum over files that start on one test node. Each round has a new cluster.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The environment that `scripts/setup --peers` prints.
    #[arg(long)]
    peers: PathBuf,
    /// The directory that `examples/skim/prepare` has filled.
    #[arg(long)]
    skim: Option<PathBuf>,
    /// The directory that `scripts/setup --xrootd` prints. With it, `scale` also runs the skim over XRootD.
    #[arg(long)]
    xrootd: Option<PathBuf>,
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Repeats each measured run, and cuts a node's power when a third of it is done. The baselines keep all nodes.
    #[arg(long)]
    lose_node: bool,
    /// The number of files in the last run of `many`.
    #[arg(long, default_value_t = 10 * MANY_FILES, value_parser = clap::value_parser!(u64).range(10..))]
    files: u64,
    /// The number of nodes in the second run of `wide`.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(4..))]
    nodes: u16,
    /// What to measure; by default everything.
    parts: Vec<Part>,
}

impl Arguments {
    /// Measures with all nodes, and then with a loss if that is wanted.
    fn each_case(&self, measure: impl Fn(Fault) -> Result<Figures>) -> Result<Vec<Figures>> {
        [Fault::None].into_iter().chain(self.lose_node.then_some(Fault::NodeLoss)).map(measure).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    NodeLoss,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// 32 files of 16 MiB on four nodes with links of 200 Mbit/s, and then again with another command.
    Large,
    /// 120 tiny files on three nodes.
    Tiny,
    /// 5,000 tiny files, a tenth of `--files`, and `--files` on three nodes.
    Many,
    /// 1,000 tiny tasks on three nodes and then on `--nodes`.
    Wide,
    /// 120 uproot tasks on three nodes, beside `xargs`.
    Uproot,
    /// Large results, large logs, long tasks, a kubeconfig and `--local`, each beside `xargs`.
    Shapes,
    /// uproot reads 3 of 100 branches on a node without a copy.
    Branches,
    /// The scale model: uproot reads 5 of 100 branches in place, on one node and on four.
    Scale,
    /// 4 GiB in place on one node, beside `xargs`.
    Whole,
    /// The files of `large` in place.
    Linked,
    /// 800 sparse files of 5 GB in place, beside 800 tiny ones.
    Sparse,
    /// `--packages` on three nodes, from the real indexes, beside `pip install` and `--image`.
    Packages,
}

type Measure = fn(&Bench, &Arguments) -> Result<Vec<Figures>>;

pub(crate) fn main(arguments: Arguments) -> Result<()> {
    let Arguments { binary, rounds, parts, .. } = &arguments;
    for part in if parts.is_empty() { Part::value_variants() } else { parts } {
        let (nodes, measure): (usize, Measure) = match part {
            Part::Large => (4, large),
            Part::Tiny => (3, tiny),
            Part::Many => (3, queue::many),
            Part::Wide => (arguments.nodes.into(), queue::wide),
            Part::Uproot => (3, xargs::uproot),
            Part::Shapes => (3, xargs::shapes),
            Part::Branches => (3, branches),
            Part::Scale => (4, in_place::scale),
            Part::Whole => (1, in_place::whole),
            Part::Linked => (4, in_place::linked),
            Part::Sparse => (3, in_place::sparse),
            Part::Packages => (3, packages::packages),
        };
        let mut results = Vec::new();
        for round in 1..=*rounds {
            eprintln!("round {round} of {rounds}");
            let bench = Bench::new(BenchConfig { binary: binary.clone(), ..BenchConfig::desktops(nodes) })?;
            bench.load(&Image::busybox())?;
            results.push(measure(&bench, &arguments).with_context(|| bench.report())?);
        }
        for (index, (name, _)) in results[0][0].iter().enumerate() {
            let cases =
                (0..results[0].len()).map(|case| spread(results.iter().map(|round| round[case][index].1)));
            println!("{name}: {}", Vec::from_iter(cases).join("; with a node lost: "));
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
fn sent_mib<'a>(nodes: impl IntoIterator<Item = &'a Desktop>) -> Result<f64> {
    Ok(nodes.into_iter().map(|node| Ok(node.traffic()?.sent)).sum::<Result<u64>>()? as f64 / MIB as f64)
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

/// Runs `work`, and cuts the victim's power as soon as `is_due`. Also returns the MiB that it had sent by then.
fn with_loss<T: Send>(
    victim: Option<&Desktop>,
    is_due: impl Fn() -> Result<bool>,
    work: impl FnOnce() -> Result<T> + Send,
) -> Result<(T, f64)> {
    let Some(victim) = victim else { return Ok((work()?, 0.0)) };
    std::thread::scope(|scope| {
        let worker = scope.spawn(work);
        while !worker.is_finished() {
            let asked = Instant::now();
            if is_due()? {
                break;
            }
            // Looking must not take CPU from the run.
            std::thread::sleep(Duration::from_millis(20).max(20 * asked.elapsed()));
        }
        let sent = sent_mib([victim])?;
        let is_in_time = !worker.is_finished();
        victim.power_cut()?;
        let done = worker.join().ok().context("the run panicked")??;
        ensure!(is_in_time, "the run ended before its node was lost");
        Ok((done, sent))
    })
}

/// Runs `gaggle map` on the first node. The last is the one that may be lost.
fn map(bench: &Bench, options: &str, program: &str, fault: Fault) -> Result<Cost> {
    let source = bench.desktop(1);
    let nodes = bench.desktops();
    let (survivors, lost) = nodes.split_at(nodes.len() - usize::from(fault == Fault::NodeLoss));
    run(bench, source, &format!("printf '%s\\n' in/* > list; rm -rf {program}; mkdir {program}"))?;
    let home = source.dir().join("home");
    let count = |dir: &str| anyhow::Ok(std::fs::read_dir(home.join(dir))?.count());
    let third = count("in")? / 3;
    // The variable keeps the second case from reusing the results of the first.
    let line = format!(
        "gaggle map --image busybox {options} -e FAULT={fault:?} -o {program} --from-list list -- {program} {{input}}"
    );
    let before = [sent_mib(nodes)?, sent_mib([source])?, cpu_seconds(survivors)?];
    let began = Instant::now();
    let (seconds, sent_by_lost) = with_loss(
        lost.first(),
        || Ok(count(program)? > third),
        || run(bench, source, &line).map(|_| began.elapsed().as_secs_f64()),
    )?;
    let cost = Cost {
        seconds,
        sent_mib: sent_mib(survivors)? + sent_by_lost - before[0],
        source_mib: sent_mib([source])? - before[1],
        cpu_seconds: cpu_seconds(survivors)? - before[2],
        client_kib: run(bench, source, "cat peak")?.trim().parse()?,
    };
    eprintln!("  {program}: {seconds:.1} s");
    check(bench, program, program)?;
    Ok(cost)
}

/// Compares the results in a directory with a direct run.
fn check(bench: &Bench, program: &str, results: &str) -> Result<()> {
    let sums = |command: &str| run(bench, bench.desktop(1), &format!("{command} | cut -d ' ' -f 1"));
    ensure!(
        sums(&format!("echo {results}/* | xargs cat"))? == sums(&format!("echo in/* | xargs {program}"))?,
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
        node.boot()?;
    }
    bench.assembled(&Vec::from_iter(1..=bench.desktops().len()))?;
    poll(DEADLINE, "all copies", || bench.desktop(1).gaggle("volume check")?.ok().map(Some)).map(drop)
}

fn large(bench: &Bench, arguments: &Arguments) -> Result<Vec<Figures>> {
    make_files(bench, LARGE_FILES, LARGE_BYTES)?;
    bench.shape_links(LINK_MEGABITS)?;
    let vine = taskvine(bench, &arguments.peers, &["md5sum", "sha1sum"])?;
    run(bench, bench.desktop(1), "sync -f .")?;
    bench.up()?;
    arguments.each_case(|fault| {
        make_files(bench, LARGE_FILES, LARGE_BYTES)?;
        let first = map(bench, "", "md5sum", fault)?;
        restore(bench)?;
        let second = map(bench, "", "sha1sum", fault)?;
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
            ("  relative to TaskVine", second.seconds / vine[1]),
            ("  bytes sent, in % of the dataset", 100.0 * second.sent_mib * MIB as f64 / bytes),
        ])
    })
}

fn tiny(bench: &Bench, arguments: &Arguments) -> Result<Vec<Figures>> {
    make_files(bench, TINY_FILES, TINY_BYTES)?;
    let vine = taskvine(bench, &arguments.peers, &["md5sum"])?;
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
    arguments.each_case(|fault| {
        make_files(bench, TINY_FILES, TINY_BYTES)?;
        let ours = map(bench, "", "md5sum", fault)?;
        Ok(vec![
            ("tiny files, seconds", ours.seconds),
            ("  docker run, seconds", docker),
            ("  rate relative to docker run", docker / ours.seconds),
            ("  TaskVine without containers, seconds", vine[0]),
            ("  time relative to TaskVine", ours.seconds / vine[0]),
            ("  ms of the daemons' CPU per task", 1e3 * ours.cpu_seconds / TINY_FILES as f64),
        ])
    })
}

fn branches(bench: &Bench, arguments: &Arguments) -> Result<Vec<Figures>> {
    const PROGRAM: &str = include_str!("branches.py");
    let [writer, holder, reader] = [1, 2, 3].map(|index| bench.desktop(index));
    let peers = &arguments.peers;
    bench.up()?;
    // The reader is off during the upload, so that it gets no copy.
    reader.stop_daemon()?;
    run(bench, writer, "gaggle volume create data")?;
    for fault in [Fault::None, Fault::NodeLoss] {
        python(bench, writer, peers, PROGRAM, &format!("write {fault:?}.root"))?;
    }
    run(bench, writer, "gaggle volume put *.root data:")?;
    reader.restart_daemon()?;
    bench.assembled(&[1, 2, 3])?;
    let mount = reader.mount_volume("reader", "data")?;
    bench.shape_links(LINK_MEGABITS)?;
    arguments.each_case(|fault| {
        let before = reader.traffic()?.received;
        let (read, _) = with_loss(
            (fault == Fault::NodeLoss).then_some(holder),
            || Ok(reader.traffic()?.received - before > BRANCH_BYTES),
            || python(bench, reader, peers, PROGRAM, &format!("read '{}/{fault:?}.root'", mount.display())),
        )?;
        let received = reader.traffic()?.received - before;
        Ok(vec![(
            "uproot: bytes received, relative to bytes read",
            received as f64 / read.trim().parse::<f64>()?,
        )])
    })
}
