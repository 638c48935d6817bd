//! `gaggle lab up`: starts the nodes, and leaves them to a process in the background.

use super::lab::{ADMIN_KUBECONFIG, DASHBOARD_FILE, Lab};
use super::{serve, status};
use crate::bench::{Bench, BenchConfig, Desktop, Layout, machine, poll, write_secret};
use crate::cluster::{Cluster, Setup};
use crate::credentials::Credentials;
use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use gaggle_client_base::duration;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

pub(crate) const DEFAULT_NODES: u8 = 5;
pub(crate) const DEFAULT_DISK_GIB: u16 = 20;
pub(crate) const MAX_NODES: i64 = 30;
const STARTS_WITHIN: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub(super) struct UpArgs {
    /// How many nodes may vote and hold copies
    #[arg(long, value_name = "N", default_value_t = DEFAULT_NODES, value_parser = value_parser!(u8).range(1..=MAX_NODES))]
    pub nodes: u8,
    /// How many guests to add, each behind NAT
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = value_parser!(u8).range(..=MAX_NODES))]
    pub guests: u8,
    /// The size of each node's data disk; it takes space only as it fills
    #[arg(long, value_name = "GIB", default_value_t = DEFAULT_DISK_GIB, value_parser = value_parser!(u16).range(1..=4096))]
    pub disk: u16,
    /// Collect the garbage of volumes after this time, which must exceed the longest fault [default: 20m]
    #[arg(long, value_name = "DURATION", value_parser = parse_grace)]
    pub storage_grace: Option<Duration>,
}

fn parse_grace(text: &str) -> Result<Duration> {
    let grace = duration::parse(text)?;
    ensure!(grace.as_secs() > 0, "it must be at least 1s");
    Ok(grace)
}

pub(super) fn run(lab: &Lab, args: &UpArgs) -> Result<()> {
    start(lab, args)?;
    lab.inspect(|cluster| status::run(lab, cluster))?;
    eprintln!("\nTry: gaggle --kubeconfig {} get nodes", lab.kubeconfig().display());
    Ok(())
}

/// Leaves nothing if it fails.
pub(super) fn start(lab: &Lab, args: &UpArgs) -> Result<()> {
    machine::check()?;
    ensure!(
        lab.find()?.is_none(),
        "a lab is running already: see `gaggle lab status`, or `gaggle lab down` to remove it"
    );
    lab.remove()?;
    let started = start_nodes(lab, args).and_then(|bench| publish(lab, bench));
    if started.is_err() {
        lab.remove()?;
    }
    started
}

fn start_nodes(lab: &Lab, args: &UpArgs) -> Result<Bench> {
    let hosts = usize::from(args.nodes);
    let count = hosts + usize::from(args.guests);
    let docker = serve::machine_docker();
    if UnixStream::connect(&docker).is_err() {
        eprintln!(
            "Warning: no Docker answers at {}, so the lab lacks this machine's images",
            docker.display()
        );
    }
    let binary = std::env::current_exe().context("finding this program")?;
    let config = BenchConfig { binary: Some(binary), switched_on: false, ..BenchConfig::desktops(count) };
    let bench = Bench::new_at(&lab.site, config)?;
    // A kubeconfig of the lab gives root on this machine.
    fs::set_permissions(&bench.layout().dir, Permissions::from_mode(0o700))?;
    eprintln!("starting Docker on {count} node(s)");
    (hosts + 1..=count).try_for_each(|guest| bench.put_behind_nat(guest))?;
    bench.each(Desktop::on)?;
    eprintln!("starting the daemons");
    let setup = Setup {
        passphrase: [(); 6].map(|()| format!("{:08x}", rand::random::<u32>())).join("-"),
        guests: count - hosts,
        own_clock: machine::faketime().is_ok(),
        disk_mib: Some(u64::from(args.disk) * 1024),
        has_journal: true,
        storage_grace: args.storage_grace,
        image_source: Some(format!("unix://{}", bench.layout().dir.join(serve::DOCKER_SOCKET).display())),
    };
    Cluster::start(&bench, setup)?;
    Ok(bench)
}

/// Starts the owner and the dashboard, and writes the kubeconfig.
fn publish(lab: &Lab, mut bench: Bench) -> Result<()> {
    let dir = bench.layout().dir.clone();
    let log = dir.join("lab.log");
    let companion = |bench: &Bench| {
        let mut command = bench.companion(&bench.layout().binary)?;
        command
            .stderr(File::options().create(true).append(true).open(&log)?)
            .current_dir("/")
            .process_group(0);
        anyhow::Ok(command)
    };
    let mut owner = companion(&bench)?;
    owner.args(["lab", "serve"]).arg(&dir);
    let address = first_line(bench.hand_over(owner)?, &dir.join(serve::ADDRESS_FILE), &log)?;

    let original = dir.join("kubeconfig");
    let server = Credentials::read(&original)?.server;
    let text =
        fs::read_to_string(&original)?.replace(server.authority().context("no server")?.as_str(), &address);
    fs::create_dir(client_dir(bench.layout()))?;
    write_secret(&client_dir(bench.layout()).join(ADMIN_KUBECONFIG), &text)?;
    write_secret(&lab.kubeconfig(), &text)?;
    let invoker = |variable| std::env::var(variable).ok()?.parse().ok();
    std::os::unix::fs::chown(lab.kubeconfig(), invoker("SUDO_UID"), invoker("SUDO_GID"))?;

    let link = dir.join(DASHBOARD_FILE).with_extension("new");
    let mut dashboard = companion(&bench)?;
    dashboard.args(["dashboard", "--no-open", "--kubeconfig"]).arg(lab.kubeconfig());
    first_line(dashboard.stdin(Stdio::null()).stdout(File::create(&link)?).spawn()?, &link, &log)?;
    Ok(fs::rename(link, dir.join(DASHBOARD_FILE))?)
}

/// A data directory that makes gaggle's commands talk to the lab, also on a machine that is itself a node.
pub(crate) fn client_dir(layout: &Layout) -> PathBuf {
    layout.dir.join("client")
}

/// Waits for the line that a background process writes once it serves.
fn first_line(mut process: Child, file: &Path, log: &Path) -> Result<String> {
    let line = poll(STARTS_WITHIN, &file.display().to_string(), || {
        if process.try_wait()?.is_some() {
            return Ok(Some(None));
        }
        Ok(fs::read_to_string(file)?.split_once('\n').map(|(line, _)| Some(line.to_owned())))
    })?;
    line.with_context(|| {
        format!("a process of the lab has ended: {}", fs::read_to_string(log).unwrap_or_default())
    })
}
