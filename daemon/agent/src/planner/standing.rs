//! The state of each container of a pod: the engine's listing, completed from the pod's status.

use super::input::Input;
use super::memory::{Hook, Memory};
use crate::engine::{Exit, RunState};
use crate::identity::{Observed, Role};
use crate::spec::{as_container, solo};
use k8s_openapi::api::core::v1::{
    Container, ContainerState, ContainerStateTerminated, ContainerStatus, PodStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use std::borrow::Cow;
use std::time::Duration;

/// Exit code of a process that was killed (128 + SIGKILL), and Kubernetes' for a container that is lost.
const KILLED: i32 = 137;

/// A container that ended.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Ended {
    pub restart_count: u32,
    pub terminated: ContainerStateTerminated,
    pub image_id: String,
    pub(crate) spec_hash: Option<String>,
}

impl Ended {
    pub(crate) fn succeeded(&self) -> bool {
        self.terminated.exit_code == 0
    }

    pub(super) fn finished_at(&self) -> Option<Timestamp> {
        self.terminated.finished_at.as_ref().map(|time| time.0)
    }

    pub(super) fn ran(&self) -> Option<Duration> {
        let started = self.terminated.started_at.as_ref()?.0;
        Duration::try_from(self.finished_at()?.duration_since(started)).ok()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Current<'a> {
    Absent,
    /// Created but not started.
    Created(&'a Observed),
    /// Running, but its `postStart` hook is pending or has failed.
    Starting {
        observed: &'a Observed,
        hook: Hook,
    },
    Running {
        observed: &'a Observed,
        started_at: Timestamp,
    },
    Ended(Box<Ended>),
}

/// The state of one container.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Standing<'a> {
    pub container: Cow<'a, Container>,
    pub current: Current<'a>,
    /// The previous instance, for `lastState`.
    pub previous: Option<ContainerStateTerminated>,
    pub restart_count: u32,
    /// Older instances. All but the newest may be removed.
    pub older: Vec<&'a Observed>,
}

impl Standing<'_> {
    pub(crate) fn is_absent(&self) -> bool {
        matches!(self.current, Current::Absent)
    }

    pub(crate) fn next_count(&self) -> u32 {
        match &self.current {
            Current::Ended(ended) => ended.restart_count.saturating_add(1),
            _ => self.restart_count,
        }
    }
}

/// The state of a pod's containers.
pub(super) struct PodStanding<'a> {
    pub(crate) sandbox: Option<&'a Observed>,
    pub(crate) old_sandboxes: Vec<&'a Observed>,
    pub(crate) init: Vec<Standing<'a>>,
    pub main: Vec<Standing<'a>>,
    /// Added while the pod runs; it does not wait for them.
    pub(crate) ephemeral: Vec<Standing<'a>>,
}

impl<'a> PodStanding<'a> {
    pub(super) fn of(input: &Input<'a>) -> Self {
        let of_role = |role: &Role| {
            let mut found: Vec<&Observed> =
                input.observed.iter().filter(|observed| observed.role == *role).collect();
            found.sort_by_key(|observed| observed.restart_count);
            found
        };
        let mut sandboxes = of_role(&Role::Sandbox);
        let sandbox = sandboxes.pop();
        let spec = input.context.pod.spec.as_ref();
        let last = input.memory.status.as_ref().or(input.context.pod.status.as_ref());
        let standing = |container: Cow<'a, Container>| {
            let found = of_role(&Role::Container(container.name.clone()));
            let last = last.and_then(|status| status_of(status, &container.name));
            stand(container, found, last, input.memory)
        };
        Self {
            sandbox,
            old_sandboxes: sandboxes,
            init: spec
                .iter()
                .flat_map(|spec| spec.init_containers.iter().flatten())
                .map(|container| standing(Cow::Borrowed(container)))
                .collect(),
            main: spec
                .iter()
                .flat_map(|spec| &spec.containers)
                .map(|container| standing(Cow::Borrowed(container)))
                .collect(),
            ephemeral: spec
                .iter()
                .flat_map(|spec| spec.ephemeral_containers.iter().flatten())
                .map(|container| standing(Cow::Owned(as_container(container))))
                .collect(),
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Standing<'a>> {
        self.init.iter().chain(&self.main).chain(&self.ephemeral)
    }

    /// Containers with live processes, whether or not they count as running.
    pub(super) fn running(&self) -> impl Iterator<Item = (&Container, &'a Observed)> {
        self.all().filter_map(|standing| match standing.current {
            Current::Running { observed, .. } | Current::Starting { observed, .. } => {
                Some((&*standing.container, observed))
            }
            _ => None,
        })
    }

    /// The addresses of the pod, if its sandbox runs.
    pub(super) fn ips(&self) -> Option<&'a [String]> {
        self.sandbox.filter(|sandbox| sandbox.is_running()).map(|sandbox| sandbox.ips.as_slice())
    }
}

/// The statuses of all containers, of any kind.
pub(super) fn statuses(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    let declared = status.init_container_statuses.iter().chain(&status.container_statuses);
    declared.chain(&status.ephemeral_container_statuses).flatten()
}

