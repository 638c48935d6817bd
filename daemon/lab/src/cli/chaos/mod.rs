//! `gaggle lab chaos`: runs a schedule on the running lab, or on one of its own.

mod args;

pub(super) use args::ChaosArgs;

use super::lab::{DATA_DIR_VARIABLE, Lab};
use super::up;
use crate::bench::{Layout, machine};
use crate::chaos::{Check, Client, LOGS_DIR, Run, WorkloadName};
use crate::cluster::Cluster;
use crate::history::clients::Stop;
use crate::nemesis::plan::Kind;
use crate::nemesis::repair::Repairs;
use crate::nemesis::words::Size;
use anyhow::{Context, Result, bail, ensure};
use args::Schedule;
use gaggle_client::say;
use gaggle_client_base::failure::{AlreadyReported, Usage};
use k8s_openapi::jiff::Timestamp;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use tokio::signal::unix::{SignalKind, signal};

static INTERRUPT: std::sync::LazyLock<Stop> = std::sync::LazyLock::new(Stop::default);

type Environment = Vec<(&'static str, OsString)>;

pub(super) fn run(lab: &Lab, args: &ChaosArgs) -> Result<()> {
    let replayed = args.read_replay()?;
    if let Some(missing) = args.filename.iter().find(|file| !file.exists() && *file != Path::new("-")) {
        bail!(Usage(format!("there is no manifest {}", missing.display())));
    }
    let _lock = lab.lock()?;
    let is_running = lab.find()?.is_some();
    if is_running && args.has_size() {
        bail!(Usage(
            "a lab is running: leave out --nodes and --guests, or run `gaggle lab down` first".into()
        ));
    }
    let own_lab = args.own_lab(replayed.as_ref());
    let (size, has_clocks) = if is_running {
        lab.inspect(|cluster| {
            Ok((Size { hosts: cluster.hosts(), guests: cluster.setup.guests }, cluster.setup.own_clock))
        })?
    } else {
        (Size { hosts: own_lab.nodes.into(), guests: own_lab.guests.into() }, machine::faketime().is_ok())
    };
    let schedule = args.schedule(size, replayed.as_ref())?;
    let Schedule { seed, steps, .. } = &schedule;
    eprintln!("seed {seed}: {} fault(s) on {} hosts and {} guest(s)", steps.len(), size.hosts, size.guests);
    if args.dry_run {
        for step in steps {
            say(&format!("{:>5.1} s  {}", step.holds.as_secs_f64(), step.describe()));
        }
        return Ok(());
    }
    check_tools(&schedule.kinds, has_clocks, &args.workloads())?;
    if !is_running {
        up::start(lab, &own_lab)?;
    }
    let result = lab.inspect(|cluster| run_on(lab, cluster, args, schedule));
    if !is_running {
        lab.remove()?;
    }
    result
}

fn check_tools(kinds: &[Kind], has_clocks: bool, workloads: &[WorkloadName]) -> Result<()> {
    ensure!(
        has_clocks || !kinds.contains(&Kind::Clock),
        "clock jumps need the package libfaketime: install it and start a new lab, or pass --skip clock-jump"
    );
    ensure!(
        machine::find("python3").is_some() || !kinds.contains(&Kind::Delay),
        "delays need python3: install it, or pass --skip delay"
    );
    if !workloads.is_empty() {
        machine::require("busybox", "busybox-static")
            .context("cannot build the image of the built-in workloads")?;
    }
    Ok(())
}

fn run_on(
    lab: &Lab,
    cluster: &Cluster,
    args: &ChaosArgs,
    Schedule { seed, steps, .. }: Schedule,
) -> Result<()> {
    let faults = Repairs::load(cluster.bench)?.faults;
    ensure!(faults.is_empty(), "faults are in effect ({}): run `gaggle lab heal` first", faults.join("; "));
    let environment = environment(lab, cluster.bench.layout())?;
    apply(cluster.bench.layout(), &args.filename, &environment)?;
    let default_dir = || format!("chaos-{seed}-{}", Timestamp::now().strftime("%Y%m%dT%H%M%SZ")).into();
    let dir = args.report.clone().unwrap_or_else(default_dir);
    gaggle_client_base::platform::create_dir_all(&dir)
        .with_context(|| format!("creating {}", dir.display()))?;
    let mut run = Run::of_stages(seed, steps, args.workloads(), dir.clone());
    run.recover_within = args.recover_within;
    run.settle = args.settle();
    run.must_settle = args.settle.is_some();
    run.loses_unsynced = !args.has_application() && cluster.setup.has_journal;
    let check = |command, timeout, timeout_option| Check {
        command,
        environment: environment.clone(),
        timeout,
        timeout_option,
    };
    run.check =
        (!args.check.is_empty()).then(|| check(args.check.clone(), args.check_timeout, "--check-timeout"));
    run.client = args.client.as_ref().map(|line| {
        let command = vec!["sh".into(), "-c".into(), line.clone()];
        Client::new(check(command, args.client_timeout, "--client-timeout"), args.max_downtime)
    });
    catch_signals()?;
    let report = run.on(cluster.bench, &INTERRUPT, &|line| eprintln!("{line}"));
    give_away(&dir)?;
    let report = report?;
    say(&format!("{report}\nreport: {}", dir.join("report.html").display()));
    if report.has_passed() { Ok(()) } else { Err(AlreadyReported.into()) }
}

/// `gaggle apply` prints its own errors.
fn apply(layout: &Layout, manifests: &[PathBuf], environment: &Environment) -> Result<()> {
    for manifest in manifests {
        let mut apply = Command::new(&layout.binary);
        apply.args(["apply", "--filename"]).arg(manifest).envs(environment.iter().cloned());
        let status = apply.stdout(std::io::stderr()).status().context("cannot run gaggle apply")?;
        ensure!(status.success(), "cannot apply {}; no fault was injected", manifest.display());
    }
    Ok(())
}

/// What makes gaggle and kubectl reach the lab.
fn environment(lab: &Lab, layout: &Layout) -> Result<Environment> {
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
    let mut names: Vec<PathBuf> = Vec::new();
    for entry in std::fs::read_dir(dir)?.flatten() {
        let name = PathBuf::from(entry.file_name());
        let logs = std::fs::read_dir(entry.path()).ok().filter(|_| name == Path::new(LOGS_DIR));
        names.extend(logs.into_iter().flatten().flatten().map(|log| name.join(log.file_name())));
        names.push(name);
    }
    Ok(gaggle_client_base::platform::give_to_invoker(dir, names.iter().map(PathBuf::as_path))?)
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
