//! Running tasks beside their input.
//!
//! A task goes to the node with room that holds the most of its input. If all nodes that hold more than half are busy, it
//! lets the pods behind it go first. A node that has found no local task of a run for about as long as the transfer would
//! take then accepts any.

use super::cluster::Machine;
use super::demand::Demand;
use super::filter;
use super::inputs::{Inputs, Sample};
use super::shares::Share;
use crate::state::Key;
use crate::storage::{Hash, NodeId};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Fewer bytes are not worth a worse spread.
const MIN_BYTES: u64 = 1 << 20;
/// What a transfer is taken to get of a link that it shares.
const BYTES_PER_SECOND: f64 = 4e6;
const MAX_WAIT: Duration = Duration::from_secs(10);
/// Pods that one round passes over.
const MAX_PASSED_OVER: usize = 256;
/// No change of a pod or node says that a wait is over. The pause grows with the pods that lack their input.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(200);
const BLOCKED_PER_PAUSE: usize = 100;
/// A node's wait starts again if the run has not been offered to it for this long.
const FORGET_AFTER: Duration = Duration::from_secs(60);
const MAX_CACHED_PIECES: usize = 65_536;

#[derive(Clone, Debug)]
struct Idle {
    since: Time,
    offered: Time,
}

/// What the scheduler remembers. A new leader starts without it.
#[derive(Clone, Debug, Default)]
pub(super) struct Locality {
    /// Nodes that have had room for a run, but no local task of it.
    idle: BTreeMap<(Share, String), Idle>,
    /// Nodes that have run a task without a copy of its input, which their cache probably has now.
    cached: BTreeMap<Hash, BTreeSet<NodeId>>,
    /// When pods were last found without their input.
    blocked: BTreeMap<Key, Time>,
    /// The pods of this round that wait for their input or for a node that has it.
    pub waiting: BTreeSet<Key>,
    passed_over: usize,
}

/// A pod whose turn it is.
pub(super) struct Applicant<'a> {
    pub demand: &'a Demand,
    pub share: &'a Share,
    pub inputs: &'a Inputs,
}

/// It is not placed in this round.
pub(super) struct PassedOver;

fn age(then: &Time, now: &Time) -> Duration {
    now.0.duration_since(then.0).unsigned_abs()
}

impl Applicant<'_> {
    /// Replicas are spread instead, and a pod's own preferences go first.
    pub(super) fn follows_its_input(&self) -> bool {
        let is_task_without_preferences = self.demand.spec().is_some_and(|spec| {
            matches!(spec.restart_policy.as_deref(), Some("Never" | "OnFailure"))
                && spec.affinity.is_none()
                && spec.topology_spread_constraints.is_none()
        });
        is_task_without_preferences && self.inputs.bytes() >= MIN_BYTES
    }

    fn requests_cpu(&self) -> bool {
        self.demand.requests.get("cpu").is_some_and(|millis| *millis > 0)
    }
}

impl Locality {
    fn local_bytes(&self, inputs: &Inputs, machine: &Machine) -> u64 {
        let Some(id) = machine.id else { return 0 };
        let is_here = |sample: &&Sample| {
            sample.holders.contains(&id)
                || self.cached.get(&sample.hash).is_some_and(|nodes| nodes.contains(&id))
        };
        inputs.samples.iter().filter(is_here).map(|sample| sample.bytes).sum()
    }

    fn is_local(&self, inputs: &Inputs, machine: &Machine) -> bool {
        2 * self.local_bytes(inputs, machine) > inputs.bytes()
    }

