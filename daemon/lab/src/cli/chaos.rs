//! `gaggle lab chaos`: draws the schedule, and runs it on the running lab or on one of its own.

use super::lab::{DATA_DIR_VARIABLE, Lab};
use super::up::{self, UpArgs};
use crate::bench::{Layout, machine};
use crate::chaos::{Check, Run, WorkloadName};
use crate::cluster::Cluster;
use crate::history::clients::Stop;
use crate::nemesis::overload::{self, Overload};
use crate::nemesis::plan::{Choices, Kind, Step, steps};
use crate::nemesis::repair::Repairs;
use crate::seed::Seed;
use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum, value_parser};
use gaggle_client::failure::{AlreadyReported, Usage};
use gaggle_client::{duration, say};
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

const MIN_HOSTS: usize = 3;
/// The history of the writes workload must fit into memory.
const MAX_MINUTES: f64 = 120.0;
/// The schedule sets this aside for each recovery, so that a run takes about as long as was asked.
const USUAL_RECOVERY: Duration = Duration::from_secs(8);
/// In a lab of the run's own. Well above the longest fault.
const STORAGE_GRACE: Duration = Duration::from_secs(45);

static INTERRUPT: std::sync::LazyLock<Stop> = std::sync::LazyLock::new(Stop::default);

/// Inject random faults, check after each, and write a report
///
/// CHECK runs on this machine before the first fault and after each recovery, with gaggle and kubectl set to the lab.
/// Without one, the built-in workloads run. Without a running lab, the command starts one and removes it at the end.
///
/// Exits with 0 only if the cluster recovered from every fault and every check passed.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct ChaosArgs {
    /// The same seed and options give the same faults [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// About how long the faults go on, without the checks
    #[arg(long, value_name = "M", default_value = "5", value_parser = parse_minutes)]
    minutes: Duration,
    /// Inject only these kinds of fault
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    only: Vec<Kind>,
    /// Leave out these kinds of fault
    #[arg(long, value_name = "FAULTS", value_delimiter = ',', hide_possible_values = true)]
    skip: Vec<Kind>,
    /// Also slow down all nodes in these ways, between the other faults
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    overload: Vec<overload::Kind>,
    /// Let some faults begin before the cluster has recovered from the last
    #[arg(long)]
    overlap: bool,
    /// The built-in workloads to run [default: all, or none with a CHECK]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    workload: Vec<WorkloadName>,
    /// Fail if a recovery takes longer
    #[arg(long, value_name = "DURATION", default_value = "3m", value_parser = duration::parse)]
    recover_within: Duration,
    /// Fail if CHECK takes longer
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration::parse)]
    check_timeout: Duration,
    /// Where to write report.html, report.json and the logs [default: chaos-SEED-TIME]
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Only print the schedule
    #[arg(long)]
    dry_run: bool,
    /// The hosts of a lab that the command starts [default: 5, and one guest]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(MIN_HOSTS as i64..=up::MAX_NODES))]
    nodes: Option<u8>,
    /// The guests of such a lab
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(..=up::MAX_NODES))]
    guests: Option<u8>,
    /// A command that exits with 0 if your application is well
    #[arg(last = true)]
    check: Vec<String>,
}

struct Schedule {
    steps: Vec<Step>,
    /// By the index of their steps.
    overloads: BTreeMap<usize, Overload>,
}

fn parse_minutes(text: &str) -> Result<Duration> {
    let minutes = text.parse().ok().filter(|minutes: &f64| *minutes > 0.0 && *minutes <= MAX_MINUTES);
    Ok(Duration::from_secs_f64(
        60.0 * minutes.with_context(|| format!("write a number above 0 and up to {MAX_MINUTES}"))?,
    ))
}

impl ChaosArgs {
    fn workloads(&self) -> Vec<WorkloadName> {
        let is_default = self.workload.is_empty() && self.check.is_empty();
        let names = if is_default { WorkloadName::value_variants() } else { &self.workload };
        BTreeSet::from_iter(names.iter().copied()).into_iter().collect()
    }

    fn choices(&self, hosts: usize, guests: usize) -> Result<Choices, Usage> {
        if hosts < MIN_HOSTS {
            return Err(Usage(format!(
                "the lab has {hosts} host(s), and needs {MIN_HOSTS} to survive a fault"
            )));
        }
        if guests == 0 && self.only.contains(&Kind::Guests) {
            return Err(Usage("the fault `guests` needs a lab with --guests".into()));
        }
        let mut kinds = Kind::value_variants().to_vec();
        kinds.retain(|kind| (self.only.is_empty() || self.only.contains(kind)) && !self.skip.contains(kind));
        kinds.retain(|kind| guests > 0 || *kind != Kind::Guests);
        if kinds.is_empty() {
            return Err(Usage("--only and --skip leave no fault".into()));
        }
        Ok(Choices { hosts, guests, kinds, recovery: USUAL_RECOVERY })
    }

    fn schedule(&self, seed: u64, choices: &Choices) -> Schedule {
        let mut steps = steps(&mut Seed::new(seed).part("faults", 0), choices, self.minutes);
        for step in &mut steps {
            step.whole |= !self.overlap;
        }
        let overloads =
            overload::insert(&mut Seed::new(seed).part("overloads", 0), &self.overload, &mut steps);
        Schedule { steps, overloads }
    }

