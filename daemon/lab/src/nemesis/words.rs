//! The syntax of faults, which `gaggle lab fault` and schedules share.

use super::action::Action;
use super::fault::{Fault, Who};
use super::overload::Overload;
use super::pods::{Effect, PodFault};
use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Parser, Subcommand, value_parser};
use gaggle_client_base::duration;
use gaggle_client_base::failure::Usage;
use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

const MAX_DELAY: Duration = Duration::from_secs(10);
const MAX_JUMP: Duration = Duration::from_secs(10 * 365 * 86_400);

#[derive(Debug, Subcommand)]
pub(crate) enum Words {
    /// Kill the daemon; its containers go on
    Kill(Nodes),
    /// Stop the daemon cleanly
    Stop(Nodes),
    /// Kill every process; peers see their connections close
    Crash(Nodes),
    /// Cut the link, then kill every process
    PowerCut(Nodes),
    /// Cut the power, and lose what was written to the data directory but not synced
    PowerLoss(Nodes),
    /// Stop the daemon cleanly and switch off, in this order
    Shutdown {
        #[command(flatten)]
        nodes: Nodes,
        /// Make heal start the same nodes one after another, in this order [default: together]
        #[arg(long, value_name = "NODES")]
        start_order: Option<String>,
    },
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
    /// Limit the writes per second to the disk of the data directory: slow-disk all 5
    SlowDisk {
        nodes: String,
        #[arg(value_parser = value_parser!(u32).range(2..=100_000))]
        writes: u32,
    },
    /// Kill every process of the pods with these labels: kill-pods app=redis
    KillPods(Pods),
    /// Stop every process of such pods with SIGSTOP
    PausePods(Pods),
    /// Cut each such pod off from everything but its own node
    IsolatePods(Pods),
}

#[derive(Args, Debug)]
pub(crate) struct Pods {
    /// A label selector, for all namespaces
    #[arg(required = true)]
    selector: Vec<String>,
    /// Only the Nth of the running pods, by name; after the last comes the first again
    #[arg(long, value_name = "N")]
    pick: Option<NonZeroUsize>,
}

impl Pods {
    fn fault(self, effect: Effect) -> Result<Vec<Action>> {
        let selector = parse_selector(&self.selector.join(" "))?;
        Ok(vec![Action::Pods(PodFault { effect, selector, pick: self.pick })])
    }
}

#[derive(Args, Debug)]
pub(crate) struct Nodes {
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
    // A report has it in whole milliseconds.
    Ok(Duration::from_millis(u64::try_from(delay.as_micros().div_ceil(1000))?))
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

/// An empty selector would match every pod. The API checks the rest.
pub(crate) fn parse_selector(text: &str) -> Result<String> {
    let words: Vec<_> = text.split_whitespace().collect();
    ensure!(
        !words.is_empty() && words.iter().all(|word| !word.starts_with('-')),
        Usage("write a label selector, such as app=redis".into())
    );
    Ok(words.join(" "))
}

/// The number of a node that is named `d3` or `3`.
pub(crate) fn number(name: &str, count: usize) -> Result<usize> {
    let number =
        name.strip_prefix('d').unwrap_or(name).parse().ok().filter(|number| (1..=count).contains(number));
    Ok(number.ok_or_else(|| Usage(format!("there is no node {name:?}: write d1 to d{count}, or leader")))?)
}

/// The size of a lab.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    pub hosts: usize,
    pub guests: usize,
}

impl Size {
    fn role(self, name: &str) -> Result<Who> {
        let nth = |role: &str, count: usize| {
            let number: usize = name.strip_prefix(role)?.parse().ok()?;
            let missing = || {
                Usage(format!(
                    "there is no {name}: the lab has {} hosts and {} guest(s)",
                    self.hosts, self.guests
                ))
            };
            Some((1..=count).contains(&number).then(|| number - 1).ok_or_else(missing))
        };
        Ok(match (nth("other", self.hosts - 1), nth("guest", self.guests)) {
            _ if name == "leader" => Who::Leader,
            (Some(number), _) => Who::Other(number?),
            (_, Some(number)) => Who::Guest(number?),
            _ => Who::Node(number(name, self.hosts + self.guests)?),
        })
    }
}

#[derive(Parser)]
#[command(
    no_binary_name = true,
    disable_help_flag = true,
    disable_help_subcommand = true,
    arg_required_else_help = false
)]
struct Line {
    #[command(subcommand)]
    words: Words,
}

/// Reads a fault of a schedule, which may name nodes by their role.
pub(crate) fn parse(line: &str, size: Size) -> Result<Vec<Action>> {
    let parsed = Line::try_parse_from(line.split_whitespace()).map_err(|error| {
        let text = error.to_string();
        let cause = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
        let cause: Vec<_> = cause.split_whitespace().collect();
        anyhow!("{}; `gaggle lab fault --help` lists the faults", cause.join(" "))
    })?;
    Ok(vec![match parsed.words {
        Words::Kill(Nodes { nodes }) if nodes == ["all"] => Action::Node(Fault::KillAll),
        Words::Starve { node, percent } if node == "all" => {
            Action::Overload(Overload::Starve { percent: percent.into() })
        }
        Words::SlowDisk { nodes, writes } if nodes == "all" => {
            Action::Overload(Overload::SlowDisk { writes_per_second: writes })
        }
        words => return Resolver::new(size.hosts + size.guests, &|name| size.role(name)).actions(words),
    }])
}

