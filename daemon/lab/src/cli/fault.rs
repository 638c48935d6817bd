//! `gaggle lab fault` and `gaggle lab heal`.

use crate::bench::poll;
use crate::cluster::Cluster;
use crate::nemesis::act::{self, Roles};
use crate::nemesis::fault::{Fault, Who};
use crate::nemesis::{overload, repair};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand, value_parser};
use gaggle_client::failure::Usage;
use gaggle_client::{duration, say};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

pub const NODES: &str =
    "A NODE is d1, d2, …, or leader. NODES are separated by spaces or commas, and may be `all`.";
const RECOVERS_WITHIN: Duration = Duration::from_secs(180);
const MAX_DELAY: Duration = Duration::from_secs(10);
const MAX_JUMP: Duration = Duration::from_secs(10 * 365 * 86_400);

#[derive(Debug, Subcommand)]
pub enum AnyFault {
    #[command(flatten)]
    Listed(FaultArgs),
    /// Limit the writes per second to the disk of the data directory: slow-disk all 5
    SlowDisk {
        nodes: String,
        #[arg(value_parser = value_parser!(u32).range(2..=100_000))]
        writes: u32,
    },
}

/// Those that are a [`Fault`].
#[derive(Debug, Subcommand)]
pub enum FaultArgs {
    /// Kill the daemon; its containers go on
    Kill(Nodes),
    /// Stop the daemon cleanly
    Stop(Nodes),
    /// Kill every process; peers see their connections close
    Crash(Nodes),
    /// Cut the link, then kill every process
    PowerCut(Nodes),
    /// Stop the daemon cleanly and switch off, in this order
    Shutdown(Nodes),
    /// Cut the link and freeze every process
    Suspend(Nodes),
    /// Cut each group off from all other nodes: partition d1,d2
    Partition {
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
    },
    /// Drop what one group sends to another: one-way d1 d2,d3
    OneWay { from: String, to: String },
    /// Cut and restore a link several times, 0.7 s each
    Flap {
        node: String,
        #[arg(value_parser = value_parser!(u8).range(1..))]
        times: u8,
    },
    /// Lose a share of the packets to every node: loss 20
    Loss {
        #[arg(value_parser = parse_percent)]
        percent: u8,
    },
    /// Delay every packet between nodes: delay 100ms
    Delay {
        #[arg(value_parser = parse_delay)]
        duration: Duration,
    },
    /// Change the IP address
    Readdress(Nodes),
    /// Fill the disk of the data directory
    FullDisk(Nodes),
    /// Make that disk read-only, as after an I/O error
    ReadOnlyDisk(Nodes),
    /// Cut the power and erase all data; heal evicts the node and starts a new one
    LoseDisk(Nodes),
    /// Kill Docker; its containers go on
    StopDocker(Nodes),
    /// Freeze Docker
    HangDocker(Nodes),
    /// Set the daemon's clock off by whole minutes: clock-jump d1 -2h
    ClockJump {
        node: String,
        #[arg(allow_hyphen_values = true, value_parser = parse_minutes)]
        offset: i64,
    },
    /// Limit each node to a share of one CPU: starve d1 5, or starve all 10
    Starve {
        #[arg(value_name = "NODES")]
        node: String,
        #[arg(value_parser = parse_percent)]
        percent: u8,
    },
}

#[derive(Args, Debug)]
pub struct Nodes {
    #[arg(required = true)]
    nodes: Vec<String>,
}

fn parse_percent(text: &str) -> Result<u8> {
    let percent = text.trim_end_matches('%').parse().ok().filter(|percent| (1..100).contains(percent));
    percent.context("write a whole percentage from 1 to 99")
}

fn parse_delay(text: &str) -> Result<Duration> {
    ensure!(text.parse::<u64>().is_err(), "add a unit: {text}ms");
    let delay = duration::parse(text)?;
    ensure!(delay <= MAX_DELAY, "the most is {} s", MAX_DELAY.as_secs());
    Ok(delay)
}

fn parse_minutes(text: &str) -> Result<i64> {
    let jump = duration::parse_with_unit(text.strip_prefix(['+', '-']).unwrap_or(text))?;
    ensure!(
        jump <= MAX_JUMP && jump.as_millis() % 60_000 == 0,
        "write whole minutes, up to ten years: 5m, -2h or 3d"
    );
    let minutes = i64::try_from(jump.as_secs() / 60)?;
    Ok(if text.starts_with('-') { -minutes } else { minutes })
}

/// The number of the node with this name.
pub fn node(cluster: &Cluster, name: &str) -> Result<usize> {
    if name == "leader" {
        return cluster.leader().context("there is no leader now");
    }
    let count = cluster.nodes().len();
    let number =
        name.strip_prefix('d').unwrap_or(name).parse().ok().filter(|number| (1..=count).contains(number));
    Ok(number.ok_or_else(|| Usage(format!("there is no node {name:?}: write d1 to d{count}, or leader")))?)
}

/// Resolves names, and refuses a node that one command names twice.
struct Resolver<'a> {
    cluster: &'a Cluster<'a>,
    named: BTreeSet<usize>,
}

