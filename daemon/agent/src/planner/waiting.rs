//! Pods that may start no containers, for lack of leader contact.

use super::draft::{Draft, Waiting};
use super::input::Input;
use super::standing::{Current, PodStanding, Standing};
use super::{ending, running};
use crate::hold::May;

/// Leaves running containers alone, or kills them if the pod may already run elsewhere. Starts nothing.
pub(super) fn wait(input: &Input, pod: &PodStanding, draft: &mut Draft) {
    let why = match input.may {
        May::Stop => {
            // The sandbox runs no workload, and keeps the pod's address for when it resumes.
            ending::stop_all(input, pod, draft);
            "this at-most-once pod is stopped because its node lost contact with the leader; see `gaggle status`"
        }
        May::Keep | May::Run => {
            "waiting for the cluster to confirm that the pod is still bound to this node; see `gaggle status`"
        }
    };
    let would_start = |standing: &&Standing| match &standing.current {
        Current::Running { .. } | Current::Starting { .. } => false,
        Current::Absent | Current::Created(_) => true,
        Current::Ended(ended) => running::restarts(input, &standing.container, ended),
    };
    for standing in pod.all().filter(would_start) {
        draft.waiting.insert(standing.container.name.clone(), Waiting::new("WaitingForFlock", why));
    }
}
