//! Which of the nodes that can run a pod should: each concern gives 0 to 100, weighed as Kubernetes weighs them.

use super::cluster::Machine;
use super::demand::Demand;
use super::filter::{self, Preferences};

const TOP: i64 = 100;
const TAINT_WEIGHT: i64 = 3;
const AFFINITY_WEIGHT: i64 = 2;
/// Pods of one owner belong on different desktops: one of them may be switched off at any time.
const SPREAD_WEIGHT: i64 = 2;
/// One more than in Kubernetes, which spreads the pods of an owner less firmly: who wishes them together is
/// to have them so.
const NEIGHBOURS_WEIGHT: i64 = 3;
const LEAST_ALLOCATED_WEIGHT: i64 = 1;
const BALANCE_WEIGHT: i64 = 1;
const IMAGE_WEIGHT: i64 = 1;

/// The best of the candidates (indexes into `machines`); among equals the least used, then an order that is
/// fixed for the pod but differs between pods.
pub(super) fn best(
    demand: &Demand,
    machines: &[Machine],
    candidates: &[usize],
    preferences: &Preferences<'_>,
) -> Option<usize> {
    let of = |measure: &dyn Fn(&Machine) -> i64| -> Vec<i64> {
        candidates.iter().map(|index| measure(&machines[*index])).collect()
    };
    let preferred = of(&|machine| filter::preference(demand, machine));
    let unwanted = of(&|machine| count(filter::intolerable_preferences(demand, machine)));
    let liked = of(&|machine| preferences.liking(machine));
    let crowds: Vec<Option<i64>> =
        candidates.iter().map(|index| crowd(demand, &machines[*index], preferences)).collect();
    let most = |values: &[i64]| values.iter().copied().max().unwrap_or(0).max(1);
    let (most_preferred, most_unwanted) = (most(&preferred), most(&unwanted));
    let crowded = crowds.iter().flatten().copied();
    let (least_crowded, most_crowded) =
        (crowded.clone().min().unwrap_or(0), crowded.max().unwrap_or(0).max(1));
    let (least_liked, most_liked) = (liked.iter().min().copied()?, liked.iter().max().copied()?);
    let scored = candidates.iter().enumerate().map(|(place, index)| {
        let machine = &machines[*index];
        let score = AFFINITY_WEIGHT * (TOP * preferred[place] / most_preferred)
            + TAINT_WEIGHT * (TOP - TOP * unwanted[place] / most_unwanted)
            + SPREAD_WEIGHT
                * crowds[place]
                    .map_or(0, |crowd| TOP * (most_crowded + least_crowded - crowd) / most_crowded)
            + NEIGHBOURS_WEIGHT * (TOP * (liked[place] - least_liked) / (most_liked - least_liked).max(1))
            + LEAST_ALLOCATED_WEIGHT * least_allocated(demand, machine)
            + BALANCE_WEIGHT * balance(demand, machine)
            + IMAGE_WEIGHT * image_locality(demand, machine);
        (score, std::cmp::Reverse(machine.pods.len()), turn(demand, machine), *index)
    });
    scored.max().map(|(.., index)| index)
}

fn count(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// How many pods of its kind a pod would find: by the constraints that it states as wishes, and by its owner
/// if it states none.
/// `None` where it is not wished for at all.
fn crowd(demand: &Demand, machine: &Machine, preferences: &Preferences<'_>) -> Option<i64> {
    if preferences.are_of_spread() {
        preferences.crowd(machine)
    } else {
        Some(count(siblings(demand, machine)))
    }
}

/// Pods of the same controller that are there already.
fn siblings(demand: &Demand, machine: &Machine) -> usize {
    let Some(owner) = &demand.controller_uid else { return 0 };
    machine.pods.iter().filter(|pod| pod.controller_uid.as_ref() == Some(owner)).count()
}

/// The share of CPUs and memory, in percent, that would be used.
fn usage(demand: &Demand, machine: &Machine) -> (i64, i64) {
    let share = |used: i64, more: i64, name: &str| {
        let offered = machine.offers.get(name).copied().unwrap_or(0);
        let used = i128::from(used) + i128::from(more);
        let percent =
            if offered > 0 { used * i128::from(TOP) / i128::from(offered) } else { i128::from(TOP) };
        i64::try_from(percent).unwrap_or(TOP).clamp(0, TOP)
    };
    (
        share(machine.assumed_cpu, demand.assumed_cpu, "cpu"),
        share(machine.assumed_memory, demand.assumed_memory, "memory"),
    )
}

fn least_allocated(demand: &Demand, machine: &Machine) -> i64 {
    let (cpu, memory) = usage(demand, machine);
    TOP - (cpu + memory) / 2
}

/// Full marks when CPUs and memory are used up alike: neither is then left over without the other.
fn balance(demand: &Demand, machine: &Machine) -> i64 {
    let (cpu, memory) = usage(demand, machine);
    TOP - (cpu - memory).abs()
}

/// The share of the pod's images that need no pull.
fn image_locality(demand: &Demand, machine: &Machine) -> i64 {
    let there = demand.images.iter().filter(|image| machine.images.contains(*image)).count();
    let all = demand.images.len().max(1);
    i64::try_from(there * 100 / all).unwrap_or(0)
}

/// Spreads equal choices over the nodes without chance: FNV-1a of pod and node.
fn turn(demand: &Demand, machine: &Machine) -> u64 {
    let uid = demand.pod.metadata.uid.as_deref().unwrap_or_default();
    let bytes = uid.bytes().chain(machine.name.bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}
