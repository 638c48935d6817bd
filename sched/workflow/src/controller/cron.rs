//! CronWorkflows: a Workflow per scheduled time, the concurrency policy, and the history limits.

use super::workflow::{argo_controller, is_being_emptied};
use crate::expr::{Env, time_value};
use crate::names::{self, API_VERSION, CRON_WORKFLOW, CRON_WORKFLOWS, SCHEDULED_TIME, WORKFLOWS};
use crate::record::replace;
use crate::spec::{Concurrency, CronSpec, decode, items, overlay, text};
use crate::submit::workflow_from;
use crate::time::{self, Millis};
use gaggle_sched::admission::Ledger;
use gaggle_sched::admission::unprivileged::MARK;
use gaggle_sched::controller::deletion::{self, Grace};
use gaggle_sched::controller::names::Origin;
use gaggle_sched::controller::{Controller, Plan};
use gaggle_sched::state::{Change, Key, Object, Revision, Store, Write};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;

/// How late a run may start whatever `startingDeadlineSeconds` says. It covers a change of leader.
const GRACE: Millis = 30_000;
/// The last scheduled time that was considered, whether or not it started a Workflow.
const CONSIDERED: &str = "lastConsideredTime";
/// The schedules and the time zone that the status's times belong to.
const TIMETABLE: &str = "lastUsedSchedule";

pub(crate) struct CronController;

impl Controller for CronController {
    fn name(&self) -> &'static str {
        "cron-workflow-controller"
    }

    fn concerned(&self, _: &Store, change: &Change) -> Vec<Key> {
        if change.key.resource == CRON_WORKFLOWS {
            return vec![change.key.clone()];
        }
        let workflow =
            change.object.as_ref().or(change.previous.as_ref()).filter(|_| change.key.resource == WORKFLOWS);
        Vec::from_iter(workflow.and_then(|workflow| {
            Some(Key::new(CRON_WORKFLOWS, &change.key.namespace, workflow.label(CRON_WORKFLOW)?))
        }))
    }

    fn all(&self, store: &Store) -> Vec<Key> {
        store.list(&CRON_WORKFLOWS, None).map(|(key, _)| key).collect()
    }

    fn reconcile(&self, store: &Store, key: &Key, now: &Time) -> Plan {
        let mut plan = Plan::default();
        let Some(object) = store.get(key).filter(|object| !object.is_terminating()) else { return plan };
        plan.requeue(Duration::from_secs(60));
        if argo_controller(store).is_some() || is_being_emptied(store, &key.namespace) {
            return plan;
        }
        let stored = &object.value()["status"];
        let status = stored.as_object().cloned().unwrap_or_default().into();
        let mut cron = Cron { store, key, object, now, status, writes: Vec::new() };
        if let Err(why) = cron.reconcile(&mut plan) {
            cron.status["conditions"] =
                json!([{"type": "SubmissionError", "status": "True", "message": why}]);
        }
        let Cron { status, mut writes, .. } = cron;
        if status != *stored {
            writes.push(Write::status(key.clone(), object, status));
        }
        plan.transaction(writes);
        plan
    }
}

struct Cron<'a> {
    store: &'a Store,
    key: &'a Key,
    object: &'a Object,
    now: &'a Time,
    status: Value,
    writes: Vec<Write>,
}

/// The counter of the CronWorkflow's status that a finished Workflow belongs to.
fn outcome(workflow: &Object) -> Option<&'static str> {
    match text(&workflow.value()["status"]["phase"]) {
        "Succeeded" => Some("succeeded"),
        "Failed" | "Error" => Some("failed"),
        _ => None,
    }
}

fn reference(key: &Key, uid: &str) -> Value {
    json!({"apiVersion": API_VERSION, "kind": "Workflow", "namespace": key.namespace, "name": key.name, "uid": uid})
}

impl<'a> Cron<'a> {
    fn reconcile(&mut self, plan: &mut Plan) -> Result<(), String> {
        let spec: CronSpec =
            decode("spec", &self.object.value()["spec"]).map_err(|invalid| invalid.to_string())?;
        let active = self.account(&spec);
        self.notice_edit(&spec);
        let stops = spec
            .stop_strategy
            .as_ref()
            .map_or(Ok(false), |stop| self.evaluate(|env| env.test(&stop.expression)))?;
        self.status["phase"] = if stops { "Stopped" } else { "Active" }.into();
        if stops || spec.suspend {
            return Ok(());
        }
        let Some(at) = self.due(&spec, plan)? else { return Ok(()) };
        self.status[CONSIDERED] = time::format(at).into();
        let is_forbidden = spec.concurrency_policy == Some(Concurrency::Forbid) && !active.is_empty();
        if is_forbidden || !self.evaluate(|env| env.when(&env.render(&spec.when)?))? {
            return Ok(());
        }
        self.submit(at)?;
        for (key, workflow) in
            active.into_iter().filter(|_| spec.concurrency_policy == Some(Concurrency::Replace))
        {
            let stopped = overlay(workflow.value().clone(), &json!({"spec": {"shutdown": "Terminate"}}));
            self.writes.push(replace(self.store, key.clone(), stopped));
        }
        Ok(())
    }

