//! One term of acting, without waiting: what is due when, and what becomes of plans. Pure.
//!
//! Times are counted from when the turn began. Whoever calls brings the store, what gossip says and the wall clock, and
//! says what became of each proposal.

use super::queue::Queue;
use crate::claims;
use crate::controller::node::{NodeConfig, NodeReport, reconcile_nodes};
use crate::controller::{self, Controller, Note, Plan, Settings};
use crate::scheduler::{self, Lead, Round};
use crate::state::{Change, Expired, Key, Seen, Store, Txn, resource_of};
use gaggle_common::panics::contain;
use k8s_openapi::api::core::v1::{Event, Namespace, ResourceQuota, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Keys reconciled between two looks at what changed: enough to fill a batch, few enough to stay responsive.
const KEYS_PER_ROUND: usize = 256;
/// Writes planned between two looks, give or take one plan: the store is locked meanwhile, and the leader's leases wait for it.
const WRITES_PER_ROUND: usize = 1000;
/// After a refused or unanswered write a key is tried again after this, doubling to `RETRY_MAX`.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// The nodes are reconciled with each new report, and at least this often.
pub(super) const NODES_EVERY: Duration = Duration::from_secs(1);
/// Unschedulable pods are looked at again when something changed, and at least this often.
const PENDING_EVERY: Duration = Duration::from_secs(30);

/// What a plan is of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The controller (by index) and the key, which is to be looked at again.
    Key(usize, Key),
    /// One placement of a pod.
    Placement,
    /// What membership reports: looked at again soon anyhow.
    Nodes,
}

/// What one plan wants.
#[derive(Debug)]
pub struct Proposal {
    /// What produced the plan.
    pub origin: Origin,
    /// Transactions that rest on each other, to be proposed in order until one does not happen.
    pub txns: Vec<Txn>,
    /// Those that follow side by side when all of these have happened, with what to tell of each.
    pub apart: Vec<(Txn, Option<Note>)>,
    /// What to tell of when those in order have happened.
    pub notes: Vec<Note>,
}

/// What is to be proposed, and what to tell of anyhow.
#[derive(Debug, Default)]
pub struct Planned {
    /// The writes of the plans.
    pub proposals: Vec<Proposal>,
    /// Events to emit whether or not any write succeeds.
    pub notes: Vec<Note>,
}

/// The runner's state for one term of leadership: the controllers, their work queue and the timers.
pub struct Turn {
    fencing: Lead,
    controllers: Vec<Box<dyn Controller>>,
    queue: Queue,
    seen: Seen,
    /// Something changed that may let a pending pod be placed.
    placement_stale: bool,
    next_placement: Duration,
    /// How far the look at pending pods has come.
    round: Round,
    next_nodes: Duration,
    /// Events about panics outside any plan. They go out with the next plans.
    panics: Vec<Note>,
}

impl Turn {
    /// A turn that begins now.
    pub fn new(store: &Store, lead: &Lead, settings: &Settings) -> Self {
        Self {
            fencing: lead.clone(),
            controllers: controller::controllers(settings),
            queue: Queue::default(),
            seen: store.seen(),
            placement_stale: true,
            next_placement: Duration::ZERO,
            round: Round::default(),
            next_nodes: Duration::ZERO,
            panics: Vec::new(),
        }
    }

    /// Adds controllers of other crates. Call it before [`Turn::start_over`].
    pub(crate) fn add_controllers(&mut self, controllers: Vec<Box<dyn Controller>>) {
        self.controllers.extend(controllers);
    }

    /// Every key of every controller: at the start of a term, and when history was lost.
    pub fn start_over(&mut self, store: &Store, now: Duration) {
        self.seen = store.seen();
        for (index, controller) in self.controllers.iter().enumerate() {
            match contain("", || controller.all(store)) {
                Ok(keys) => keys.into_iter().for_each(|key| self.queue.add(index, key, now)),
                Err(panic) => self.panics.push(Note::panicked(&cluster(), controller.name(), &panic)),
            }
        }
        self.placement_stale = true;
    }

