//! One reconciliation of a Job that is not over: count, decide, delete what is too much, make what is missing.

use super::super::creation::Creations;
use super::super::deletion::{self, Grace};
use super::super::loaded::{Loaded, edit_object, set, to_json, unless_empty};
use super::super::replicaset::deletion_order;
use super::super::{Note, Plan, pods};
use super::creation::{self, Place, TRACKING};
use super::finish::End;
use super::indexes::Indexes;
use super::ledger::Ledger;
use super::tally::{Groups, Streaks, Tally, is_indexed};
use super::{NAME, condition, single};
use crate::state::{Store, Write};
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobSpec, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// Pods made per plan, as Kubernetes bounds it.
const BURST: usize = 500;

pub(super) struct Sync<'a> {
    pub store: &'a Store,
    pub now: &'a Time,
    pub job: Loaded<Job>,
    pub spec: JobSpec,
    /// The pods that the ledger does not sum up, and the queued ones once [`Sync::load_queued`] was called.
    pub groups: Groups,
    ledger: &'a Ledger,
    queued_are_loaded: bool,
    /// As it will be.
    pub status: JobStatus,
    pub plan: Plan,
}

impl<'a> Sync<'a> {
    pub(super) fn new(
        store: &'a Store,
        job: Loaded<Job>,
        spec: JobSpec,
        dependents: Vec<Loaded<Pod>>,
        ledger: &'a Ledger,
        now: &'a Time,
    ) -> Self {
        let status = job.status.clone().unwrap_or_default();
        let groups = Groups::new(dependents);
        Self {
            store,
            now,
            job,
            spec,
            groups,
            ledger,
            queued_are_loaded: false,
            status,
            plan: Plan::default(),
        }
    }

    /// How many pods are active.
    pub(super) fn active(&self) -> usize {
        self.groups.active.len() + if self.queued_are_loaded { 0 } else { self.ledger.queued.len() }
    }

    /// Adds the pods that wait for a node to the active ones, because some may have to go.
    fn load_queued(&mut self) {
        if !std::mem::replace(&mut self.queued_are_loaded, true) {
            self.groups.active.extend(self.ledger.load_queued(self.store));
            self.groups.active.sort_by(|one, other| one.key.cmp(&other.key));
        }
    }

    /// Whether a queued pod has an index that needs none.
    fn has_needless_queued(&self, tally: &Tally) -> bool {
        let queued = &self.ledger.queued_indexes;
        queued.last().is_some_and(|last| last >= self.spec.completions.unwrap_or(0))
            || queued.common_with(&tally.completed) + queued.common_with(&tally.failed_indexes) > 0
            || self.groups.active.iter().filter_map(creation::index_of).any(|index| queued.contains(index))
    }

    pub(super) fn run(mut self) -> Plan {
        let suspended = self.spec.suspend == Some(true);
        if self.status.start_time.is_none() && !suspended {
            self.status.start_time = Some(self.now.clone());
        }
        self.track_adopted();
        self.release_unbound();
        let decided = self.decided();
        let failing = matches!(decided, Some(End::Failure { .. }));
        let mut tally = Tally::new(&self.spec, &self.status, &self.groups, failing);
        let end = decided.or_else(|| self.decide(&tally));
        self.record(&tally);
        if end.is_none() && single::shows_one_pod(&self.spec) {
            let notes = single::remove_disrupted(&self.job.key, &self.groups, &mut tally.releases, self.now);
            self.plan.events.extend(notes);
        }
        let mut creations = Vec::new();
        if let Some(end) = end {
            self.end(&end, tally.unfinished);
        } else if suspended {
            self.suspend();
        } else {
            self.resume();
            creations = self.manage(&tally);
        }
        if tally.unfinished {
            self.plan.requeue(Duration::ZERO);
        }
        let mut writes = std::mem::take(&mut tally.releases);
        writes.extend(creations);
        self.finish(writes)
    }

    /// Pods that were adopted are held for counting like those that were made.
    fn track_adopted(&mut self) {
        for pod in &self.groups.active {
            if !deletion::has_finalizer(&pod.object, TRACKING) {
                let mut finalizers: Vec<&str> = deletion::finalizers(&pod.object).collect();
                finalizers.push(TRACKING);
                self.plan.write(pod.edit(|value| set(value, &["metadata", "finalizers"], json!(finalizers))));
            }
        }
    }

    /// A pod that was deleted before it had a node ends nowhere, so there is nothing to count.
    fn release_unbound(&mut self) {
        for pod in self.groups.terminating.iter().filter(|pod| pods::node_of(pod).is_none()) {
            let write = deletion::without_finalizer(&pod.key, &pod.object, TRACKING);
            write.into_iter().for_each(|write| self.plan.write_apart(write, None));
        }
    }

