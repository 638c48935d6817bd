//! Operations outside a pod's plan: freezing it for the node's owner, and cleanup after an eviction.

use super::reports::{Change, Report};
use super::resize::{RETRY, set_condition};
use super::secrets;
use super::state::Shell;
use crate::engine::{Engine, RunState};
use crate::identity::{Observed, Role};
use crate::monitor::{Tracked, TrackedContainer};
use crate::planner::{Action, EVICTED, Eviction, FROZEN, Plan};
use gaggle_sched::controller::is_finished;
use gaggle_sched::controller::node::moves_at_once;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::sync::Arc;
use tokio::sync::mpsc;

/// How long a pod behind a Service goes on serving, for the leader to move it.
const MOVE_WITHIN: SignedDuration = SignedDuration::from_secs(10);
/// How long an evicted pod's containers stay for their logs to be stored.
const LOGS_WITHIN: SignedDuration = SignedDuration::from_secs(5);

impl Shell {
    /// Applies a change in whether the owner wants the node back.
    pub(super) fn follow_owner(&mut self) {
        let is_wanted = *self.inputs.frozen.borrow();
        self.frozen_since = is_wanted.then(|| self.frozen_since.unwrap_or_else(Timestamp::now));
        self.dirty.extend(self.entries.keys().cloned());
    }

    pub(super) fn control(&mut self, uid: &str, pod: &Pod, plan: &mut Plan, now: Timestamp) {
        self.resize(uid, pod, plan, now);
        self.freeze(uid, pod, plan, now);
        let Some(entry) = self.entries.get_mut(uid) else { return };
        if let Some((_, until)) = entry.control.failure.as_ref().filter(|(_, until)| *until > now) {
            plan.wake(*until);
        }
        if is_finished(pod)
            && pod.status.as_ref().and_then(|status| status.reason.as_deref()) == Some(EVICTED)
        {
            entry.control.reclaim_at.get_or_insert(now + LOGS_WITHIN);
        }
        if is_finished(pod) && !entry.containers.is_empty() && secrets::in_variables(pod).next().is_some() {
            let check_at = entry.control.secrets_check_at.get_or_insert(now + secrets::CHECK_EVERY);
            if *check_at <= now {
                *check_at = now + secrets::CHECK_EVERY;
                if self.inputs.view.read(|store| secrets::may_remove_containers(store, pod)) {
                    entry.control.reclaim_at = Some(now);
                }
            }
            plan.wake(*check_at);
        }
        match entry.control.reclaim_at {
            Some(at) if now < at => plan.wake(at),
            Some(_) if plan.actions.is_empty() => {
                let ended = entry.containers.values().filter(|observed| !observed.is_running());
                let remove =
                    |it: &Observed| Action::Remove { id: it.id.clone(), volumes: Vec::new(), is_over: true };
                plan.actions.extend(ended.map(remove));
            }
            _ => {}
        }
    }

    fn freeze(&mut self, uid: &str, pod: &Pod, plan: &mut Plan, now: Timestamp) {
        let from = self.frozen_since.filter(|_| !is_finished(pod)).map(|since| {
            let moves = self.inputs.view.read(|store| moves_at_once(store, pod));
            if moves { since + MOVE_WITHIN } else { since }
        });
        let (Some(linked), Some(entry)) = (&self.linked, self.entries.get_mut(uid)) else { return };
        if let Some(from) = from.filter(|from| *from > now) {
            plan.wake(from);
        }
        // A terminating pod needs CPU time to exit.
        let is_ending = plan.ending_since.is_some() || pod.metadata.deletion_timestamp.is_some();
        let control = &mut entry.control;
        control.is_held = from.is_some_and(|from| from <= now) && !is_ending;
        control.frozen.retain(|id| entry.containers.get(id).is_some_and(Observed::is_running));
        for observed in entry.containers.values().filter(|it| it.is_running() && it.role != Role::Sandbox) {
            let id = observed.id.clone();
            let wanted = control.is_held && !entry.memory.is_stopping(&id, false);
            if wanted && let Some(probe) = self.probes.remove(&id) {
                probe.abort();
            }
            if wanted != control.frozen.contains(&id) && control.may_change(&id, now) {
                control.changing.insert(id.clone());
                self.tasks.spawn(set_frozen(
                    linked.engine.clone(),
                    self.reports.clone(),
                    uid.to_owned(),
                    id,
                    wanted,
                ));
            }
        }
        let why =
            (!control.frozen.is_empty()).then(|| ("NodeNotShared", "the node's owner needs it".to_owned()));
        let before = entry.memory.status.as_ref().or(pod.status.as_ref());
        if why.is_some() {
            set_condition(&mut plan.status, before, ("Ready", "False"), why.clone(), now);
        }
        set_condition(&mut plan.status, before, (FROZEN, "True"), why, now);
    }