    /// Reduces the nodes that fit a pod. `crowded` are those that would fit it if pods ended.
    pub(super) fn narrow(
        &mut self,
        pod: &Applicant,
        machines: &[Machine],
        candidates: &mut Vec<usize>,
        crowded: &[usize],
        now: &Time,
    ) -> Result<(), PassedOver> {
        if candidates.is_empty() || !pod.follows_its_input() {
            return Ok(());
        }
        let held = |locality: &Self, index: &usize| {
            let machine = &machines[*index];
            // Pods without a request always fit, and would pile up beside their input.
            let cores = machine.offers.get("cpu").map_or(0, |millis| millis / 1000);
            let is_suitable = (pod.requests_cpu() || (machine.pods.len() as i64) < cores)
                && filter::intolerable_preferences(pod.demand, machine) == 0;
            if is_suitable { locality.local_bytes(pod.inputs, machine) } else { 0 }
        };
        let holds_majority = |index: &usize| 2 * held(self, index) > pod.inputs.bytes();
        // A pod with a priority would later have to preempt those that overtake it.
        let may_wait = pod.demand.priority() <= 0 && self.passed_over < MAX_PASSED_OVER;
        if may_wait && !candidates.iter().any(holds_majority) && crowded.iter().any(holds_majority) {
            self.keep_idle(pod, machines, candidates, now)?;
        }
        let most = candidates.iter().map(|index| held(self, index)).max().unwrap_or(0);
        if 2 * most > MIN_BYTES {
            candidates.retain(|index| most - held(self, index) < MIN_BYTES.min(most));
        }
        Ok(())
    }

    /// Keeps the nodes that have waited long enough for a local task.
    fn keep_idle(
        &mut self,
        pod: &Applicant,
        machines: &[Machine],
        candidates: &mut Vec<usize>,
        now: &Time,
    ) -> Result<(), PassedOver> {
        let patience = MAX_WAIT.min(Duration::from_secs_f64(pod.inputs.bytes() as f64 / BYTES_PER_SECOND));
        candidates.retain(|index| {
            let idle = self.idle.entry((pod.share.clone(), machines[*index].name.clone()));
            let idle = idle.or_insert_with(|| Idle { since: now.clone(), offered: now.clone() });
            idle.offered = now.clone();
            age(&idle.since, now) >= patience
        });
        if candidates.is_empty() {
            self.passed_over += 1;
            self.waiting.insert(pod.demand.key.clone());
            return Err(PassedOver);
        }
        Ok(())
    }

    pub(super) fn placed(&mut self, pod: &Applicant, machine: &Machine) {
        let Some(id) = machine.id.filter(|_| pod.inputs.bytes() >= MIN_BYTES) else { return };
        if self.is_local(pod.inputs, machine) {
            self.idle.remove(&(pod.share.clone(), machine.name.clone()));
            return;
        }
        if self.cached.len() >= MAX_CACHED_PIECES {
            self.cached.clear();
        }
        for sample in &pod.inputs.samples {
            self.cached.entry(sample.hash).or_default().insert(id);
        }
    }

    fn pause(&self) -> Duration {
        LOOK_AGAIN_AFTER * (1 + self.blocked.len() / BLOCKED_PER_PAUSE) as u32
    }

    pub(super) fn note_blocked(&mut self, pod: &Key, now: &Time) {
        self.blocked.insert(pod.clone(), now.clone());
        self.waiting.insert(pod.clone());
    }

    /// Whether a pod has just been found without its input, and so is skipped in this round.
    pub(super) fn skips(&mut self, pod: &Key, now: &Time) -> bool {
        let is_recent = self.blocked.get(pod).is_some_and(|found| age(found, now) < self.pause());
        self.waiting.extend(is_recent.then(|| pod.clone()));
        is_recent
    }

    /// Ends a round. Returns when the next is due although nothing changes.
    pub(super) fn finish(&mut self, now: &Time) -> Option<Duration> {
        let waiting = std::mem::take(&mut self.waiting);
        self.blocked.retain(|pod, _| waiting.contains(pod));
        self.idle.retain(|_, idle| age(&idle.offered, now) < FORGET_AFTER);
        match std::mem::take(&mut self.passed_over) {
            0 => (!waiting.is_empty()).then(|| self.pause()),
            _ => Some(LOOK_AGAIN_AFTER),
        }
    }
}

#[cfg(test)]
mod tests;