    /// Queues the keys that the store's new changes concern. Starts over if the history has expired.
    pub fn take_changes(&mut self, store: &Store, now: Duration) {
        let changes = match store.changes_since(self.seen) {
            Ok(changes) => changes,
            Err(Expired { .. }) => return self.start_over(store, now),
        };
        let Some(last) = changes.last() else { return };
        self.seen.revision = last.revision;
        for change in &changes {
            self.placement_stale |= concerns_placement(change);
            // Whose pods were forbidden for want of it need not wait any longer.
            if change.key.resource == resource_of::<ServiceAccount>() && change.object.is_some() {
                self.queue.hasten(&change.key.namespace, now);
            }
            for (index, controller) in self.controllers.iter().enumerate() {
                match contain("", || controller.concerned(store, change)) {
                    Ok(keys) => keys.into_iter().for_each(|key| self.queue.wake(index, key, now)),
                    // An Event about an Event could cause the next one.
                    Err(_) if change.key.resource == resource_of::<Event>() => {}
                    Err(panic) => self.panics.push(Note::panicked(&change.key, controller.name(), &panic)),
                }
            }
        }
    }

    /// Gossip says something new of the members.
    pub(crate) fn nodes_changed(&mut self, now: Duration) {
        self.next_nodes = now;
    }

    /// Whether the periodic reconciliation of Nodes is due.
    pub fn nodes_are_due(&self, now: Duration) -> bool {
        now >= self.next_nodes
    }

    /// What the members need.
    pub fn nodes(
        &mut self,
        store: &Store,
        reports: &[NodeReport],
        config: &NodeConfig,
        time: &Time,
        now: Duration,
    ) -> Planned {
        self.next_nodes = now + NODES_EVERY;
        // This turn has been acting without a break.
        let config = NodeConfig { acting_for: now, ..*config };
        let plan =
            Plan::contained(&cluster(), "node-controller", || reconcile_nodes(store, reports, time, &config));
        if let Some(after) = plan.requeue_after {
            self.next_nodes = self.next_nodes.min(now + after);
        }
        self.sort(vec![(Origin::Nodes, plan)], now)
    }

    /// What the keys need that are due. Of plans that charge the same quota one goes on: the others were made from the
    /// same count, would be refused, and would back off together; they are made anew in the next round.
    pub fn reconcile(&mut self, store: &Store, time: &Time, now: Duration) -> Planned {
        let mut charged = BTreeSet::new();
        let (mut plans, mut writes) = (Vec::new(), 0);
        for (index, key) in self.queue.take(KEYS_PER_ROUND, now) {
            if writes >= WRITES_PER_ROUND {
                self.queue.add(index, key, now);
                continue;
            }
            let controller = &self.controllers[index];
            let plan = Plan::contained(&key, controller.name(), || controller.reconcile(store, &key, time));
            let charges = quotas_of(&plan);
            if charges.iter().any(|quota| charged.contains(quota)) {
                self.queue.add(index, key, now);
                continue;
            }
            charged.extend(charges);
            let cooldown = contain("", || controller.cooldown(store, &key, &plan));
            self.queue.cool(index, &key, now, cooldown.unwrap_or_default());
            let txns = plan.writes.iter().chain(plan.apart.iter().map(|(txn, _)| txn));
            writes += txns.map(|txn| txn.writes.len()).sum::<usize>();
            plans.push((Origin::Key(index, key), plan));
        }
        self.sort(plans, now)
    }

    /// Whether the scheduler should run: a relevant object has changed, or its timer has expired.
    pub fn placement_is_due(&self, now: Duration) -> bool {
        self.placement_stale || now >= self.next_placement
    }

