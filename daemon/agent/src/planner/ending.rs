//! Termination of a pod that is deleted, finished, or past its deadline.

use super::action::Action;
use super::backoff::after;
use super::draft::{Draft, Verdict, Waiting};
use super::input::Input;
use super::interruption;
use super::standing::PodStanding;
use crate::engine::RunState;
use crate::hold::May;
use crate::identity::{Observed, Role};
use crate::spec::is_sidecar;
use gaggle_sched::state::is_final_phase;
use k8s_openapi::api::core::v1::{Container, LifecycleHandler, PodStatus};
use std::time::Duration;

/// Kubernetes' default `terminationGracePeriodSeconds`.
const DEFAULT_GRACE: Duration = Duration::from_secs(30);

/// The grace of a container whose turn comes after the pod's period has expired, unless that period is shorter.
const LEAST_GRACE: Duration = Duration::from_secs(2);

/// A changed deletion deadline that is earlier by less than this is the same one.
const DEADLINE_SLACK: Duration = Duration::from_secs(1);

/// Why a pod must terminate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// Its object was deleted, so everything is removed.
    Deleted,
    /// Its phase is Succeeded or Failed, which is final. Exited containers stay for their logs.
    Finished,
    /// It was or must be stopped before completion. A Job replaces it.
    Interrupted,
    /// It exceeded `activeDeadlineSeconds`.
    OutOfTime,
}

/// Why the pod must terminate, if it must.
pub(super) fn ending(input: &Input, standing: &PodStanding, draft: &mut Draft) -> Option<Ending> {
    let pod = input.context.pod;
    if pod.metadata.deletion_timestamp.is_some() {
        draft.verdict = interruption::deleted_with_node(pod);
        return Some(Ending::Deleted);
    }
    let is_over = |status: &&PodStatus| status.phase.as_deref().is_some_and(is_final_phase);
    let own = input.memory.status.as_ref().filter(|status| !interruption::is_reported(status));
    if pod.status.as_ref().filter(is_over).or(own.filter(is_over)).is_some() {
        return Some(Ending::Finished);
    }
    if let Some(verdict) = interruption::interruption(input, standing) {
        draft.verdict = Some(verdict);
        return Some(Ending::Interrupted);
    }
    let deadline =
        pod.spec.as_ref()?.active_deadline_seconds.and_then(|seconds| u64::try_from(seconds).ok())?;
    let started = pod.status.as_ref().and_then(|status| Some(status.start_time.as_ref()?.0));
    let at = after(started.unwrap_or(input.memory.accepted_at), Duration::from_secs(deadline));
    if input.now < at {
        draft.wake(at);
        return None;
    }
    draft.verdict = Some(Verdict {
        reason: "DeadlineExceeded".to_owned(),
        message: "Pod was active on the node longer than the specified deadline".to_owned(),
        disrupted: false,
    });
    Some(Ending::OutOfTime)
}

/// Stops running containers, then removes those that are not needed.
pub(crate) fn wind_down(input: &Input, pod: &PodStanding, ending: &Ending, draft: &mut Draft) {
    for standing in pod.all().filter(|standing| standing.is_absent()) {
        draft.waiting.insert(standing.container.name.clone(), Waiting::new("ContainerCreating", ""));
    }
    // Containers that the spec does not name belong to an older version of the pod.
    let unnamed = input.observed.iter().filter(|observed| match &observed.role {
        Role::Sandbox => false,
        Role::Container(name) => !pod.all().any(|standing| standing.container.name == *name),
    });
    let unnamed: Vec<_> = unnamed.filter(|observed| observed.is_running()).collect();
    for observed in &unnamed {
        stop_after(input, observed, None, grace(input), "the pod does not name it", draft);
    }
    if stop_all(input, pod, draft) || !unnamed.is_empty() {
        return;
    }
    match ending {
        Ending::Deleted if input.observed.is_empty() => draft.actions.push(Action::Forget),
        Ending::Deleted => {
            // Containers before the sandbox whose namespaces they are in.
            let (sandboxes, others): (Vec<_>, Vec<_>) =
                input.observed.iter().partition(|observed| observed.role == Role::Sandbox);
            draft.actions.extend(others.into_iter().chain(sandboxes).map(remove));
        }
        // The evidence of the interruption stays until the status is committed.
        Ending::Interrupted => {}
        Ending::Finished | Ending::OutOfTime => leave_logs_only(input, draft),
    }
}

