//! Holding a node's free room for a large pod, which a queue of small tasks would otherwise keep from ever fitting.
//!
//! Room is held only against tasks (pods of Jobs and Workflows), only against a user or run that would still have the
//! larger share afterwards, and only on a node where the end of such tasks frees enough. Nothing is remembered between
//! calls: the node that is closest to fitting stays the closest.

use super::cluster::{Cluster, Machine};
use super::demand::{Demand, add};
use super::filter;
use super::shares::{Share, Turns};
use crate::controller::pods;
use std::sync::Arc;

/// Pods that one call considers, which bounds its work and the nodes that are held.
const MAX_WAITING: usize = 4;

/// A pod that fits nowhere only because of other pods.
pub(super) struct Crowded {
    pub demand: Arc<Demand>,
    /// The machines that could run it, by index.
    pub machines: Vec<usize>,
}

/// The crowded pods for which no room is held yet, in their turn.
#[derive(Default)]
pub(super) struct Holds {
    waiting: Vec<(Share, Crowded)>,
    seen: usize,
}

impl Holds {
    pub(super) fn add(&mut self, share: &Share, pod: Crowded) {
        if self.seen < MAX_WAITING && !pod.machines.is_empty() {
            self.seen += 1;
            self.waiting.push((share.clone(), pod));
        }
    }

    /// Holds room that `task`, whose turn it is, would take from a pod before it.
    pub(super) fn hold_against(
        &mut self,
        task: &Demand,
        share: &Share,
        turns: &Turns,
        cluster: &mut Cluster,
    ) {
        self.waiting.retain(|(other, Crowded { demand, machines })| {
            if !pods::is_batch(&task.pod) || turns.lead(share, other) < demand.assumed_cpu {
                return true;
            }
            let waits = machines.iter().filter_map(|index| {
                let machine = &cluster.machines[*index];
                cluster.compared(machine.pods.len());
                Some((tasks_in_the_way(machine, demand, task)?, *index))
            });
            let Some((_, index)) = waits.min() else { return true };
            add(&mut cluster.machines[index].held, &demand.requests);
            false
        });
    }
}

/// How many pods like `task` must end before `demand` fits. `None` if that would not suffice: others may never end.
fn tasks_in_the_way(machine: &Machine, demand: &Demand, task: &Demand) -> Option<usize> {
    let is_like = |pod: &&Arc<Demand>| pods::is_batch(&pod.pod) && pod.requests == task.requests;
    let (like, others): (Vec<_>, Vec<_>) = machine.pods.iter().partition(is_like);
    let mut trial = machine.emptied();
    others.into_iter().for_each(|pod| trial.place(pod.clone()));
    filter::check(demand, &trial).ok()?;
    let staying = like.iter().take_while(|pod| {
        trial.place(Arc::clone(pod));
        filter::check(demand, &trial).is_ok()
    });
    Some(like.len() - staying.count())
}