/// Resolves names, and refuses a node that one fault names twice.
pub(crate) struct Resolver<'a> {
    count: usize,
    find: &'a dyn Fn(&str) -> Result<Who>,
    named: BTreeSet<Who>,
}

impl<'a> Resolver<'a> {
    /// For a lab of `count` nodes.
    pub(crate) fn new(count: usize, find: &'a dyn Fn(&str) -> Result<Who>) -> Self {
        Self { count, find, named: BTreeSet::new() }
    }

    fn claim(&mut self, who: Who) -> Result<Who> {
        ensure!(self.named.insert(who), Usage(format!("{who} is named twice")));
        Ok(who)
    }

    fn one(&mut self, name: &str) -> Result<Who> {
        self.claim((self.find)(name)?)
    }

    fn group(&mut self, names: &str) -> Result<Vec<Who>> {
        if names == "all" {
            return (1..=self.count).map(|number| self.claim(Who::Node(number))).collect();
        }
        names.split(',').map(|name| self.one(name)).collect()
    }

    fn all(&mut self, args: &Nodes) -> Result<Vec<Who>> {
        self.group(&args.nodes.join(","))
    }

    fn each(&mut self, args: &Nodes, fault: fn(Who) -> Fault) -> Result<Vec<Action>> {
        Ok(self.all(args)?.into_iter().map(fault).map(Action::Node).collect())
    }

    pub(crate) fn actions(mut self, args: Words) -> Result<Vec<Action>> {
        let fault = match args {
            Words::Kill(nodes) => Fault::Kill(self.all(&nodes)?),
            Words::Stop(nodes) => return self.each(&nodes, Fault::Leave),
            Words::Crash(nodes) => Fault::Crash(self.all(&nodes)?),
            Words::PowerCut(nodes) => Fault::PowerCut(self.all(&nodes)?),
            Words::PowerLoss(nodes) => return Ok(vec![Action::PowerLoss(self.all(&nodes)?)]),
            Words::Shutdown { nodes, start_order } => {
                let nodes = self.all(&nodes)?;
                let stopped = std::mem::take(&mut self.named);
                let order = start_order.map(|order| self.group(&order)).transpose()?;
                let is_same = order.is_none() || self.named == stopped;
                ensure!(is_same, Usage("--start-order must name the nodes that shut down".into()));
                Fault::Shutdown(nodes, order.unwrap_or_default())
            }
            Words::Suspend(nodes) => Fault::Sleep(self.all(&nodes)?),
            Words::Partition { groups } => {
                let groups = groups.iter().map(|group| self.group(group)).collect::<Result<Vec<_>>>()?;
                let is_whole = groups[0].len() == self.count;
                ensure!(!is_whole, Usage("one group of all nodes is no partition: name one side".into()));
                // The first group stands for the rest.
                Fault::Partition([vec![Vec::new()], groups].concat())
            }
            Words::OneWay { from, to } => Fault::OneWay(self.group(&from)?, self.group(&to)?),
            Words::Flap { node, times } => Fault::Flap(self.one(&node)?, times.into()),
            Words::Loss { percent } => Fault::Lossy(percent.into()),
            Words::Delay { duration } => Fault::Delay(duration),
            Words::Readdress(nodes) => Fault::Readdress(self.all(&nodes)?),
            Words::FullDisk(nodes) => Fault::FullDisk(self.all(&nodes)?),
            Words::ReadOnlyDisk(nodes) => return self.each(&nodes, Fault::ReadOnlyDisk),
            Words::LoseDisk(nodes) => return self.each(&nodes, Fault::LoseDisk),
            Words::StopDocker(nodes) => return self.each(&nodes, Fault::StopEngine),
            Words::HangDocker(nodes) => return self.each(&nodes, Fault::StuckEngine),
            Words::ClockJump { node, offset } => Fault::Clock(self.one(&node)?, offset),
            Words::Starve { node, percent } => {
                return Ok(self
                    .group(&node)?
                    .into_iter()
                    .map(|who| Action::Node(Fault::Starve(who, percent.into())))
                    .collect());
            }
            Words::SlowDisk { nodes, writes } => {
                return Ok(vec![Action::SlowDisk(self.group(&nodes)?, writes)]);
            }
            Words::KillPods(pods) => return pods.fault(Effect::Kill),
            Words::PausePods(pods) => return pods.fault(Effect::Pause),
            Words::IsolatePods(pods) => return pods.fault(Effect::Isolate),
        };
        Ok(vec![Action::Node(fault)])
    }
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
