//! Faults that only make nodes slow. The cluster must come through them without a new epoch.

use super::act::{self, Roles};
use super::action::Action;
use super::fault::{Fault, Who};
use super::repair::Repairs;
use super::schedule::Stage;
use crate::cluster::Cluster;
use crate::seed::Seed;
use anyhow::{Result, ensure};
use std::time::Duration;

/// Longer than the members wait before they ask for a new epoch.
const HOLDS_MS: (u64, u64) = (12_000, 18_000);
const CALM: Duration = Duration::from_secs(2);
/// An overload comes before the first step, and then after so many.
const STEPS_BETWEEN: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    StarveAll,
    SlowDisk,
}

/// Of all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overload {
    Starve { percent: u32 },
    SlowDisk { writes_per_second: u32 },
}

impl Overload {
    /// In the words of `gaggle lab fault`.
    pub(crate) fn describe(self) -> String {
        match self {
            Self::Starve { percent } => format!("starve all {percent}"),
            Self::SlowDisk { writes_per_second } => format!("slow-disk all {writes_per_second}"),
        }
    }

    pub(crate) fn inject(self, cluster: &Cluster, roles: &Roles) -> Result<()> {
        match self {
            Self::Starve { percent } => cluster
                .nodes()
                .into_iter()
                .try_for_each(|node| act::inject(cluster, &Fault::Starve(Who::Node(node), percent), roles)),
            Self::SlowDisk { writes_per_second } => slow_disks(cluster, &cluster.nodes(), writes_per_second),
        }
    }
}

/// Lasts until `heal`.
pub(crate) fn slow_disks(cluster: &Cluster, nodes: &[usize], writes_per_second: u32) -> Result<()> {
    let bench = cluster.bench;
    for node in nodes.iter().map(|node| bench.desktop(*node)) {
        ensure!(node.is_on(), "{} is off: run `gaggle lab heal` first", node.name());
    }
    let names: Vec<_> = nodes.iter().map(|node| format!("d{node}")).collect();
    let fault = format!("slow-disk {} {writes_per_second}", names.join(","));
    let mut repairs = Repairs::load(bench)?;
    repairs.slow_disks.extend(nodes);
    repairs.faults.push(fault);
    repairs.save(bench)?;
    bench.each_of(nodes, |node| node.slow_disk(Some(writes_per_second)))
}

/// Inserts steps without other faults. The other steps keep their faults and order.
pub(crate) fn insert(seed: &mut Seed, kinds: &[Kind], steps: &mut Vec<Stage>) {
    for (turn, kind) in
        kinds.iter().cycle().take(steps.len().div_ceil(STEPS_BETWEEN).max(kinds.len())).enumerate()
    {
        let mut from = |least: u32, choices: usize| least + u32::try_from(seed.below(choices)).unwrap_or(0);
        let overload = match kind {
            Kind::StarveAll => Overload::Starve { percent: from(5, 8) },
            Kind::SlowDisk => Overload::SlowDisk { writes_per_second: from(3, 8) },
        };
        let index = (turn * (STEPS_BETWEEN + 1)).min(steps.len());
        // An epoch that an earlier fault has caused must not count against this one.
        if let Some(previous) = index.checked_sub(1) {
            steps[previous].whole = true;
        }
        let holds = seed.between(HOLDS_MS.0, HOLDS_MS.1);
        steps.insert(
            index,
            Stage { actions: vec![Action::Overload(overload)], holds, calm: CALM, whole: true },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::plan;
    use super::*;

    #[test]
    fn overloads_come_between_the_faults_of_a_seed() {
        let before = plan(&Seed::new(7), 5, Duration::from_secs(120)).steps;
        let before: Vec<Stage> = before.into_iter().map(Stage::from).collect();
        let mut steps = before.clone();
        insert(&mut Seed::new(7), &[], &mut steps);
        assert_eq!(steps, before);
        insert(&mut Seed::new(7), &[Kind::StarveAll, Kind::SlowDisk], &mut steps);
        assert!(matches!(steps[0].actions[..], [Action::Overload(Overload::Starve { .. })]));
        assert!(matches!(steps[4].actions[..], [Action::Overload(Overload::SlowDisk { .. })]));
        let others = steps.iter().filter(|step| !step.is_overload());
        assert!(others.map(|step| &step.actions).eq(before.iter().map(|step| &step.actions)));
    }
}
