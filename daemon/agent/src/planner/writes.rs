//! The effect of shared volumes on a pod's end: no terminal phase before its writes are committed.

use super::action::Action;
use super::draft::{Draft, Verdict};
use super::ending::Ending;
use super::input::Input;
use super::standing::PodStanding;
use super::status;
use gaggle_base::storage::DrainError;
use gaggle_sched::state::is_final_phase;

/// The state of a pod's writes to shared volumes.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Writes {
    /// All are committed, or the pod has no shared volume.
    #[default]
    Committed,
    /// Some may be uncommitted: the volumes have not been drained yet.
    Pending,
    /// Draining failed.
    Lost(DrainError),
}

fn is_reported(input: &Input) -> bool {
    let phase = input.context.pod.status.as_ref().and_then(|status| status.phase.as_deref());
    phase.is_some_and(is_final_phase)
}

/// Ends and fails a pod whose writes are lost.
pub(super) fn fail_if_lost(input: &Input, writes: &Writes, ending: &mut Option<Ending>, draft: &mut Draft) {
    let (reason, message, disrupted) = match writes {
        _ if is_reported(input) => return,
        Writes::Lost(DrainError::Failed(message)) => ("VolumeWriteFailed", message, false),
        Writes::Lost(DrainError::Disrupted(message)) => ("Terminated", message, true),
        Writes::Committed | Writes::Pending => return,
    };
    // An interruption comes first: it may be why the write failed.
    if !draft.verdict.as_ref().is_some_and(|verdict| verdict.disrupted) {
        draft.verdict = Some(Verdict { reason: reason.to_owned(), message: message.clone(), disrupted });
    }
    if *ending != Some(Ending::Deleted) {
        *ending = Some(Ending::Interrupted);
    }
}

/// Keeps a pod that is over from ending while writes are pending. Returns whether to drain them now.
pub(super) fn hold(input: &Input, pod: &PodStanding, writes: &Writes, draft: &mut Draft) -> bool {
    if *writes != Writes::Pending || is_reported(input) || pod.all().all(|one| one.is_absent()) {
        return false;
    }
    let is_deleted = input.context.pod.metadata.deletion_timestamp.is_some();
    if !is_deleted && !is_final_phase(status::phase(input, pod, draft).0) {
        return false;
    }
    draft.awaits_writes = true;
    // The sandbox stays as well: its end would look like an interruption.
    draft.actions.retain(|action| matches!(action, Action::Stop { .. }));
    pod.running().next().is_none()
}
