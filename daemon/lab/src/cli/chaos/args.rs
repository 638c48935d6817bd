//! The options of `gaggle lab chaos`, and the schedule and the lab that follow from them.

use super::super::up::{self, UpArgs};
use crate::chaos::WorkloadName;
use crate::nemesis::action::Action;
use crate::nemesis::fault::Fault;
use crate::nemesis::overload;
use crate::nemesis::plan::{Choices, Kind, steps};
use crate::nemesis::schedule::{MAX_MINUTES, Replay, Stage};
use crate::nemesis::words::{Size, parse_selector};
use crate::seed::Seed;
use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use gaggle_client_base::duration;
use gaggle_client_base::failure::Usage;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const MIN_HOSTS: usize = 3;
/// The schedule sets this aside for each recovery, so that a run takes about as long as was asked.
const USUAL_RECOVERY: Duration = Duration::from_secs(8);
/// In a lab of the run's own. Well above the longest fault.
const STORAGE_GRACE: Duration = Duration::from_secs(45);
const DEFAULT_SETTLE: Duration = Duration::from_secs(5);

/// Inject random faults, check after each, and write a report
///
/// CHECK runs on this machine before the first fault and after each recovery, with gaggle and kubectl set to the lab.
/// Without it, --filename or --client, the built-in workloads run.
/// Without a running lab, the command starts one and removes it at the end.
///
/// Exits with 0 only if the cluster recovered from every fault and every check passed.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct ChaosArgs {
    /// Apply this manifest first; may be repeated
    #[arg(short = 'f', long, value_name = "FILE")]
    pub(super) filename: Vec<PathBuf>,
    /// The same seed and options give the same faults [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// About how long the faults go on, without the checks
    #[arg(long, value_name = "M", default_value = "5", value_parser = parse_minutes)]
    minutes: Duration,
    /// Inject only these kinds of fault
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    only: Vec<Kind>,
    /// Also inject these kinds, which no schedule has by default: power-loss
    #[arg(
        long,
        value_name = "FAULTS",
        value_delimiter = ',',
        hide_possible_values = true,
        conflicts_with = "only"
    )]
    add: Vec<Kind>,
    /// Also kill, pause and isolate the pods with these labels
    #[arg(long, value_name = "SELECTOR", value_parser = parse_selector)]
    pods: Option<String>,
    /// Leave out these kinds of fault
    #[arg(long, value_name = "FAULTS", value_delimiter = ',', hide_possible_values = true)]
    skip: Vec<Kind>,
    /// Also slow down all nodes in these ways, between the other faults
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    overload: Vec<overload::Kind>,
    /// Let some faults begin before the cluster has recovered from the last
    #[arg(long)]
    overlap: bool,
    /// Take the faults from a report's directory, its report.json, or a file with a schedule
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "minutes", "only", "add", "pods", "skip", "overload", "overlap"])]
    replay: Option<PathBuf>,
    /// Repeat this shell command throughout the run, and report its failures as downtime
    #[arg(long, value_name = "COMMAND")]
    pub(super) client: Option<String>,
    /// An attempt of the client fails if it takes longer
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = duration::parse, requires = "client")]
    pub(super) client_timeout: Duration,
    /// Fail if the client is down for longer at a time
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, requires = "client")]
    pub(super) max_downtime: Option<Duration>,
    /// The built-in workloads to run [default: all, or none with a CHECK, --filename or --client]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    workload: Vec<WorkloadName>,
    /// Fail if a recovery takes longer
    #[arg(long, value_name = "DURATION", default_value = "3m", value_parser = duration::parse)]
    pub(super) recover_within: Duration,
    /// How long the pods must stay ready to have recovered [default: 5s, or 0s with only built-in workloads]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub(super) settle: Option<Duration>,
    /// Fail if CHECK takes longer
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration::parse)]
    pub(super) check_timeout: Duration,
    /// Where to write report.html, report.json and the logs [default: chaos-SEED-TIME]
    #[arg(long, value_name = "DIR")]
    pub(super) report: Option<PathBuf>,
    /// Only print the schedule
    #[arg(long)]
    pub(super) dry_run: bool,
    /// The hosts of a lab that the command starts [default: 5, and one guest]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(MIN_HOSTS as i64..=up::MAX_NODES))]
    nodes: Option<u8>,
    /// The guests of such a lab
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(..=up::MAX_NODES))]
    guests: Option<u8>,
    /// A command that exits with 0 if your application is well
    #[arg(last = true)]
    pub(super) check: Vec<String>,
}

