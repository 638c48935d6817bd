//! A cluster without time: a store, all controllers, the scheduler and an agent that plays with the pods.
//!
//! It takes one small step after another, in any order that a seed gives, so that tests can ask after each step
//! whether anything is broken that a user relies on.

use super::node::{NodeConfig, NodeReport, reconcile_nodes};
use super::pods;
use super::{Controller, Note, Plan, Settings, controllers, deletion};
use crate::scheduler::{Lead, Round, schedule};
use crate::state::{Expect, Key, Revision, Store, Txn, Write, resource_of};
use k8s_openapi::api::core::v1::{Pod, ResourceQuota};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What a pod's program does once it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Act {
    Serve,
    Succeed,
    Fail(i32),
    /// It does not even come up.
    Hang,
}

/// Numbers that look random and are the same for the same seed.
#[derive(Clone, Debug)]
pub(crate) struct Dice(pub u64);

impl Dice {
    pub(crate) fn roll(&mut self, sides: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % sides.max(1)
    }
}

/// The node controller has marked the pod, which its agent undoes when it is back.
fn was_unreachable(pod: &Pod) -> bool {
    pods::condition(pod, "Ready").is_some_and(|ready| ready.reason.as_deref() == Some("NodeUnreachable"))
}

pub(crate) struct World {
    pub store: Store,
    pub now: Time,
    pub notes: Vec<Note>,
    pub reports: BTreeMap<String, NodeReport>,
    pub(crate) dice: Dice,
    pub config: NodeConfig,
    controllers: Vec<Box<dyn Controller>>,
    queue: BTreeSet<(usize, Key)>,
    due: BTreeMap<(usize, Key), Time>,
    seen: Revision,
    nodes_dirty: bool,
    nodes_due: Option<Time>,
    round: Round,
    /// The last plan of a scheduler that started anew, after the revision and time that it is for.
    anew: Option<(Revision, Time, Plan)>,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut world = Self {
            store: Store::default(),
            now: Time(Timestamp::from_second(1_700_000_000).unwrap()),
            notes: Vec::new(),
            reports: BTreeMap::new(),
            dice: Dice(seed),
            config: NodeConfig::default(),
            controllers: controllers(&Settings::default()),
            queue: BTreeSet::new(),
            due: BTreeMap::new(),
            seen: Revision::default(),
            nodes_dirty: false,
            nodes_due: None,
            round: Round::default(),
            anew: None,
        };
        world.queue_all();
        world
    }

    pub(crate) fn with_nodes(seed: u64, count: usize) -> Self {
        let mut world = Self::new(seed);
        for number in 0..count {
            world.join(&format!("desk-{number}"));
        }
        world.reconcile_nodes();
        world
    }

    /// The same nodes and time with another store, as a new leader finds it.
    pub(crate) fn with_store(&self, store: Store) -> Self {
        let (now, reports) = (self.now.clone(), self.reports.clone());
        let mut world = Self { seen: store.revision(), store, now, reports, ..Self::new(self.dice.0) };
        world.queue_all();
        world
    }

    /// Queues every key of every controller, as a leader does when it begins.
    fn queue_all(&mut self) {
        for (index, controller) in self.controllers.iter().enumerate() {
            self.queue.extend(controller.all(&self.store).into_iter().map(|key| (index, key)));
        }
    }

    pub(crate) fn join(&mut self, name: &str) {
        let report = NodeReport {
            name: name.into(),
            peer: format!("peer-{name}"),
            alive: true,
            ready: true,
            cpu_millis: 16_000,
            memory_bytes: 64 << 30,
            storage_bytes: Some(500 << 30),
            pods: 110,
            arch: "amd64".into(),
            addresses: vec![format!("10.0.0.{}", self.reports.len() + 1)],
            api_port: 6443,
            ..NodeReport::default()
        };
        self.reports.insert(name.into(), report);
        self.nodes_dirty = true;
    }

    /// Switches a desktop off, long enough ago that its pods are given up.
    pub(crate) fn kill_node(&mut self, name: &str) {
        if let Some(report) = self.reports.get_mut(name) {
            report.alive = false;
            report.since = Duration::from_secs(5);
        }
        self.nodes_dirty = true;
    }

    /// Its daemon lives on and answers.
    pub(crate) fn kill_engine(&mut self, name: &str) {
        if let Some(report) = self.reports.get_mut(name) {
            report.ready = false;
        }
        self.nodes_dirty = true;
    }

    pub(crate) fn revive_node(&mut self, name: &str) {
        if let Some(report) = self.reports.get_mut(name) {
            report.alive = true;
            report.since = Duration::ZERO;
        }
        self.nodes_dirty = true;
    }

    pub(crate) fn reconcile_nodes(&mut self) {
        let reports: Vec<NodeReport> = self.reports.values().cloned().collect();
        let plan = reconcile_nodes(&self.store, &reports, &self.now, &self.config);
        self.nodes_due = plan.requeue_after.map(|wait| Time(self.now.0.checked_add(wait).unwrap()));
        self.nodes_dirty = false;
        self.apply(plan);
    }

    /// Creates an object as the API would.
    pub(crate) fn create<T: k8s_openapi::Resource>(
        &mut self,
        namespace: &str,
        name: &str,
        rest: Value,
    ) -> Key {
        let key = Key::of::<T>(namespace, name);
        let mut value = rest;
        value["apiVersion"] = json!(T::API_VERSION);
        value["kind"] = json!(T::KIND);
        for (field, given) in [
            ("name", json!(name)),
            ("uid", json!(format!("uid-{}-{}", name, self.store.revision()))),
            ("creationTimestamp", serde_json::to_value(&self.now).unwrap()),
            ("generation", json!(1)),
        ] {
            value["metadata"][field] = given;
        }
        if !namespace.is_empty() {
            value["metadata"]["namespace"] = json!(namespace);
        }
        self.txn(Write::put(key.clone(), value, Expect::Absent).into());
        key
    }

    /// Changes an object as a client would.
    pub(crate) fn edit(&mut self, key: &Key, edit: impl FnOnce(&mut Value)) {
        let object = self.store.get(key).unwrap().clone();
        let write = super::loaded::edit_object(key, &object, |value| {
            edit(value);
            super::loaded::bump_generation(value);
        });
        self.txn(write.into());
    }

    /// Changes the image of the first container of a workload's template.
    pub(crate) fn set_image(&mut self, key: &Key, image: &str) {
        self.edit(key, |value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image));
    }

    /// Writes an object's status, as its agent or controller would.
    pub(crate) fn set_status(&mut self, key: &Key, status: Value) {
        let uid = self.store.get(key).unwrap().uid().to_owned();
        self.txn(Write::Status { key: key.clone(), uid, status, seen: None }.into());
    }

    /// Creates a ResourceQuota in the namespace `default`.
    pub(crate) fn quota(&mut self, name: &str, hard: Value) -> Key {
        self.create::<ResourceQuota>("default", name, json!({"metadata": {}, "spec": {"hard": hard}}))
    }

    pub(crate) fn delete(&mut self, key: &Key) {
        let object = self.store.get(key).unwrap().clone();
        if let Some(write) = deletion::delete(key, &object, deletion::Grace::AsSpecified, &self.now) {
            self.txn(write.into());
        }
    }

    pub(crate) fn txn(&mut self, txn: Txn) {
        // A refusal is part of the game: somebody was faster, and the key comes round again.
        if self.store.apply(&txn).is_err() {
            self.queue_all();
        }
        let changes = self.store.changes_after(self.seen).unwrap();
        self.seen = self.store.revision();
        for change in changes {
            self.nodes_dirty |= change.key.resource.as_str() == "nodes";
            for (index, controller) in self.controllers.iter().enumerate() {
                self.queue
                    .extend(controller.concerned(&self.store, &change).into_iter().map(|key| (index, key)));
            }
        }
    }

    fn apply(&mut self, plan: Plan) {
        let (apart, told): (Vec<Txn>, Vec<Option<Note>>) = plan.apart.into_iter().unzip();
        assert!(!plan.events.iter().any(|note| note.reason == Note::INTERNAL_ERROR), "{:?}", plan.events);
        self.notes.extend(plan.events.into_iter().chain(told.into_iter().flatten()));
        plan.writes.into_iter().chain(apart).for_each(|txn| self.txn(txn));
    }

    /// One controller reconciles one key; `false` if none has anything to do.
    pub(crate) fn reconcile_one(&mut self) -> bool {
        let ready: Vec<_> = self.queue.iter().cloned().collect();
        if ready.is_empty() {
            return false;
        }
        let (index, key) = ready[self.dice.roll(ready.len())].clone();
        self.queue.remove(&(index, key.clone()));
        self.due.remove(&(index, key.clone()));
        let plan = self.controllers[index].reconcile(&self.store, &key, &self.now);
        // A new instance has no index from earlier calls.
        let again = controllers(&Settings::default())[index].reconcile(&self.store, &key, &self.now);
        assert_eq!(plan, again, "the same input gives the same plan");
        if let Some(wait) = plan.requeue_after {
            let at = Time(self.now.0.checked_add(wait).unwrap());
            self.due.insert((index, key), at);
        }
        self.apply(plan);
        self.wake();
        true
    }

    fn wake(&mut self) {
        let now = self.now.clone();
        let (due, later) = std::mem::take(&mut self.due).into_iter().partition(|(_, at)| *at <= now);
        self.due = later;
        let due: BTreeMap<_, _> = due;
        self.queue.extend(due.into_keys());
        self.nodes_dirty |= self.nodes_due.as_ref().is_some_and(|due| *due <= self.now);
    }

    pub(crate) fn advance(&mut self, seconds: i64) {
        self.now = super::instant::after(&self.now, seconds);
        self.wake();
    }

    pub(crate) fn schedule(&mut self) {
        let fencing = Lead { group: "g".into(), epoch: 1, term: 2 };
        let run = |round: &mut Round| schedule(&self.store, &BTreeMap::new(), &fencing, &self.now, round);
        let revision = self.store.revision();
        self.anew.take_if(|(then, at, _)| *then != revision || *at != self.now);
        let (.., anew) =
            self.anew.get_or_insert_with(|| (revision, self.now.clone(), run(&mut Round::default())));
        self.round.finish();
        let plan = run(&mut self.round);
        assert_eq!(*anew, plan, "following the changes gives the same plan as starting anew");
        self.apply(plan);
    }

    pub(crate) fn pods(&self) -> Vec<(Key, Pod)> {
        let pods = self.store.list(&resource_of::<Pod>(), None);
        pods.map(|(key, object)| (key, (*object.typed::<Pod>().unwrap()).clone())).collect()
    }

    /// The image of each pod's first container.
    pub(crate) fn images(&self) -> Vec<String> {
        let image = |pod: &Pod| pod.spec.as_ref().unwrap().containers[0].image.clone().unwrap();
        self.pods().iter().map(|(_, pod)| image(pod)).collect()
    }

    /// The agent of one pod takes one step; `false` if no agent has anything to do.
    pub(crate) fn agent_one(&mut self, act: &mut dyn FnMut(&Pod) -> Act) -> bool {
        let alive = |pod: &Pod| {
            let node = pods::node_of(pod).and_then(|node| self.reports.get(node));
            node.is_some_and(|report| report.alive && report.ready)
        };
        let mut open = Vec::new();
        let stored = self.store.list(&resource_of::<Pod>(), None);
        let pods = stored.map(|(key, object)| (key, object.typed::<Pod>().unwrap()));
        for (key, pod) in pods.filter(|(_, pod)| alive(pod)) {
            let act = act(&pod);
            let runs = pods::phase(&pod) == "Running";
            let is_idle = act == Act::Hang || (runs && act == Act::Serve);
            let done = pods::is_finished(&pod) || (is_idle && !was_unreachable(&pod));
            let done = if pods::is_terminating(&pod) {
                deletion::finish(&key, self.store.get(&key).unwrap()).is_none()
            } else {
                done
            };
            if !done {
                open.push((key, pod, act));
            }
        }
        if open.is_empty() {
            return false;
        }
        let (key, pod, act) = open.swap_remove(self.dice.roll(open.len()));
        if pods::is_terminating(&pod) {
            let object = self.store.get(&key).unwrap().clone();
            deletion::finish(&key, &object).into_iter().for_each(|write| self.txn(write.into()));
            return true;
        }
        let now = serde_json::to_value(&self.now).unwrap();
        let mut status = serde_json::to_value(&pod.status).unwrap();
        if pods::phase(&pod) == "Pending" || was_unreachable(&pod) {
            status["phase"] = json!("Running");
            status["conditions"] = json!([{"type": "Ready", "status": "True", "lastTransitionTime": now}]);
        } else {
            let code = if let Act::Fail(code) = act { code } else { 0 };
            status["phase"] = json!(if code == 0 { "Succeeded" } else { "Failed" });
            status["conditions"] = json!([{"type": "Ready", "status": "False", "lastTransitionTime": now}]);
            let ended = json!({"exitCode": code, "finishedAt": now});
            status["containerStatuses"] = json!([{
                "name": "main", "image": "i", "imageID": "", "ready": false, "restartCount": 0,
                "state": {"terminated": ended}
            }]);
        }
        self.set_status(&key, status);
        true
    }

    /// One small step of whatever the dice choose; `false` when all is quiet.
    pub(crate) fn step(&mut self, act: &mut dyn FnMut(&Pod) -> Act) -> bool {
        if self.nodes_dirty {
            self.reconcile_nodes();
            return true;
        }
        let first = self.dice.roll(3);
        for turn in 0..3 {
            let did = match (first + turn) % 3 {
                0 => self.reconcile_one(),
                1 => {
                    let before = self.store.revision();
                    self.schedule();
                    self.store.revision() != before
                }
                _ => self.agent_one(act),
            };
            if did {
                return true;
            }
        }
        false
    }

    /// Steps until all is quiet, checking after each.
    pub(crate) fn settle(&mut self, act: &mut dyn FnMut(&Pod) -> Act, check: &mut dyn FnMut(&Self)) {
        for _ in 0..STEP_LIMIT {
            if !self.step(act) {
                return;
            }
            check(self);
        }
        panic!("the cluster does not come to rest");
    }

    pub(crate) fn run(&mut self) {
        self.settle(&mut |_| Act::Serve, &mut |_| ());
    }

    pub(crate) fn value(&self, key: &Key) -> &Value {
        self.store.get(key).unwrap().value()
    }

    pub(crate) fn said(&self, reason: &str) -> Vec<&str> {
        let notes = self.notes.iter().filter(|note| note.reason == reason);
        notes.map(|note| note.message.as_str()).collect()
    }
}

/// A cluster that takes more steps than this goes round in circles.
const STEP_LIMIT: usize = 20_000;
