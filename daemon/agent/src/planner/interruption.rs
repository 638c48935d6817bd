//! What befell a Job's pod and was none of its own doing: its engine or the whole desktop went, or no leader was heard for too
//! long and at most one of it may run.
//!
//! Other pods go on in place. Of a Job's, each end counts: as a failure where it was killed, and as work that is done where the
//! program ends well when it is asked to end. So such a pod fails as disrupted, and the Job makes another one.

use super::backoff::after;
use super::standing::{Current, PodStanding, Standing};
use super::{Input, Verdict};
use crate::engine::RunState;
use crate::hold::May;
use crate::spec::is_sidecar;
use gaggle_sched::controller::{DISRUPTION_TARGET, is_batch};
use k8s_openapi::api::core::v1::{PodCondition, PodStatus};
use std::time::Duration;

/// The condition's reason, as the kubelet of a machine that is shut down gives it.
pub const REASON: &str = "TerminationByKubelet";

/// An engine ends all containers at once, and notes it of one after the other. What ended longer before its sandbox ended by
/// itself, while nobody looked.
const AT_ONCE: Duration = Duration::from_secs(10);

/// Why the pod has to fail, if it was interrupted or has to be.
pub fn interruption(input: &Input, pod: &PodStanding) -> Option<Verdict> {
    if !is_batch(input.context.pod) {
        return None;
    }
    let told = input.memory.status.as_ref().or(input.context.pod.status.as_ref()).is_some_and(is_told);
    let interrupted = match pod.running().next() {
        Some((_, observed)) => {
            input.may == May::Stop || (told && input.memory.is_stopping(&observed.id, true))
        }
        None => told || ended_with_sandbox(pod),
    };
    interrupted.then(|| Verdict {
        reason: "Terminated".to_owned(),
        message:
            "The pod was interrupted: Docker or the node was stopped, or the node lost contact with the leader for too long"
                .to_owned(),
        disrupted: true,
    })
}

/// Whether a status that this agent has composed says so.
pub fn is_told(status: &PodStatus) -> bool {
    status.conditions.iter().flatten().any(tells)
}

/// Whether it is the condition by which this agent says so.
pub fn tells(condition: &PodCondition) -> bool {
    condition.type_ == DISRUPTION_TARGET && condition.reason.as_deref() == Some(REASON)
}

/// A sandbox ends before what runs in it only when everything does: the agent removes it last.
fn ended_with_sandbox(pod: &PodStanding) -> bool {
    let Some(RunState::Exited(end)) = pod.sandbox.map(|sandbox| &sandbox.state) else { return false };
    let with_it = |standing: &Standing| match &standing.current {
        Current::Ended(ended) => {
            ended.finished_at().is_none_or(|finished| after(finished, AT_ONCE) >= end.finished_at)
        }
        _ => false,
    };
    let mut awaited = pod.init.iter().filter(|init| !is_sidecar(&init.container)).chain(&pod.main);
    awaited.any(with_it)
}