    pub(super) fn changed(&mut self, uid: String, id: &str, outcome: Result<Change, String>) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let control = &mut entry.control;
        control.changing.remove(id);
        control.failure = None;
        match outcome {
            Ok(Change::Frozen(true)) => _ = control.frozen.insert(id.to_owned()),
            Ok(Change::Frozen(false)) => _ = control.frozen.remove(id),
            Ok(Change::Resized(start, resources)) => _ = control.sizes.insert(start, *resources),
            Err(why) => {
                tracing::info!(pod = %entry.id.name, why, "cannot freeze, thaw or resize a container; will retry");
                control.failure = Some((why, Timestamp::now() + RETRY));
            }
        }
        self.dirty.insert(uid);
    }

    /// Terminates a pod, or removes the containers of a finished one.
    pub(super) fn evict(&mut self, uid: String, eviction: Eviction) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let own = || entry.containers.values().filter(|observed| observed.role != Role::Sandbox);
        // Its work may be done, with its outputs on their way.
        let has_ended =
            own().any(|it| matches!(it.state, RunState::Exited(_))) && !own().any(Observed::is_running);
        if entry.pod().is_some_and(is_finished) {
            entry.control.reclaim_at.get_or_insert(Timestamp::now() + LOGS_WITHIN);
        } else if !has_ended && entry.control.eviction.is_none() {
            let note = crate::planner::PodNote::warning(EVICTED, eviction.message.clone());
            let note = crate::planner::note_for(&entry.id, note);
            entry.control.eviction = Some(eviction);
            self.note(note);
        }
        self.dirty.insert(uid);
    }

    /// The pods for the monitor.
    pub(super) fn tracked(&self, with_finished: bool) -> Vec<Tracked> {
        let pods = self.entries.iter().filter_map(|(uid, entry)| {
            let wanted = entry.wanted.as_ref().filter(|wanted| with_finished || !is_finished(&wanted.pod))?;
            let containers = entry.containers.values().filter_map(|observed| {
                let Role::Container(name) = &observed.role else { return None };
                let started = if let RunState::Running { started_at } = observed.state {
                    Some(started_at)
                } else {
                    None
                };
                Some(TrackedContainer { id: observed.id.clone(), name: name.clone(), started })
            });
            Some(Tracked {
                pod: wanted.pod.clone(),
                dir: self.pod_dir(uid),
                accepted: entry.memory.accepted_at,
                is_finished: is_finished(&wanted.pod),
                is_evicted: entry.control.eviction.is_some(),
                containers: containers.collect(),
            })
        });
        pods.collect()
    }
}

pub(super) async fn set_frozen(
    engine: Arc<dyn Engine>,
    reports: mpsc::Sender<Report>,
    uid: String,
    id: String,
    frozen: bool,
) {
    let outcome = engine.freeze(&id, frozen).await.map(|()| Change::Frozen(frozen));
    let outcome = outcome.map_err(|error| error.to_string());
    _ = reports.send(Report::Changed { uid, id, outcome }).await;
}
