//! Run-to-completion pods that were interrupted: the engine or node stopped, the network moved, or the pod was fenced.
//!
//! A service just restarts. But many programs exit with 0 when asked to stop, which would count as success. So such a pod fails
//! as disrupted, and its Job or Workflow replaces it.

use super::backoff::after;
use super::draft::Verdict;
use super::input::Input;
use super::standing::{Current, PodStanding, Standing};
use crate::engine::RunState;
use crate::hold::May;
use crate::spec::is_sidecar;
use gaggle_sched::controller::{DISRUPTION_TARGET, is_batch};
use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};
use std::time::Duration;

/// The condition's reason, as the kubelet sets it on node shutdown.
pub(crate) const REASON: &str = "TerminationByKubelet";
/// Its reason when the leader deletes the pod because of its node.
const BY_LEADER: &str = "DeletionByTaintManager";
/// The pod's `status.reason`.
const TERMINATED: &str = "Terminated";
const UNKNOWN_CAUSE: &str = "The pod was interrupted: Docker or the node was stopped, the node's pod subnet moved, or \
                             the node lost contact with the leader for too long";

/// A stopping engine ends all containers at once, but records their exits one by one. A container that exited more than this
/// before its sandbox did so by itself, unobserved.
const AT_ONCE: Duration = Duration::from_secs(10);

/// Whether the pod runs to completion, so that its exit code is a result.
pub(crate) fn is_work(pod: &Pod) -> bool {
    matches!(restart_policy(pod), "Never" | "OnFailure")
}

fn restart_policy(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()).unwrap_or("Always")
}

/// Why a deleted pod has failed, whatever its exit code, if its node is the cause.
pub(crate) fn deleted_with_node(pod: &Pod) -> Option<Verdict> {
    let mut conditions = pod.status.as_ref().filter(|_| is_work(pod))?.conditions.iter().flatten();
    let cause =
        conditions.find(|it| it.type_ == DISRUPTION_TARGET && it.reason.as_deref() == Some(BY_LEADER))?;
    let message = format!("The pod was interrupted: {}", cause.message.as_deref().unwrap_or_default());
    // The leader's condition stays.
    Some(Verdict { reason: TERMINATED.to_owned(), message, disrupted: false })
}

/// Why the pod must fail, if it was or must be interrupted.
pub(crate) fn interruption(input: &Input, pod: &PodStanding) -> Option<Verdict> {
    let succeeded = |it: &Standing| matches!(&it.current, Current::Ended(ended) if ended.succeeded());
    let would_count = match restart_policy(input.context.pod) {
        "Never" => true,
        // Without a controller to replace the pod, containers that failed start again in place.
        "OnFailure" => pod.running().next().is_none() && pod.main.iter().any(succeeded),
        _ => false,
    };
    if !would_count && !is_batch(input.context.pod) {
        return None;
    }
    let status = input.memory.status.as_ref().or(input.context.pod.status.as_ref());
    let condition =
        status.and_then(|status| status.conditions.iter().flatten().find(|it| is_own_condition(it)));
    let reported = condition.is_some();
    let interrupted = match pod.running().next() {
        Some((_, observed)) => {
            input.may == May::Stop || (reported && input.memory.is_stopping(&observed.id, true))
        }
        None => reported || ended_with_sandbox(pod),
    };
    interrupted.then(|| Verdict {
        reason: TERMINATED.to_owned(),
        message: condition.and_then(|it| it.message.clone()).unwrap_or_else(|| UNKNOWN_CAUSE.to_owned()),
        disrupted: true,
    })
}

/// Whether a status composed by this agent reports an interruption.
pub(crate) fn is_reported(status: &PodStatus) -> bool {
    status.conditions.iter().flatten().any(is_own_condition)
}

/// Whether this is the agent's condition for an interruption.
pub(crate) fn is_own_condition(condition: &PodCondition) -> bool {
    condition.type_ == DISRUPTION_TARGET && condition.reason.as_deref() == Some(REASON)
}

/// The agent removes a sandbox last, so it exits before its containers only when everything is stopped.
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
