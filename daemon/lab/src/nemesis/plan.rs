//! A schedule of faults from a seed. Pure. It names nodes by role, since the leader is not known in advance.

use super::action::Action;
use super::fault::{Fault, Who};
use super::pods::{Effect, PodFault};
use super::schedule::Stage;
use crate::seed::Seed;
use clap::ValueEnum;
use std::num::NonZeroUsize;
use std::time::Duration;

/// How long a fault lasts, and the pause afterwards.
const HOLDS_MS: (u64, u64) = (1500, 8000);
const CALM_MS: (u64, u64) = (500, 4000);
/// A fault that outlasts all failure timeouts, so that the node's pods are replaced elsewhere.
const HOLDS_LONG_MS: (u64, u64) = (13_000, 18_000);
/// How often a node's link goes down and up.
const FLAPS: (usize, usize) = (3, 6);
/// The percentage of packets that a bad network loses, and of one CPU that a starved node gets.
const LOSSES: (usize, usize) = (5, 20);
const HUNDREDTHS: (usize, usize) = (4, 12);
/// How far a clock jumps at most, in minutes: a day and a half.
const JUMP: usize = 36 * 60;
/// Percentages of steps: with two faults at once, with a long fault, and without a wait for recovery before the next.
const DOUBLE: usize = 25;
const LONG: usize = 12;
const HASTY: usize = 40;
/// Percentages of trials with a settable clock, and with a separate data disk. Either slows a node down.
const OWN_CLOCKS: usize = 35;
const OWN_DISKS: usize = 35;

/// The one-way delay of a slow network.
const DELAYS_MS: (u64, u64) = (20, 200);

/// A pod is picked by a number up to this, which most replica counts divide.
const PICKS: usize = 30;
/// The percentage of pod faults that hit all matching pods.
const ALL_PODS: usize = 20;

/// A kind of fault in a random schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    Kill,
    KillAll,
    Crash,
    PowerCut,
    #[value(name = "stop")]
    Leave,
    #[value(name = "suspend")]
    Sleep,
    Partition,
    OneWay,
    Flap,
    #[value(name = "loss")]
    Lossy,
    Readdress,
    #[value(name = "clock-jump")]
    Clock,
    FullDisk,
    ReadOnlyDisk,
    #[value(name = "hang-docker")]
    StuckEngine,
    Starve,
    Delay,
    LoseDisk,
    #[value(name = "stop-docker")]
    StopEngine,
    Shutdown,
    Guests,
    PowerLoss,
    KillPods,
    PausePods,
    IsolatePods,
}

impl Kind {
    pub(crate) fn is_of_pods(self) -> bool {
        matches!(self, Self::KillPods | Self::PausePods | Self::IsolatePods)
    }

    /// The others must be asked for, since a further kind changes the faults of every seed.
    pub(crate) fn is_default(self) -> bool {
        self != Self::PowerLoss && !self.is_of_pods()
    }

    /// How often it comes, compared with the others.
    fn weight(self) -> usize {
        match self {
            Self::PowerLoss | Self::KillPods | Self::PausePods | Self::IsolatePods => 8,
            Self::Clock => 4,
            Self::Kill
            | Self::PowerCut
            | Self::Sleep
            | Self::Partition
            | Self::FullDisk
            | Self::Shutdown
            | Self::Guests => 3,
            Self::Crash | Self::OneWay | Self::ReadOnlyDisk | Self::LoseDisk => 2,
            _ => 1,
        }
    }
}

/// What a schedule is drawn from.
#[derive(Debug, Clone)]
pub(crate) struct Choices {
    pub hosts: usize,
    pub guests: usize,
    /// Not empty.
    pub kinds: Vec<Kind>,
    /// The label selector of the faults of pods.
    pub pods: String,
    /// The time that is set aside for each recovery.
    pub recovery: Duration,
}

/// What the plan needs of the nodes before their daemons start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Fitting {
    pub(crate) own_clock: bool,
    pub(crate) own_disk: bool,
}

impl Fitting {
    fn allows(self, kind: Kind) -> bool {
        match kind {
            Kind::Clock => self.own_clock,
            Kind::FullDisk | Kind::ReadOnlyDisk => self.own_disk,
            // The seeds of this schedule are older than these kinds, and keep their faults.
            Kind::Delay | Kind::LoseDisk | Kind::StopEngine | Kind::Shutdown | Kind::Guests => false,
            _ => kind.is_default(),
        }
    }
}