    fn record(&mut self, tally: &Tally) {
        let count = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
        let ready = self.groups.active.iter().filter(|pod| pods::is_ready(pod)).count();
        self.status.active = unless_empty(count(self.active()));
        self.status.ready = Some(count(ready));
        self.status.terminating = Some(count(self.groups.terminating.len()));
        self.status.succeeded = unless_empty(tally.succeeded);
        self.status.failed = unless_empty(tally.failed);
        if is_indexed(&self.spec) {
            self.status.completed_indexes = unless_empty(tally.completed.to_string());
        }
        if self.spec.backoff_limit_per_index.is_some() {
            self.status.failed_indexes = Some(tally.failed_indexes.to_string());
        }
    }

    /// Stops the pods; when none is left, the Job is Complete or Failed.
    fn end(&mut self, end: &End, unfinished: bool) {
        let (target, last, reason, message) = match end {
            End::Success { reason, message } => ("SuccessCriteriaMet", "Complete", reason, message),
            End::Failure { reason, message } => ("FailureTarget", "Failed", reason, message),
        };
        self.put_condition(target, "True", reason, message);
        self.load_queued();
        for pod in self.groups.active.clone() {
            // Nothing ran where nothing was bound: such a pod need not be held for counting.
            match pods::node_of(&pod) {
                Some(_) => {
                    let write = deletion::delete(&pod.key, &pod.object, Grace::AsSpecified, self.now);
                    self.delete(&pod, write);
                }
                None => self.interrupt(&pod),
            }
        }
        if !self.groups.active.is_empty() || !self.groups.terminating.is_empty() || unfinished {
            return;
        }
        self.put_condition(last, "True", reason, message);
        let note = match end {
            End::Success { .. } => {
                self.status.completion_time = Some(self.now.clone());
                Note::normal(&self.job.key, NAME, "Completed", "Job completed")
            }
            End::Failure { .. } => Note::warning(&self.job.key, NAME, reason, message.clone()),
        };
        self.plan.events.push(note);
    }

    fn suspend(&mut self) {
        self.load_queued();
        self.groups.active.clone().iter().for_each(|pod| self.interrupt(pod));
        self.status.start_time = None;
        if condition(Some(&self.status), "Suspended").is_none() {
            self.put_condition("Suspended", "True", "JobSuspended", "Job suspended");
            self.plan.events.push(Note::normal(&self.job.key, NAME, "Suspended", "Job suspended"));
        }
    }

    fn resume(&mut self) {
        if condition(Some(&self.status), "Suspended").is_some() {
            self.put_condition("Suspended", "False", "JobResumed", "Job resumed");
            self.status.start_time = Some(self.now.clone());
            self.plan.events.push(Note::normal(&self.job.key, NAME, "Resumed", "Job resumed"));
        }
    }

    fn manage(&mut self, tally: &Tally) -> Vec<Write> {
        let parallelism = self.spec.parallelism.unwrap_or(1).max(0);
        let active = i32::try_from(self.active()).unwrap_or(i32::MAX);
        let wanted = match self.spec.completions {
            Some(completions) => {
                let open = completions - tally.succeeded - tally.failed_indexes.len();
                open.clamp(0, parallelism)
            }
            None if tally.succeeded > 0 => active.min(parallelism),
            None => parallelism,
        };
        self.remove_needless(tally, usize::try_from(wanted).unwrap_or(0));
        let occupied = if self.waits_for_the_terminating() {
            active + self.status.terminating.unwrap_or(0)
        } else {
            active
        };
        let missing = usize::try_from(wanted - occupied).unwrap_or(0);
        // What is not counted yet may be the completion that a new pod would be made for.
        if missing == 0 || tally.unfinished {
            return Vec::new();
        }
        self.create_pods(tally, missing)
    }

    /// `podReplacementPolicy: Failed`, which is the default of Jobs with a `podFailurePolicy`.
    fn waits_for_the_terminating(&self) -> bool {
        match self.spec.pod_replacement_policy.as_deref() {
            _ if single::shows_one_pod(&self.spec) => true,
            Some(policy) => policy == "Failed",
            None => self.spec.pod_failure_policy.is_some(),
        }
    }

    /// Removes pods of indexes that need none (done, given up, had twice, beyond the end), and what is beyond
    /// the parallelism.
    fn remove_needless(&mut self, tally: &Tally, wanted: usize) {
        if self.active() > wanted || self.has_needless_queued(tally) {
            self.load_queued();
        }
        let mut pods = self.groups.active.clone();
        deletion_order(&mut pods, self.now);
        let mut needless = Vec::new();
        let mut needed = Vec::new();
        if is_indexed(&self.spec) {
            let mut seen = BTreeSet::new();
            let completions = self.spec.completions.unwrap_or(0);
            // Backwards: of two pods of an index the better one is met first and stays.
            for pod in pods.into_iter().rev() {
                let index = creation::index_of(&pod).filter(|index| {
                    *index < completions
                        && !tally.completed.contains(*index)
                        && !tally.failed_indexes.contains(*index)
                });
                if index.is_some_and(|index| seen.insert(index)) {
                    needed.push(pod)
                } else {
                    needless.push(pod)
                }
            }
            needed.reverse();
        } else {
            needed = pods;
        }
        let surplus = needed.len().saturating_sub(wanted);
        needless.extend(needed.into_iter().take(surplus));
        needless.iter().take(BURST).for_each(|pod| self.interrupt(pod));
    }

