//! A pod that nothing may be started of now: its flock has not been heard.

use super::draft::{Draft, Waiting};
use super::input::Input;
use super::standing::{Current, PodStanding, Standing};
use super::{ending, running};
use crate::hold::May;

/// Leaves what runs, or kills it where the pod may run elsewhere by now; starts nothing.
pub fn wait(input: &Input, pod: &PodStanding, draft: &mut Draft) {
    let why = match input.may {
        May::Stop => {
            // The sandbox runs nothing of the pod's, and keeps its address for when the pod goes on.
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