/// Faults that are in effect together, and what follows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// Injected at the start of the step.
    pub faults: Vec<Fault>,
    /// How long the faults stay in effect.
    pub holds: Duration,
    /// The pause between healing them and the next step.
    pub calm: Duration,
    /// Whether the cluster must recover before the next step.
    pub whole: bool,
}

impl From<Step> for Stage {
    fn from(Step { faults, holds, calm, whole }: Step) -> Self {
        Self { actions: faults.into_iter().map(Action::Node).collect(), holds, calm, whole }
    }
}

/// What is done in one trial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// What the nodes need for these faults before their daemons start.
    pub fitting: Fitting,
    /// In the order of execution.
    pub steps: Vec<Step>,
}

/// The schedule for a cluster of this size: steps until their times fill `time`, at least one.
#[must_use]
pub fn plan(seed: &Seed, desktops: usize, time: Duration) -> Plan {
    let mut seed = seed.part("nemesis", desktops);
    let fitting = Fitting { own_clock: seed.percent(OWN_CLOCKS), own_disk: seed.percent(OWN_DISKS) };
    let kinds = Kind::value_variants().iter().copied().filter(|kind| fitting.allows(*kind)).collect();
    let choices =
        Choices { hosts: desktops, guests: 0, kinds, pods: String::new(), recovery: Duration::ZERO };
    Plan { fitting, steps: steps(&mut seed, &choices, time).iter().map(node_faults).collect() }
}

fn node_faults(Stage { actions, holds, calm, whole }: &Stage) -> Step {
    Step {
        faults: actions.iter().filter_map(Action::as_fault).collect(),
        holds: *holds,
        calm: *calm,
        whole: *whole,
    }
}

/// Steps until their times fill `time`, at least one. A longer schedule begins with the same faults.
pub(crate) fn steps(seed: &mut Seed, choices: &Choices, time: Duration) -> Vec<Stage> {
    let mut steps: Vec<Stage> = Vec::new();
    let mut filled = Duration::ZERO;
    while steps.is_empty() || filled < time {
        let mut step = step(seed, choices);
        filled += step.holds + step.calm + choices.recovery;
        // Every file needs its second copy before a disk is lost, and again afterwards. A pod must run to be hit.
        let loses_disk = matches!(step.actions[0], Action::Node(Fault::LoseDisk(_)));
        step.whole |= loses_disk;
        if let Some(previous) = steps.last_mut() {
            previous.whole |= loses_disk || matches!(step.actions[0], Action::Pods(_));
        }
        steps.push(step);
    }
    steps
}

fn step(seed: &mut Seed, choices: &Choices) -> Stage {
    let mut actions = vec![action(seed, choices)];
    if seed.percent(DOUBLE) {
        let more = action(seed, choices);
        // A fault of pods comes alone, so that their nodes stay connected.
        if let Some((first, second)) = actions[0].as_fault().zip(more.as_fault())
            && first.takes(choices.hosts) + second.takes(choices.hosts) <= minority(choices.hosts)
            && first.goes_with(&second)
        {
            actions.push(more);
        }
    }
    let is_hindered = actions.iter().filter_map(Action::as_fault).any(|fault| fault.hinders_ending());
    let holds = if seed.percent(LONG) && !is_hindered { HOLDS_LONG_MS } else { HOLDS_MS };
    Stage {
        actions,
        holds: seed.between(holds.0, holds.1),
        calm: seed.between(CALM_MS.0, CALM_MS.1),
        whole: !seed.percent(HASTY),
    }
}

/// The most nodes that can be lost while the rest keeps quorum.
fn minority(desktops: usize) -> usize {
    (desktops.max(1) - 1) / 2
}

fn kind(seed: &mut Seed, kinds: &[Kind]) -> Kind {
    let mut at = seed.below(kinds.iter().map(|kind| kind.weight()).sum());
    for &kind in kinds {
        match at.checked_sub(kind.weight()) {
            Some(left) => at = left,
            None => return kind,
        }
    }
    Kind::Kill
}