impl Resolver<'_> {
    fn claim(&mut self, number: usize) -> Result<Who> {
        ensure!(self.named.insert(number), Usage(format!("d{number} is named twice")));
        Ok(Who::Node(number))
    }

    fn one(&mut self, name: &str) -> Result<Who> {
        self.claim(node(self.cluster, name)?)
    }

    fn group(&mut self, names: &str) -> Result<Vec<Who>> {
        if names == "all" {
            return self.cluster.nodes().into_iter().map(|number| self.claim(number)).collect();
        }
        names.split(',').map(|name| self.one(name)).collect()
    }

    fn all(&mut self, args: &Nodes) -> Result<Vec<Who>> {
        self.group(&args.nodes.join(","))
    }

    fn each(&mut self, args: &Nodes, fault: fn(Who) -> Fault) -> Result<Vec<Fault>> {
        Ok(self.all(args)?.into_iter().map(fault).collect())
    }

    fn faults(&mut self, args: FaultArgs) -> Result<Vec<Fault>> {
        let fault = match args {
            FaultArgs::Kill(nodes) => Fault::Kill(self.all(&nodes)?),
            FaultArgs::Stop(nodes) => return self.each(&nodes, Fault::Leave),
            FaultArgs::Crash(nodes) => Fault::Crash(self.all(&nodes)?),
            FaultArgs::PowerCut(nodes) => Fault::PowerCut(self.all(&nodes)?),
            FaultArgs::Shutdown(nodes) => Fault::Shutdown(self.all(&nodes)?, Vec::new()),
            FaultArgs::Suspend(nodes) => Fault::Sleep(self.all(&nodes)?),
            FaultArgs::Partition { groups } => {
                let groups = groups.iter().map(|group| self.group(group)).collect::<Result<Vec<_>>>()?;
                let is_whole = groups[0].len() == self.cluster.nodes().len();
                ensure!(!is_whole, Usage("one group of all nodes is no partition: name one side".into()));
                // The first group stands for the rest.
                Fault::Cut([vec![Vec::new()], groups].concat())
            }
            FaultArgs::OneWay { from, to } => Fault::OneWay(self.group(&from)?, self.group(&to)?),
            FaultArgs::Flap { node, times } => Fault::Flap(self.one(&node)?, times.into()),
            FaultArgs::Loss { percent } => Fault::Lossy(percent.into()),
            FaultArgs::Delay { duration } => Fault::Delay(duration),
            FaultArgs::Readdress(nodes) => Fault::Readdress(self.all(&nodes)?),
            FaultArgs::FullDisk(nodes) => Fault::FullDisk(self.all(&nodes)?),
            FaultArgs::ReadOnlyDisk(nodes) => return self.each(&nodes, Fault::ReadOnlyDisk),
            FaultArgs::LoseDisk(nodes) => return self.each(&nodes, Fault::LoseDisk),
            FaultArgs::StopDocker(nodes) => return self.each(&nodes, Fault::StopEngine),
            FaultArgs::HangDocker(nodes) => return self.each(&nodes, Fault::StuckEngine),
            FaultArgs::ClockJump { node, offset } => Fault::Clock(self.one(&node)?, offset),
            FaultArgs::Starve { node, percent } => {
                return Ok(self
                    .group(&node)?
                    .into_iter()
                    .map(|who| Fault::Starve(who, percent.into()))
                    .collect());
            }
        };
        Ok(vec![fault])
    }
}

pub fn inject(cluster: &Cluster, args: AnyFault) -> Result<()> {
    let mut resolver = Resolver { cluster, named: BTreeSet::new() };
    // Every node is named by its number now.
    let roles = Roles { leader: 1, hosts: cluster.hosts() };
    let injected = match args {
        AnyFault::Listed(args) => {
            let faults = resolver.faults(args)?;
            faults.iter().try_for_each(|fault| act::inject(cluster, fault, &roles))?;
            roles.describe(&faults)
        }
        AnyFault::SlowDisk { nodes, writes } => {
            let nodes: Vec<_> = resolver.group(&nodes)?.iter().map(|who| roles.node(who)).collect();
            overload::slow_disks(cluster, &nodes, writes)?
        }
    };
    say(&format!("injected: {injected}"));
    Ok(())
}

pub fn heal(cluster: &Cluster) -> Result<()> {
    let began = Instant::now();
    repair::heal(cluster)?;
    eprintln!("all faults are undone; waiting for the nodes");
    poll(RECOVERS_WITHIN, "all nodes to be ready", || cluster.check_nodes().map(Some))?;
    say(&format!("all nodes are ready after {:.1} s", began.elapsed().as_secs_f64()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_exact_or_refused() {
        assert_eq!(["+90m", "-2h", "1d"].map(|text| parse_minutes(text).unwrap()), [90, -120, 1440]);
        assert!(["30s", "5", "--5m", "99999d", ""].iter().all(|text| parse_minutes(text).is_err()));
        assert_eq!(["20", "20%"].map(|text| parse_percent(text).unwrap()), [20, 20]);
        assert!(["0", "100", "0.2"].iter().all(|text| parse_percent(text).is_err()));
        assert!(parse_delay("100").unwrap_err().to_string().contains("100ms"));
        assert!(parse_delay("1m").is_err());
    }
}