pub(crate) fn status_of<'s>(status: &'s PodStatus, name: &str) -> Option<&'s ContainerStatus> {
    statuses(status).find(|status| status.name == name)
}

fn stand<'a>(
    container: Cow<'a, Container>,
    mut found: Vec<&'a Observed>,
    last: Option<&ContainerStatus>,
    memory: &Memory,
) -> Standing<'a> {
    let reported = last.and_then(reported_end);
    let newest = found.pop();
    let previous = found.last().and_then(|older| match &older.state {
        RunState::Exited(exit) => Some(terminated(older, exit)),
        _ => None,
    });
    // The status may know of a start that the engine no longer shows.
    let lost =
        reported.filter(|reported| newest.is_none_or(|newest| newest.restart_count < reported.restart_count));
    let current = match (&lost, newest) {
        (Some(reported), _) => Current::Ended(Box::new(reported.clone())),
        (None, None) => Current::Absent,
        (None, Some(observed)) => match &observed.state {
            RunState::Created => Current::Created(observed),
            RunState::Running { started_at } => match memory.hook(&container.name, observed.restart_count) {
                Some(hook) => Current::Starting { observed, hook: hook.clone() },
                None => {
                    let started_at = reported_start(last, observed, *started_at).unwrap_or(*started_at);
                    Current::Running { observed, started_at }
                }
            },
            RunState::Exited(exit) => Current::Ended(Box::new(Ended {
                restart_count: observed.restart_count,
                terminated: terminated(observed, exit),
                image_id: observed.image_id.clone(),
                spec_hash: Some(observed.spec_hash.clone()),
            })),
        },
    };
    let restart_count = match (&current, newest) {
        (Current::Ended(ended), _) => ended.restart_count,
        // Not started, so not counted yet.
        (Current::Created(observed), _) => observed.restart_count.saturating_sub(1),
        (_, Some(observed)) => observed.restart_count,
        (_, None) => 0,
    };
    let previous = previous.or_else(|| {
        let last = last?;
        let count = u32::try_from(last.restart_count).unwrap_or_default();
        let state = if count == restart_count { last.last_state.as_ref() } else { last.state.as_ref() };
        state?.terminated.clone()
    });
    if lost.is_some() {
        found.extend(newest);
    }
    Standing { container, current, previous, restart_count, older: found }
}

/// The instance that a status reports, as terminated: if the engine no longer has it, it has exited.
fn reported_end(status: &ContainerStatus) -> Option<Ended> {
    let restart_count = u32::try_from(status.restart_count).unwrap_or_default();
    let ended = |terminated: &ContainerStateTerminated| Ended {
        restart_count,
        terminated: terminated.clone(),
        image_id: status.image_id.clone(),
        spec_hash: None,
    };
    let state = status.state.as_ref()?;
    match state {
        ContainerState { terminated: Some(terminated), .. } => Some(ended(terminated)),
        ContainerState { running: Some(running), .. } => Some(ended(&ContainerStateTerminated {
            container_id: status.container_id.clone(),
            exit_code: KILLED,
            reason: Some("ContainerStatusUnknown".to_owned()),
            message: Some(
                "The container could not be located on this node's Docker engine any more".to_owned(),
            ),
            started_at: running.started_at.clone(),
            ..Default::default()
        })),
        // Waiting for a restart: the previous instance is in `lastState`.
        _ => status.last_state.as_ref()?.terminated.as_ref().map(ended),
    }
}

/// A container's exit as a Kubernetes state.
fn terminated(observed: &Observed, exit: &Exit) -> ContainerStateTerminated {
    let reason = match exit {
        Exit { error, .. } if !error.is_empty() => "ContainerCannotRun",
        Exit { code, .. } if solo::is_exec_failure(*code, &observed.message) => "ContainerCannotRun",
        Exit { oom_killed: true, .. } => "OOMKilled",
        Exit { code: 0, .. } => "Completed",
        _ => "Error",
    };
    let message = if exit.error.is_empty() { &observed.message } else { &exit.error };
    ContainerStateTerminated {
        container_id: Some(format!("docker://{}", observed.id)),
        exit_code: exit.code,
        reason: Some(reason.to_owned()),
        message: (!message.is_empty()).then(|| message.clone()),
        started_at: exit.started_at.map(Time),
        finished_at: Some(Time(exit.finished_at)),
        signal: None,
    }
}

/// The start time that the status already has for this run of the container.
///
/// The first report uses the time of the start request or event, but a restarted daemon inspects the
/// container and gets a slightly different one. A larger difference means that someone restarted it by hand.
fn reported_start(
    last: Option<&ContainerStatus>,
    observed: &Observed,
    inspected: Timestamp,
) -> Option<Timestamp> {
    const MAX_SKEW: Duration = Duration::from_secs(30);
    let last = last?;
    let id = last.container_id.as_deref()?.strip_prefix("docker://")?;
    let reported = last.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0;
    (id == observed.id && inspected.duration_since(reported).unsigned_abs() <= MAX_SKEW).then_some(reported)
}