/// Cleans up a pod whose containers have all exited, or whose initialisation failed permanently.
pub(crate) fn leave_finished(input: &Input, pod: &PodStanding, draft: &mut Draft) {
    for standing in pod.all().filter(|standing| standing.is_absent()) {
        draft.waiting.insert(standing.container.name.clone(), Waiting::new("PodInitializing", ""));
    }
    if !stop_all(input, pod, draft) {
        leave_logs_only(input, draft);
    }
}

/// Removes sandboxes and containers that never started. Exited containers stay for their logs.
fn leave_logs_only(input: &Input, draft: &mut Draft) {
    let useless =
        |observed: &&Observed| observed.role == Role::Sandbox || observed.state == RunState::Created;
    draft.actions.extend(input.observed.iter().filter(useless).map(remove));
}

/// The sandbox is removed last, with all of the pod's data: a large batch's finished pods would fill the disk.
fn remove(observed: &Observed) -> Action {
    let is_over = observed.role == Role::Sandbox;
    Action::Remove { id: observed.id.clone(), volumes: observed.volumes.clone(), is_over }
}

/// Stops the main containers, then the sidecars one by one in reverse order, since each may need earlier ones. All share the
/// pod's grace period, after which the order is dropped. Returns whether any container still runs.
pub(crate) fn stop_all(input: &Input, pod: &PodStanding, draft: &mut Draft) -> bool {
    let running: Vec<_> = pod.running().collect();
    let (sidecars, others): (Vec<_>, Vec<_>) =
        running.iter().partition(|(container, _)| is_sidecar(container));
    let since = input.memory.ending_since.unwrap_or(input.now);
    let passed = Duration::try_from(input.now.duration_since(since)).unwrap_or_default();
    let grace = grace(input);
    let left = grace.saturating_sub(passed);
    let next = match sidecars.last() {
        _ if left.is_zero() => running.iter().collect(),
        Some(last) if others.is_empty() => vec![*last],
        _ => others,
    };
    for (container, observed) in next {
        let why = format!("Stopping container {}", container.name);
        stop_within(input, container, observed, left.max(LEAST_GRACE.min(grace)), &why, draft);
    }
    draft.ending_since = (!running.is_empty()).then_some(since);
    // A superseded instance of a container is unlikely to still run. If it does, stop it too.
    let stray = pod.all().flat_map(|standing| &standing.older).filter(|older| older.is_running());
    let stray: Vec<_> = stray.collect();
    for older in &stray {
        stop_after(input, older, None, Duration::ZERO, "replaced by a newer start", draft);
    }
    !running.is_empty() || !stray.is_empty()
}

pub(super) fn stop(input: &Input, container: &Container, observed: &Observed, why: &str, draft: &mut Draft) {
    stop_within(input, container, observed, grace(input), why, draft);
}

/// The same, for a container whose grace period differs from its pod's.
pub(crate) fn stop_within(
    input: &Input,
    container: &Container,
    observed: &Observed,
    grace: Duration,
    why: &str,
    draft: &mut Draft,
) {
    let pre_stop = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref());
    stop_after(input, observed, pre_stop, grace, why, draft);
}

fn stop_after(
    input: &Input,
    observed: &Observed,
    pre_stop: Option<&LifecycleHandler>,
    grace: Duration,
    why: &str,
    draft: &mut Draft,
) {
    let deadline = after(input.now, grace);
    if input.may == May::Stop && input.memory.is_stopping(&observed.id, true) {
        return;
    }
    if input.may != May::Stop
        && let Some(known) = input.memory.stopping.get(&observed.id)
        && deadline.checked_add(DEADLINE_SLACK).is_ok_and(|deadline| deadline >= *known)
    {
        return;
    }
    let Role::Container(container) = &observed.role else { return };
    let first = !input.memory.stopping.contains_key(&observed.id);
    draft.actions.push(Action::Stop {
        id: observed.id.clone(),
        container: container.clone(),
        grace,
        pre_stop: pre_stop.filter(|_| first).cloned().map(Box::new),
        why: why.to_owned(),
    });
}

/// The grace period. It counts from when this node learns of the termination, so clocks need not agree.
pub(super) fn grace(input: &Input) -> Duration {
    if input.may == May::Stop {
        return Duration::ZERO;
    }
    let metadata = &input.context.pod.metadata;
    let spec = input.context.pod.spec.as_ref();
    let asked = metadata.deletion_timestamp.as_ref().and(metadata.deletion_grace_period_seconds);
    let seconds = asked.or_else(|| spec?.termination_grace_period_seconds);
    seconds.map_or(DEFAULT_GRACE, |seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or_default()))
}