    fn own_lab(&self) -> UpArgs {
        UpArgs {
            nodes: self.nodes.unwrap_or(up::DEFAULT_NODES),
            guests: self.guests.unwrap_or(self.nodes.is_none().into()),
            disk: up::DEFAULT_DISK_GIB,
            storage_grace: Some(STORAGE_GRACE),
        }
    }
}

pub fn run(lab: &Lab, args: &ChaosArgs) -> Result<()> {
    let _lock = lab.lock()?;
    let is_running = lab.find()?.is_some();
    if is_running && args.nodes.or(args.guests).is_some() {
        bail!(Usage(
            "a lab is running: leave out --nodes and --guests, or run `gaggle lab down` first".into()
        ));
    }
    let own_lab = args.own_lab();
    let (choices, has_clocks) = if is_running {
        lab.inspect(|cluster| {
            Ok((args.choices(cluster.hosts(), cluster.setup.guests)?, cluster.setup.own_clock))
        })?
    } else {
        (args.choices(own_lab.nodes.into(), own_lab.guests.into())?, machine::faketime().is_ok())
    };
    let seed = args.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let schedule = args.schedule(seed, &choices);
    eprintln!(
        "seed {seed}: {} fault(s) on {} hosts and {} guest(s)",
        schedule.steps.len(),
        choices.hosts,
        choices.guests
    );
    if args.dry_run {
        for (index, step) in schedule.steps.iter().enumerate() {
            let fault = schedule
                .overloads
                .get(&index)
                .map_or_else(|| step.describe(), |overload| overload.describe());
            say(&format!("{:>5.1} s  {fault}", step.holds.as_secs_f64()));
        }
        return Ok(());
    }
    check_tools(&choices, has_clocks, &args.workloads())?;
    if !is_running {
        up::start(lab, &own_lab)?;
    }
    let result = lab.inspect(|cluster| run_on(lab, cluster, args, seed, schedule));
    if !is_running {
        lab.remove()?;
    }
    result
}

/// Leaving out a kind in silence would give the seed other faults than it has elsewhere.
fn check_tools(choices: &Choices, has_clocks: bool, workloads: &[WorkloadName]) -> Result<()> {
    ensure!(
        has_clocks || !choices.kinds.contains(&Kind::Clock),
        "clock jumps need the package libfaketime: install it and start a new lab, or pass --skip clock-jump"
    );
    ensure!(
        machine::find("python3").is_some() || !choices.kinds.contains(&Kind::Delay),
        "delays need python3: install it, or pass --skip delay"
    );
    if !workloads.is_empty() {
        machine::require("busybox", "busybox-static")
            .context("cannot build the image of the built-in workloads")?;
    }
    Ok(())
}

fn run_on(lab: &Lab, cluster: &Cluster, args: &ChaosArgs, seed: u64, schedule: Schedule) -> Result<()> {
    let faults = Repairs::load(cluster.bench)?.faults;
    ensure!(faults.is_empty(), "faults are in effect ({}): run `gaggle lab heal` first", faults.join("; "));
    let default_dir = || format!("chaos-{seed}-{}", Timestamp::now().strftime("%Y%m%dT%H%M%SZ")).into();
    let dir = args.report.clone().unwrap_or_else(default_dir);
    gaggle_client::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
    let mut run = Run::new(seed, schedule.steps, args.workloads(), dir.clone());
    run.overloads = schedule.overloads;
    run.recover_within = args.recover_within;
    if !args.check.is_empty() {
        let environment = check_environment(lab, cluster.bench.layout())?;
        run.check = Some(Check { command: args.check.clone(), environment, timeout: args.check_timeout });
    }
    catch_signals()?;
    let report = run.on(cluster.bench, &INTERRUPT, &|line| eprintln!("{line}"));
    give_away(&dir)?;
    let report = report?;
    say(&format!("{report}\nreport: {}", dir.join("report.html").display()));
    if report.has_passed() { Ok(()) } else { Err(AlreadyReported.into()) }
}

fn check_environment(lab: &Lab, layout: &Layout) -> Result<Vec<(&'static str, OsString)>> {
    // sudo resets the PATH, which may then lack this program.
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::split_paths(&inherited).chain(layout.binary.parent().map(Path::to_owned));
    Ok(vec![
        ("PATH", std::env::join_paths(path)?),
        ("KUBECONFIG", lab.kubeconfig().into()),
        (DATA_DIR_VARIABLE, up::client_dir(layout).into()),
    ])
}

/// Gives the report to the user who typed `sudo`.
fn give_away(dir: &Path) -> Result<()> {
    let names: Vec<PathBuf> =
        std::fs::read_dir(dir)?.flatten().map(|entry| entry.file_name().into()).collect();
    Ok(gaggle_client::give_to_invoker(dir, names.iter().map(PathBuf::as_path))?)
}

/// The first signal ends the run with healing and a report, and the second at once.
fn catch_signals() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let _context = handle.enter();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    std::thread::spawn(move || {
        let mut next = async || tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} };
        runtime.block_on(next());
        eprintln!("healing the lab and writing the report; press Ctrl-C again to end at once");
        INTERRUPT.stop();
        runtime.block_on(next());
        eprintln!("faults may be in effect: run `gaggle lab heal` or `gaggle lab down`");
        std::process::exit(130);
    });
    Ok(())
}