fn action(seed: &mut Seed, choices: &Choices) -> Action {
    let desktops = choices.hosts;
    let everybody: Vec<Who> = std::iter::once(Who::Leader).chain((0..desktops - 1).map(Who::Other)).collect();
    // Half of the faults that pick single nodes pick the leader among them.
    let few = |seed: &mut Seed| {
        let count = 1 + seed.below(minority(desktops).max(1));
        let mut picked = seed.shuffled(everybody.clone());
        if seed.percent(50) {
            picked.retain(|who| *who != Who::Leader);
            picked.insert(0, Who::Leader);
        }
        picked.truncate(count);
        picked.sort();
        picked
    };
    let from = |seed: &mut Seed, (least, most): (usize, usize)| least + seed.below(most - least + 1);
    let pods = |seed: &mut Seed, effect| {
        let pick = NonZeroUsize::new(1 + seed.below(PICKS)).filter(|_| !seed.percent(ALL_PODS));
        Action::Pods(PodFault { effect, selector: choices.pods.clone(), pick })
    };
    Action::Node(match kind(seed, &choices.kinds) {
        Kind::KillPods => return pods(seed, Effect::Kill),
        Kind::PausePods => return pods(seed, Effect::Pause),
        Kind::IsolatePods => return pods(seed, Effect::Isolate),
        // Replicas hide a missing fsync unless they all lose power.
        Kind::PowerLoss => return Action::PowerLoss(if seed.percent(50) { everybody } else { few(seed) }),
        Kind::Kill => Fault::Kill(few(seed)),
        Kind::KillAll => Fault::KillAll,
        Kind::Crash => Fault::Crash(few(seed)),
        Kind::PowerCut => Fault::PowerCut(few(seed)),
        Kind::Leave => Fault::Leave(few(seed)[0]),
        Kind::Sleep => Fault::Sleep(few(seed)),
        Kind::Partition => {
            let minority = few(seed);
            let mut rest = everybody.clone();
            rest.retain(|who| !minority.contains(who));
            let mut groups = vec![rest, minority];
            // In a third of the partitions, no side has a majority.
            if desktops > 3 && seed.percent(33) && groups[1].len() > 1 {
                let lone = groups[0].pop();
                groups.push(lone.into_iter().collect());
            }
            Fault::Partition(groups)
        }
        Kind::OneWay => {
            let some = few(seed);
            let mut rest = everybody.clone();
            rest.retain(|who| !some.contains(who));
            let keep = 1 + seed.below(rest.len());
            rest.truncate(keep);
            if seed.percent(50) { Fault::OneWay(some, rest) } else { Fault::OneWay(rest, some) }
        }
        Kind::Flap => Fault::Flap(few(seed)[0], from(seed, FLAPS)),
        Kind::Lossy => Fault::Lossy(from(seed, LOSSES)),
        // In half of the cases all at once, as when the DHCP server is replaced.
        Kind::Readdress if seed.percent(50) => Fault::Readdress(everybody),
        Kind::Readdress => Fault::Readdress(few(seed)),
        Kind::Clock => {
            let minutes = i64::try_from(1 + seed.below(JUMP)).unwrap_or(1);
            Fault::Clock(few(seed)[0], if seed.percent(50) { minutes } else { -minutes })
        }
        Kind::FullDisk => Fault::FullDisk(few(seed)),
        Kind::ReadOnlyDisk => Fault::ReadOnlyDisk(few(seed)[0]),
        Kind::StuckEngine => Fault::StuckEngine(few(seed)[0]),
        Kind::Starve => {
            Fault::Starve(few(seed)[0], u32::try_from(from(seed, HUNDREDTHS)).unwrap_or(u32::MAX))
        }
        Kind::Delay => Fault::Delay(seed.between(DELAYS_MS.0, DELAYS_MS.1)),
        Kind::LoseDisk => Fault::LoseDisk(few(seed)[0]),
        Kind::StopEngine => Fault::StopEngine(few(seed)[0]),
        Kind::Shutdown => {
            let some = if seed.percent(50) { everybody } else { few(seed) };
            Fault::Shutdown(seed.shuffled(some.clone()), seed.shuffled(some))
        }
        Kind::Guests => {
            let guests = (0..choices.guests).map(Who::Guest).collect();
            if seed.percent(50) { Fault::PowerCut(guests) } else { Fault::Sleep(guests) }
        }
    })
}

#[cfg(test)]
mod tests;
