//! `load`: what the API bears, beside etcd where that does the same: writes, lists of many pods, many watchers.

mod apiserver;
mod etcd;
mod reads;
mod writes;

use anyhow::{Context, Result};
use clap::Args;
use etcd::{ETCDS, Etcd};
use gaggle_lab::bench::{Bench, BenchConfig, Desktop};
use gaggle_tests::client::inside;
use kube::Client;
use std::path::PathBuf;
use std::process::ExitCode;
use writes::{Side, processes};

const DESKTOPS: usize = 3;

/// Measures what the API of three desktops bears, beside a group of three etcd members on the same desktops.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The etcd binary; without one there is nothing to compare with.
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// A kube-apiserver binary, to measure Kubernetes itself as well, before the etcd without TLS. Needs `openssl`.
    #[arg(long, requires = "etcd")]
    apiserver: Option<PathBuf>,
    /// Writes alone, no lists and no watchers.
    #[arg(long)]
    writes: bool,
    /// Asks a desktop that does not lead, and so has to ask the one that does; by default the leader is asked.
    #[arg(long)]
    follower: bool,
}

pub(crate) fn main(arguments: Arguments) -> ExitCode {
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("load: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<()> {
    let bench =
        Bench::new(BenchConfig { binary: arguments.binary.clone(), ..BenchConfig::desktops(DESKTOPS) })?;
    let leader = bench.up()?.leader.context("no leader")?;
    let asked = |desktop: &&Desktop| (desktop.name() == leader) != arguments.follower;
    let desktop = bench.desktops().iter().find(asked).context("no desktop to ask")?;
    let leading = bench.desktops().iter().find(|desktop| desktop.name() == leader).context("no leader")?;
    println!("all requests go to {}; {leader} leads", desktop.name());
    let etcds: &[Etcd] = if arguments.etcd.is_some() { &ETCDS } else { &[] };
    let binary = arguments.etcd.clone().unwrap_or_default();
    let _members = etcds.iter().map(|etcd| etcd.start(&bench, &binary)).collect::<Result<Vec<_>>>()?;
    let start = |binary: &PathBuf| apiserver::start(desktop, &binary.canonicalize()?, &ETCDS[0]);
    let _apiserver = arguments.apiserver.as_ref().map(start).transpose()?;
    inside(&bench, desktop, async |config| {
        let client = Client::try_from(config)?;
        let mut sides = vec![Side::kubernetes("gaggle", processes(&bench, "gaggle", ""), client.clone())];
        for etcd in etcds {
            etcd.lead_from(&bench, leading).await?;
            sides.extend([etcd.by_json(&bench, desktop)?, etcd.by_grpc(&bench, desktop).await?]);
        }
        if arguments.apiserver.is_some() {
            sides.push(apiserver::side(&bench, desktop, &ETCDS[0]).await?);
        }
        writes::compare(&sides).await?;
        if !arguments.writes {
            reads::lists(&client).await?;
            reads::watchers(&client, &sides[0]).await?;
        }
        println!("resident memory of the daemon that was asked: {:.0} MiB", desktop.resident_mib()?);
        Ok(())
    })
}
