//! Eviction of a pod under node pressure, or for exceeding a storage limit.

use super::action::Action;
use super::draft::{Draft, Verdict};
use super::ending::Ending;
use std::time::Duration;

/// The `status.reason` of such a pod.
pub(crate) const EVICTED: &str = "Evicted";
/// The node cannot wait out a pod's own grace period.
const GRACE: Duration = Duration::from_secs(2);

/// Why this node evicts a pod.
#[derive(Clone, Debug, PartialEq)]
pub struct Eviction {
    pub(crate) message: String,
    /// The pod is not the cause, so it uses up no retry.
    pub(crate) disrupted: bool,
}

impl Eviction {
    pub(super) fn end(&self, ending: &mut Option<Ending>, draft: &mut Draft) {
        if matches!(ending, None | Some(Ending::Interrupted)) {
            *ending = Some(Ending::Interrupted);
            let Self { message, disrupted } = self.clone();
            draft.verdict = Some(Verdict { reason: EVICTED.into(), message, disrupted });
        }
    }

    pub(super) fn hurry(&self, draft: &mut Draft) {
        for action in &mut draft.actions {
            if let Action::Stop { grace, .. } = action {
                *grace = GRACE.min(*grace);
            }
        }
    }
}