fn parse_minutes(text: &str) -> Result<Duration> {
    let minutes = text.parse().ok().filter(|minutes: &f64| *minutes > 0.0 && *minutes <= MAX_MINUTES);
    Ok(Duration::from_secs_f64(
        60.0 * minutes.with_context(|| format!("write a number above 0 and up to {MAX_MINUTES}"))?,
    ))
}

/// The faults of a run.
pub(crate) struct Schedule {
    pub seed: u64,
    pub steps: Vec<Stage>,
    /// Those that the machine must have the tools for. Leaving one out in silence would change a seed's faults.
    pub kinds: Vec<Kind>,
}

/// A schedule's file, and what it holds.
pub(crate) struct Replayed(PathBuf, Replay);

fn in_file(file: &Path, error: &anyhow::Error) -> Usage {
    Usage(format!("cannot replay {}: {error:#}", file.display()))
}

impl ChaosArgs {
    /// Whether the run tests an application of the user's.
    pub(super) fn has_application(&self) -> bool {
        !self.check.is_empty() || !self.filename.is_empty() || self.client.is_some()
    }

    pub(super) fn has_size(&self) -> bool {
        self.nodes.or(self.guests).is_some()
    }

    pub(super) fn settle(&self) -> Duration {
        self.settle.unwrap_or(if self.has_application() { DEFAULT_SETTLE } else { Duration::ZERO })
    }

    pub(super) fn workloads(&self) -> Vec<WorkloadName> {
        let is_default = self.workload.is_empty() && !self.has_application();
        let names = if is_default { WorkloadName::value_variants() } else { &self.workload };
        BTreeSet::from_iter(names.iter().copied()).into_iter().collect()
    }

    pub(super) fn read_replay(&self) -> Result<Option<Replayed>, Usage> {
        let Some(path) = &self.replay else { return Ok(None) };
        let file = if path.is_dir() { path.join("report.json") } else { path.clone() };
        let read = || {
            let replay = Replay::read(&std::fs::read(&file)?)?;
            let guests = i64::from(replay.guests.unwrap_or(0));
            let hosts = replay.nodes.map_or(up::MAX_NODES, |nodes| i64::from(nodes) - guests);
            let fits = (1..=up::MAX_NODES).contains(&hosts) && guests <= up::MAX_NODES;
            ensure!(fits, "`nodes` counts hosts and `guests`, and a lab has up to {} of each", up::MAX_NODES);
            Ok(replay)
        };
        read().map_err(|error| in_file(&file, &error)).map(|replay| Some(Replayed(file, replay)))
    }

    /// The lab to start if none is running.
    pub(super) fn own_lab(&self, replayed: Option<&Replayed>) -> UpArgs {
        let (hosts, guests) = match replayed.filter(|_| !self.has_size()) {
            Some(Replayed(_, Replay { nodes, guests, .. })) => {
                (nodes.map(|all| all - guests.unwrap_or(0)), *guests)
            }
            None => (self.nodes, self.guests),
        };
        UpArgs {
            nodes: hosts.unwrap_or(up::DEFAULT_NODES),
            guests: guests.unwrap_or(hosts.is_none().into()),
            disk: up::DEFAULT_DISK_GIB,
            storage_grace: Some(STORAGE_GRACE),
        }
    }

    pub(super) fn schedule(&self, size: Size, replayed: Option<&Replayed>) -> Result<Schedule, Usage> {
        if size.hosts < MIN_HOSTS {
            return Err(Usage(format!(
                "the lab has {} host(s), and needs {MIN_HOSTS} to survive a fault",
                size.hosts
            )));
        }
        let seed = replayed.map_or(self.seed, |Replayed(_, replay)| replay.seed);
        let seed = seed.unwrap_or_else(|| rand::random::<u32>().into());
        if let Some(Replayed(file, replay)) = replayed {
            let steps = replay.stages(size).map_err(|error| in_file(file, &error))?;
            let kinds = steps.iter().flat_map(|step| &step.actions).filter_map(|action| match action {
                Action::Node(Fault::Clock(..)) => Some(Kind::Clock),
                Action::Node(Fault::Delay(_)) => Some(Kind::Delay),
                _ => None,
            });
            return Ok(Schedule { seed, kinds: kinds.collect(), steps });
        }
        let choices = self.choices(size)?;
        let mut steps = steps(&mut Seed::new(seed).part("faults", 0), &choices, self.minutes);
        for step in &mut steps {
            step.whole |= !self.overlap;
        }
        overload::insert(&mut Seed::new(seed).part("overloads", 0), &self.overload, &mut steps);
        Ok(Schedule { seed, steps, kinds: choices.kinds })
    }