    /// Where pending pods go, or the first of them; the rest is due at once.
    pub fn place(
        &mut self,
        store: &Store,
        images: &BTreeMap<String, BTreeSet<String>>,
        time: &Time,
        now: Duration,
    ) -> Planned {
        self.take_changes(store, now);
        // Who was looked at in vain before something changed is looked at again, but not before the round is over.
        self.placement_stale &= self.round.is_under_way();
        let plan = contain("", || scheduler::schedule(store, images, &self.fencing, time, &mut self.round));
        let plan = plan.unwrap_or_else(|panic| {
            self.round = Round::default();
            self.placement_stale = false;
            Plan { events: vec![Note::panicked(&cluster(), "default-scheduler", &panic)], ..Plan::default() }
        });
        self.next_placement =
            if self.placement_stale { now } else { now + plan.requeue_after.unwrap_or(PENDING_EVERY) };
        self.sort(one_by_one(plan), now)
    }

    pub(crate) fn has_ready(&self, now: Duration) -> bool {
        self.queue.has_ready(now)
    }

    /// When to go on at the latest although nothing changes.
    pub(crate) fn next_due(&self) -> Duration {
        let due = self.queue.next_due().unwrap_or(self.next_nodes);
        due.min(self.next_nodes).min(self.next_placement)
    }

    fn sort(&mut self, plans: Vec<(Origin, Plan)>, now: Duration) -> Planned {
        let mut planned = Planned { proposals: Vec::new(), notes: std::mem::take(&mut self.panics) };
        for (origin, plan) in plans {
            if let (Origin::Key(index, key), Some(after)) = (&origin, plan.requeue_after) {
                self.queue.add(*index, key.clone(), now + after);
            }
            if !plan.writes.is_empty() || !plan.apart.is_empty() {
                let Plan { writes: txns, apart, events: notes, .. } = plan;
                planned.proposals.push(Proposal { origin, txns, apart, notes });
                continue;
            }
            planned.notes.extend(plan.events);
            self.happened(&origin);
        }
        planned
    }

    /// All that a plan wanted has happened.
    pub fn happened(&mut self, origin: &Origin) {
        if let Origin::Key(index, key) = origin {
            self.queue.settled(*index, key);
        }
    }

    /// A write was refused (somebody was faster) or not answered: it is planned again.
    pub fn refused(&mut self, origin: Origin, now: Duration) {
        match origin {
            Origin::Key(index, key) => self.queue.retry(index, key, now, RETRY_MIN, RETRY_MAX),
            Origin::Placement => self.next_placement = now + RETRY_MIN,
            Origin::Nodes => {}
        }
    }
}

/// The object that gets the Event of a panic that no single object caused.
fn cluster() -> Key {
    Key::of::<Namespace>("", "kube-system")
}

/// Placements do not rest on each other: each is proposed, and told of, by itself, so that they share a batch and
/// one that is refused holds up no other.
fn one_by_one(plan: Plan) -> Vec<(Origin, Plan)> {
    let mut events: BTreeMap<Key, Vec<Note>> = BTreeMap::new();
    for note in plan.events {
        events.entry(note.about.clone()).or_default().push(note);
    }
    let mut plans: Vec<(Origin, Plan)> = Vec::with_capacity(plan.writes.len());
    for txn in plan.writes {
        let told = txn.writes.iter().filter_map(|write| events.remove(write.key())).flatten().collect();
        plans.push((Origin::Placement, Plan { writes: vec![txn], events: told, ..Plan::default() }));
    }
    let rest = events.into_values().flatten().collect();
    plans.push((Origin::Placement, Plan { events: rest, ..Plan::default() }));
    plans
}

/// The quotas that a plan writes to.
fn quotas_of(plan: &Plan) -> BTreeSet<Key> {
    let quotas = resource_of::<ResourceQuota>();
    let writes = plan.writes.iter().flat_map(|txn| &txn.writes);
    writes.map(|write| write.key()).filter(|key| key.resource == quotas).cloned().collect()
}

fn concerns_placement(change: &Change) -> bool {
    matches!(change.key.resource.as_str(), "pods" | "nodes")
        || [claims::CLAIMS, claims::VOLUMES, claims::CLASSES, crate::images::BUILDS]
            .contains(&change.key.resource)
}

#[cfg(test)]
mod tests;
