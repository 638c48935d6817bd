//! Admission before a pod's first start: the engine has passed its trial, and the pod fits.

use super::entry::{Entry, Wanted};
use super::reports::Report;
use super::state::Shell;
use crate::engine::{Engine, EngineError};
use crate::planner::{PodNote, note_for};
use gaggle_sched::scheduler::preassigned::{self, is_preassigned};
use gaggle_sched::state::is_final_phase;
use k8s_openapi::api::core::v1::{Node, Pod, PodStatus};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The wait after a failed trial, doubled each time.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(30);

/// How long an owned pod that does not fit stays Pending. Its owner replaces a failed pod at once, with the same.
pub(super) const OWNED_PATIENCE: SignedDuration = SignedDuration::from_secs(10);
const LOOK_AGAIN: SignedDuration = SignedDuration::from_secs(1);

/// Tries the engine until it passes.
pub(super) async fn try_engine(engine: Arc<dyn Engine>, dir: PathBuf, reports: mpsc::Sender<Report>) {
    let mut wait = FIRST_RETRY;
    loop {
        let result = engine.check(&dir).await;
        let passed = result.is_ok();
        if reports.send(Report::Tried { engine: engine.clone(), result }).await.is_err() || passed {
            return;
        }
        tokio::time::sleep(wait).await;
        wait = (wait * 2).min(LONGEST_RETRY);
    }
}

fn is_finished(status: Option<&PodStatus>) -> bool {
    status.and_then(|status| status.phase.as_deref()).is_some_and(is_final_phase)
}

/// Whether this daemon or an earlier one admitted the pod.
fn is_admitted(entry: &Entry) -> bool {
    let has_status =
        |pod: &Pod| pod.status.as_ref().is_some_and(|status| status.container_statuses.is_some());
    entry.memory.status.is_some() || !entry.containers.is_empty() || entry.pod().is_some_and(has_status)
}

impl Shell {
    pub(super) fn tried(&mut self, engine: &Arc<dyn Engine>, result: Result<(), EngineError>) {
        let Some(linked) = self.linked.as_mut().filter(|linked| Arc::ptr_eq(&linked.engine, engine)) else {
            return;
        };
        linked.has_passed = result.is_ok();
        let problem = result.err().map(|error| error.to_string());
        if let Some(problem) =
            problem.as_ref().filter(|_| self.inputs.engine_state.borrow().problem != problem)
        {
            tracing::warn!(problem, "the engine cannot run pods");
        }
        self.inputs.engine_state.send_modify(|state| state.problem = problem);
        self.dirty.extend(self.entries.keys().cloned());
    }

    /// `false`: the pod is not to be planned yet. One that does not fit is marked as failed, and planned as such.
    pub(super) fn admit(&mut self, uid: &str, Wanted { pod, .. }: &Wanted, now: Timestamp) -> bool {
        let is_over = pod.metadata.deletion_timestamp.is_some() || is_finished(pod.status.as_ref());
        if is_over || self.entries.get(uid).is_none_or(is_admitted) {
            return true;
        }
        if self.linked.as_ref().is_none_or(|linked| !linked.has_passed) {
            return false;
        }
        let node = self.inputs.view.read(|store| store.get_as::<Node>("", &self.inputs.owner.node));
        let Some(node) = node.filter(|node| is_preassigned(pod) && node.status.is_some()) else {
            return true;
        };
        let others = self.entries.values().filter_map(|entry| {
            let other = &entry.wanted.as_ref()?.pod;
            let has_place = is_admitted(entry) || !is_preassigned(other);
            let is_over = is_finished(other.status.as_ref()) || is_finished(entry.memory.status.as_ref());
            (has_place && !is_over).then(|| other.clone())
        });
        let Err(misfit) = preassigned::check(pod, &node, others) else { return true };
        // A Node that is not ready, or a replica that is behind, may not show what the node offers.
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let is_known =
            conditions.any(|one| one.type_ == "Ready" && one.status == "True") && self.knows_all_wanted();
        let Some(entry) = self.entries.get_mut(uid) else { return true };
        let is_owned = pod.metadata.owner_references.as_ref().is_some_and(|owners| !owners.is_empty());
        if !is_known || (is_owned && now.duration_since(entry.memory.accepted_at).abs() < OWNED_PATIENCE) {
            entry.wake_at = now.checked_add(LOOK_AGAIN).ok();
            return false;
        }
        let message = format!("Pod was rejected: {}", misfit.message);
        let mut note = note_for(&entry.id, PodNote::warning("Failed", message.clone()));
        note.reason.clone_from(&misfit.reason);
        entry.memory.status = Some(PodStatus {
            phase: Some("Failed".to_owned()),
            reason: Some(misfit.reason),
            message: Some(message),
            ..PodStatus::default()
        });
        self.note(note);
        true
    }
}