    /// The times of a new schedule that lie before the edit were never missed.
    fn notice_edit(&mut self, spec: &CronSpec) {
        let parts: Vec<_> = spec.schedules().chain(spec.zone()).collect();
        let timetable = Value::from(parts.join(";"));
        if self.status.get(TIMETABLE).is_some_and(|earlier| *earlier != timetable) {
            self.status[CONSIDERED] = time::format(self.now.0.as_millisecond()).into();
        }
        self.status[TIMETABLE] = timetable;
    }

    /// Counts the Workflows that have finished, deletes the oldest, and returns those that still run.
    fn account(&mut self, spec: &CronSpec) -> Vec<(&'a Key, &'a Object)> {
        let store = self.store;
        let owned = store.owned_by(self.key, self.object.uid()).filter(|key| key.resource == WORKFLOWS);
        let mut owned: Vec<_> = owned.filter_map(|key| Some((key, &**store.get(key)?))).collect();
        owned.sort_by_key(|(_, workflow)| time::parse(&workflow.value()["status"]["finishedAt"]));
        let limits = [
            ("succeeded", spec.successful_jobs_history_limit.unwrap_or(3)),
            ("failed", spec.failed_jobs_history_limit.unwrap_or(1)),
        ];
        for (counter, limit) in limits {
            let finished = owned.iter().filter(|(_, workflow)| outcome(workflow) == Some(counter));
            let was_active = |uid| items(&self.status["active"]).iter().any(|active| active["uid"] == uid);
            let new = finished.clone().filter(|(_, workflow)| was_active(workflow.uid())).count() as u64;
            self.status[counter] = self.status[counter].as_u64().unwrap_or(0).saturating_add(new).into();
            let surplus = finished.rev().skip(limit);
            self.writes.extend(
                surplus.filter_map(|(key, workflow)| {
                    deletion::delete(key, workflow, Grace::AsSpecified, self.now)
                }),
            );
        }
        owned.retain(|(_, workflow)| outcome(workflow).is_none());
        self.status["active"] = owned.iter().map(|(key, workflow)| reference(key, workflow.uid())).collect();
        owned
    }

    /// The latest scheduled time that has come and is not too long ago.
    fn due(&self, spec: &CronSpec, plan: &mut Plan) -> Result<Option<Millis>, String> {
        let now = self.now.0.as_millisecond();
        let oldest = now - (Millis::from(spec.starting_deadline_seconds.unwrap_or(0)) * 1000).max(GRACE);
        let marks = [
            &self.status[CONSIDERED],
            &self.status["lastScheduledTime"],
            &self.object.value()["metadata"]["creationTimestamp"],
        ];
        let after = time::timestamp(marks.into_iter().filter_map(time::parse).max().unwrap_or(oldest));
        let mut due = None;
        for text in spec.schedules() {
            let schedule = spec.parse(text)?;
            let last = schedule.last(after, self.now.0);
            due = due.max(last.map(|at| at.as_millisecond()));
            if let Some(wait) =
                schedule.next(last.unwrap_or(after)).and_then(|next| time::until(now, next.as_millisecond()))
            {
                plan.requeue(wait);
            }
        }
        Ok(due.filter(|at| *at >= oldest))
    }

    fn submit(&mut self, at: Millis) -> Result<(), String> {
        let key = Key::new(WORKFLOWS, &self.key.namespace, format!("{}-{}", self.key.name, at / 1000));
        if self.store.get(&key).is_some() {
            return Err(format!("the Workflow {} already exists", key.name));
        }
        // Both sides of a partition arrive at the same uid, so their results merge.
        let uid =
            Origin { owner_uid: self.object.uid(), purpose: &key.name, ordinal: 0, revision: Revision(0) }
                .uid();
        let mut metadata = json!({
            "name": key.name, "namespace": key.namespace, "uid": uid, "generation": 1, "creationTimestamp": self.now,
            "annotations": {SCHEDULED_TIME: time::format(at)}, "ownerReferences": [names::owner_reference(self.object)],
        });
        if self.object.annotation(MARK).is_some() {
            metadata["annotations"][MARK] = "true".into();
        }
        let workflow = overlay(workflow_from(self.object.value()), &json!({"metadata": metadata}));
        let mut ledger = Ledger::new(self.store);
        ledger.charge(&WORKFLOWS, &key.namespace, &workflow)?;
        self.status["active"] =
            items(&self.status["active"]).iter().cloned().chain([reference(&key, &uid)]).collect();
        self.status["lastScheduledTime"] = time::format(at).into();
        self.status["conditions"] = json!([]);
        self.writes.extend(ledger.writes().into_iter().chain([replace(self.store, key, workflow)]));
        Ok(())
    }

    fn evaluate(&self, test: impl Fn(&Env) -> Result<bool, String>) -> Result<bool, String> {
        let metadata = &self.object.value()["metadata"];
        let lookup = |name: &str| match name.strip_prefix("cronworkflow.")? {
            field @ ("name" | "namespace") => metadata.get(field).cloned(),
            counter @ ("failed" | "succeeded") => self.status.get(counter).cloned(),
            field @ "lastScheduledTime" => time::parse(&self.status[field]).map(time_value),
            other => match other.split_once('.')? {
                (field @ ("labels" | "annotations"), "json") => Some(metadata[field].to_string().into()),
                (field @ ("labels" | "annotations"), key) => metadata[field].get(key).cloned(),
                _ => None,
            },
        };
        test(&Env::new(self.now.0.as_millisecond(), &Cell::new(0), lookup))
    }
}