    fn choices(&self, Size { hosts, guests }: Size) -> Result<Choices, Usage> {
        let named = [self.only.as_slice(), &self.add].concat();
        if guests == 0 && named.contains(&Kind::Guests) {
            return Err(Usage("the fault `guests` needs a lab with --guests".into()));
        }
        if self.pods.is_none() && named.iter().any(|kind| kind.is_of_pods()) {
            return Err(Usage("faults of pods need --pods SELECTOR, such as --pods app=redis".into()));
        }
        let is_implied = |kind: &Kind| kind.is_default() || (kind.is_of_pods() && self.pods.is_some());
        let mut kinds = Kind::value_variants().to_vec();
        kinds.retain(|kind| named.contains(kind) || (self.only.is_empty() && is_implied(kind)));
        kinds.retain(|kind| !self.skip.contains(kind) && (guests > 0 || *kind != Kind::Guests));
        if kinds.is_empty() {
            return Err(Usage("--only and --skip leave no fault".into()));
        }
        if self.pods.is_some() && !kinds.iter().any(|kind| kind.is_of_pods()) {
            return Err(Usage(
                "--only and --skip leave no fault for --pods: allow kill-pods, pause-pods or isolate-pods"
                    .into(),
            ));
        }
        Ok(Choices {
            hosts,
            guests,
            kinds,
            pods: self.pods.clone().unwrap_or_default(),
            recovery: USUAL_RECOVERY,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    #[command(no_binary_name = true)]
    struct Line {
        #[command(flatten)]
        args: ChaosArgs,
    }

    fn faults(options: &str) -> Result<Vec<String>, String> {
        let args = Line::try_parse_from(options.split(' ')).map_err(|error| error.to_string())?.args;
        let steps = args.schedule(Size { hosts: 5, guests: 1 }, None).map_err(|error| error.0)?.steps;
        Ok(steps
            .iter()
            .map(|step| format!("{:>5.1} s  {}\n", step.holds.as_secs_f64(), step.describe()))
            .collect())
    }

    /// The hash is of what release 0.3.0 prints for `--dry-run`, for one seed after another.
    #[test]
    fn released_seeds_keep_their_schedules() {
        let printed: String =
            (1..=20).flat_map(|seed| faults(&format!("--seed {seed} --minutes 30")).unwrap()).collect();
        assert_eq!(
            format!("{:x}", <sha2::Sha256 as sha2::Digest>::digest(printed)),
            "0634850dd22ac9d7a5026df7b3c2518f3bcf1a30f83f6d7e428fe3ca26e20f60"
        );
    }

    #[test]
    fn the_new_kinds_come_only_on_request() {
        let new_kinds = |options: &str| {
            let faults = faults(&format!("--seed 1 --minutes 30{options}")).unwrap().concat();
            ["power-loss", "kill-pods a=b", "pause-pods a=b", "isolate-pods a=b"]
                .map(|kind| faults.contains(kind))
        };
        assert_eq!(new_kinds(""), [false; 4]);
        assert_eq!(new_kinds(" --add power-loss"), [true, false, false, false]);
        assert_eq!(new_kinds(" --pods a=b --skip pause-pods"), [false, true, false, true]);
        assert_eq!(new_kinds(" --pods a=b --only power-loss,pause-pods"), [true, false, true, false]);
    }

    #[test]
    fn options_that_would_be_ignored_are_refused() {
        for (options, words) in [
            ("--only kill-pods", "need --pods"),
            ("--pods a=b --only kill", "no fault for --pods"),
            ("--replay r --seed 1", "cannot be used with"),
            ("--max-downtime 5s", "--client"),
        ] {
            assert!(faults(options).unwrap_err().contains(words), "{options}");
        }
    }
}