    /// Ends a pod that is not wanted now. It is held for counting no longer: many a program ends as if all were well when it
    /// is asked to, and its work is not done.
    fn interrupt(&mut self, pod: &Loaded<Pod>) {
        let write = deletion::delete_without(&pod.key, &pod.object, TRACKING, Grace::AsSpecified, self.now);
        self.delete(pod, write);
    }

    fn delete(&mut self, pod: &Loaded<Pod>, write: Option<Write>) {
        let Some(write) = write else { return };
        let message = format!("Deleted pod: {}", pod.key.name);
        self.plan.write_apart(write, Note::normal(&self.job.key, NAME, "SuccessfulDelete", message));
    }

    fn create_pods(&mut self, tally: &Tally, missing: usize) -> Vec<Write> {
        let streaks = Streaks::new(&self.spec, &self.groups, self.ledger.last_success());
        let of_each_index = self.spec.backoff_limit_per_index.is_some();
        if !of_each_index && let Some(wait) = streaks.job.wait(self.now) {
            self.plan.requeue(wait);
            return Vec::new();
        }
        let places: Vec<Option<Place>> = if is_indexed(&self.spec) {
            self.open_places(tally, &streaks, missing.min(BURST)).into_iter().map(Some).collect()
        } else {
            vec![None; missing.min(BURST)]
        };
        let mut creations = Creations::new(self.store, &self.job.key, NAME);
        for (ordinal, place) in places.into_iter().enumerate() {
            if creations.is_full() {
                break;
            }
            let pod = creation::pod(self.store, &self.job, &self.spec, place, ordinal as u64, self.now);
            if !creations.add(pod, &mut self.plan) {
                break;
            }
        }
        // Fewer were made where the namespace forbids more: asking again at once would not help.
        if creations.is_full() && creations.pods() < missing {
            self.plan.requeue(Duration::ZERO);
        }
        let born = i32::try_from(creations.pods()).unwrap_or(i32::MAX);
        self.status.active = unless_empty(self.status.active.unwrap_or(0) + born);
        creations.into_writes()
    }

    /// The lowest indexes that have no pod, are not done, and need not wait.
    fn open_places(&mut self, tally: &Tally, streaks: &Streaks, missing: usize) -> Vec<Place> {
        let mut taken = self.ledger.queued_indexes.with(&tally.completed).with(&tally.failed_indexes);
        let terminating = self.groups.terminating.iter().filter(|_| self.waits_for_the_terminating());
        for index in self.groups.active.iter().chain(terminating).filter_map(creation::index_of) {
            taken.insert(index);
        }
        let mut places = Vec::new();
        for index in Indexes::below(self.spec.completions.unwrap_or(0)).without(&taken).iter() {
            if places.len() == missing {
                break;
            }
            let (failures, streak) = streaks.of(index);
            match streak.and_then(|streak| streak.wait(self.now)) {
                Some(wait) => self.plan.requeue(wait),
                None => places.push(Place { index, failures }),
            }
        }
        places
    }

    fn put_condition(&mut self, type_: &str, status: &str, reason: &str, message: &str) {
        let conditions = self.status.conditions.get_or_insert_default();
        let same = |condition: &&mut JobCondition| condition.type_ == type_;
        let new = JobCondition {
            type_: type_.into(),
            status: status.into(),
            reason: Some(reason.into()),
            message: Some(message.into()),
            last_probe_time: Some(self.now.clone()),
            last_transition_time: Some(self.now.clone()),
        };
        match conditions.iter_mut().find(same) {
            Some(old) if old.status == new.status => {}
            Some(old) => *old = new,
            None => conditions.push(new),
        }
    }

    /// One transaction: the Job's status, the finalizers of what it counts, the pods that it makes.
    fn finish(mut self, mut writes: Vec<Write>) -> Plan {
        if self.job.status.as_ref() != Some(&self.status) || !writes.is_empty() {
            let status = to_json(&self.status);
            let edit = |value: &mut serde_json::Value| set(value, &["status"], status);
            writes.insert(0, edit_object(&self.job.key, &self.job.object, edit));
            self.plan.writes.insert(0, crate::state::Txn::from(writes));
        }
        self.plan
    }
}
