//! Tracking of each pod's writes to shared volumes: polls for dead mounts and runs the final drain.

use super::reports::Report;
use super::state::Shell;
use crate::identity::Role;
use crate::planner::Writes;
use crate::spec::persistent::{self, Backing};
use gaggle_base::storage::DrainError;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use std::time::Duration;

/// How often the mounts of a running pod are checked.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How long a drain may delay the removal of a deleted pod.
const DELETED_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

impl Shell {
    /// The planner's input on the pod's writes.
    pub(super) fn writes(&mut self, uid: &str, pod: &Pod) -> Writes {
        let Some(entry) = self.entries.get_mut(uid) else { return Writes::Committed };
        let state = &mut entry.volumes;
        if pod.metadata.deletion_timestamp.is_some() {
            state.cancel.cancel();
        }
        let Some(storage) = &self.inputs.mounter.shared else { return Writes::Committed };
        if state.is_shared.is_none() {
            let volumes = self.inputs.view.read(|store| persistent::all(store, pod)).ok();
            state.is_shared =
                volumes.map(|all| all.iter().any(|one| matches!(one.backing, Backing::Shared(_))));
        }
        let runs = entry.containers.values().any(|one| one.role != Role::Sandbox && one.is_running());
        if runs && state.is_shared == Some(true) && !matches!(state.outcome, Some(Err(_))) {
            let broken = storage.broken(&self.inputs.mounter.pod_ref(&entry.id));
            state.outcome = broken.map(|why| Err(DrainError::Disrupted(why)));
        }
        match &state.outcome {
            Some(Err(error)) => Writes::Lost(error.clone()),
            None if state.is_shared != Some(false) => Writes::Pending,
            _ => Writes::Committed,
        }
    }

    /// Schedules the next check of a running pod's mounts.
    pub(super) fn watch_mounts(&mut self, uid: &str, now: Timestamp) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        if entry.volumes.is_shared == Some(true) && entry.containers.values().any(|one| one.is_running()) {
            entry.wake_at = entry.wake_at.into_iter().chain(now.checked_add(CHECK_EVERY)).min();
        }
    }

    pub(super) fn drain(&mut self, uid: &str) {
        let (Some(storage), Some(entry)) = (self.inputs.mounter.shared.clone(), self.entries.get_mut(uid))
        else {
            return;
        };
        // A busy pod may be about to start one more container.
        if entry.busy || std::mem::replace(&mut entry.volumes.is_draining, true) {
            return;
        }
        let pod = self.inputs.mounter.pod_ref(&entry.id);
        let (cancel, reports) = (entry.volumes.cancel.clone(), self.reports.clone());
        self.tasks.spawn(async move {
            let given_up = async {
                cancel.cancelled().await;
                tokio::time::sleep(DELETED_DRAIN_TIMEOUT).await;
                "The pod was deleted before its writes to shared volumes were committed".to_owned()
            };
            let result = tokio::select! {
                result = storage.drain(&pod) => result,
                why = given_up => Err(DrainError::Disrupted(why)),
            };
            let _ = reports.send(Report::Drained { uid: pod.uid, result }).await;
        });
    }

    pub(super) fn drained(&mut self, uid: String, result: Result<(), DrainError>) {
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.volumes.is_draining = false;
            entry.volumes.outcome.get_or_insert(result);
            self.dirty.insert(uid);
        }
    }
}
