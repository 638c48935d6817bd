//! Per-pod state that persists between plans and is not stored in the engine.

use super::backoff::{CRASH_RESET, after, delay};
use crate::identity::{Observed, Role};
use gaggle_sched::state::is_final_phase;
use k8s_openapi::api::core::v1::PodStatus;
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Not persisted. After a daemon restart, restart counts come from labels and the rest is reset.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Memory {
    /// When this node first saw the pod.
    pub(crate) accepted_at: Timestamp,
    /// By container and restart count: the image for that start.
    pub(crate) pulls: BTreeMap<(String, u32), Pull>,
    /// By container: its consecutive crashes.
    pub(crate) crashes: BTreeMap<String, Crashes>,
    /// By container (`None` for the sandbox): the engine failed to create or start it.
    pub(crate) refusals: BTreeMap<Option<String>, Refusal>,
    /// Since when all of the pod's containers are being stopped; `None` while they are not.
    pub ending_since: Option<Timestamp>,
    /// By container id: the kill deadline of a stop in progress.
    pub stopping: BTreeMap<String, Timestamp>,
    /// The ids in `stopping` that have no grace period.
    pub killing: BTreeSet<String>,
    /// Probe results by container id.
    pub(crate) health: BTreeMap<String, Health>,
    /// By container: the start whose `postStart` hook has not succeeded yet.
    pub(crate) post_starts: BTreeMap<String, PostStart>,
    /// The latest composed status, which may be ahead of the local replica.
    pub status: Option<PodStatus>,
}

/// The number of consecutive crashes as of restart `restart_count`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Crashes {
    pub restart_count: u32,
    pub(crate) in_a_row: u32,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Pull {
    pub(crate) state: PullState,
    /// The latest failure, until a pull succeeds.
    pub(crate) failure: Option<Failure>,
    pub(crate) failures: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PullState {
    #[default]
    Pending,
    Done,
    Failed,
}

/// Why a pull failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub message: String,
    pub at: Timestamp,
}

/// The engine refused to create or start something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// As Kubernetes names it: `CreateContainerError`, `RunContainerError`.
    pub reason: &'static str,
    pub message: String,
    pub at: Timestamp,
    pub failures: u32,
}

impl Refusal {
    pub(crate) fn retry_at(&self) -> Timestamp {
        after(self.at, delay(self.failures))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Health {
    pub started: bool,
    pub ready: bool,
    /// Why the container must be restarted.
    pub failed: Option<String>,
}

/// A start that waits for its hook. Until then the container does not count as running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PostStart {
    pub restart_count: u32,
    pub hook: Hook,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hook {
    /// The container itself is still being started.
    Due,
    /// The container has been started.
    Next,
    Runs,
    /// The message, in Kubernetes' wording.
    Failed(String),
}

impl Memory {
    /// For a pod that this node first saw at `accepted_at`.
    pub fn new(accepted_at: Timestamp) -> Self {
        Self { accepted_at, ..Self::default() }
    }

    pub(crate) fn pull_begun(&mut self, container: &str, restart_count: u32) {
        // Only the newest start's image matters.
        self.pulls.retain(|(name, count), _| name != container || *count == restart_count);
        self.pulls.entry((container.to_owned(), restart_count)).or_default().state = PullState::Pending;
    }

    pub(crate) fn pull_ended(
        &mut self,
        container: &str,
        restart_count: u32,
        result: Result<(), String>,
        now: Timestamp,
    ) {
        let pull = self.pulls.entry((container.to_owned(), restart_count)).or_default();
        match result {
            Ok(()) => *pull = Pull { state: PullState::Done, failure: None, failures: 0 },
            Err(message) => {
                pull.failures = pull.failures.saturating_add(1);
                pull.state = PullState::Failed;
                pull.failure = Some(Failure { message, at: now });
            }
        }
    }

    /// Records a restart. `ran` is how long the previous instance ran.
    pub fn restarted(&mut self, container: &str, restart_count: u32, ran: Option<Duration>) {
        let Some(before) = restart_count.checked_sub(1) else { return };
        if self.crashes.get(container).is_some_and(|crashes| crashes.restart_count == restart_count) {
            return;
        }
        let in_a_row = self.crashes_in_a_row(container, before, ran).saturating_add(1);
        self.crashes.insert(container.to_owned(), Crashes { restart_count, in_a_row });
    }

    /// The consecutive crashes that determine the back-off after start `restart_count` has exited. As in the kubelet, a daemon
    /// restart resets the count: a node's failure is not the container's fault.
    pub(crate) fn crashes_in_a_row(&self, container: &str, restart_count: u32, ran: Option<Duration>) -> u32 {
        match self.crashes.get(container) {
            // The restart is already decided, so no back-off remains.
            Some(crashes) if crashes.restart_count > restart_count => 0,
            _ if ran.is_some_and(|ran| ran >= CRASH_RESET) => 0,
            Some(crashes) if crashes.restart_count == restart_count => crashes.in_a_row,
            _ => 0,
        }
    }

    /// The state of a start's `postStart` hook; `None` if there is none or it has succeeded.
    pub(crate) fn hook(&self, container: &str, restart_count: u32) -> Option<&Hook> {
        let start = self.post_starts.get(container).filter(|start| start.restart_count == restart_count);
        start.map(|start| &start.hook)
    }

    /// `None` means that the hook succeeded.
    pub(crate) fn set_hook(&mut self, container: &str, restart_count: u32, hook: Option<Hook>) {
        match hook {
            Some(hook) => {
                _ = self.post_starts.insert(container.to_owned(), PostStart { restart_count, hook })
            }
            None => _ = self.post_starts.remove(container),
        }
    }

    /// Records a container's start, whichever source reports it.
    pub(crate) fn started(&mut self, observed: &Observed) {
        let Role::Container(name) = &observed.role else { return };
        self.made(Some(name));
        if self.hook(name, observed.restart_count) == Some(&Hook::Due) {
            self.set_hook(name, observed.restart_count, Some(Hook::Next));
        }
    }

    /// Drops hooks that are still due after all starts have finished or failed, unless their container exists: the engine may
    /// have started it and disconnected before replying.
    pub(crate) fn starts_are_over<'o>(&mut self, there: impl Iterator<Item = &'o Observed> + Clone) {
        self.post_starts.retain(|name, start| {
            let is_its = |observed: &Observed| {
                matches!(&observed.role, Role::Container(of) if of == name)
                    && observed.restart_count == start.restart_count
            };
            start.hook != Hook::Due || there.clone().any(is_its)
        });
    }

    pub(crate) fn refused(
        &mut self,
        container: Option<&str>,
        reason: &'static str,
        message: String,
        at: Timestamp,
    ) {
        let key = container.map(str::to_owned);
        let failures = self.refusals.get(&key).map_or(0, |refusal| refusal.failures).saturating_add(1);
        self.refusals.insert(key, Refusal { reason, message, at, failures });
    }

    /// Forgets the engine's failures to create or start a container, or the sandbox for `None`.
    pub fn made(&mut self, container: Option<&str>) {
        self.refusals.remove(&container.map(str::to_owned));
    }

    /// Gives a fully removed pod a terminal phase, which the holder of its finalizer waits for.
    pub fn is_over(&mut self) {
        let Some(status) = &mut self.status else { return };
        if !status.phase.as_deref().is_some_and(is_final_phase) {
            status.phase = Some("Failed".to_owned());
        }
    }

    /// Whether a stop is in progress. With `at_once`, only an immediate kill counts.
    pub(crate) fn is_stopping(&self, id: &str, at_once: bool) -> bool {
        self.stopping.contains_key(id) && (!at_once || self.killing.contains(id))
    }

    /// Records a container's exit. If the node killed it through no fault of its own, the next start has no back-off.
    pub fn ended(&mut self, observed: &Observed) {
        self.stopping.remove(&observed.id);
        let was_killed = self.killing.remove(&observed.id);
        let was_well = self.health.remove(&observed.id).is_none_or(|health| health.failed.is_none());
        let Role::Container(name) = &observed.role else { return };
        if was_killed && was_well {
            let crashes = Crashes { restart_count: observed.restart_count, in_a_row: 0 };
            self.crashes.insert(name.clone(), crashes);
        }
        if self.hook(name, observed.restart_count).is_some() {
            self.set_hook(name, observed.restart_count, None);
        }
    }

    /// Forgets the stops and the health of the removed container `id`.
    pub fn gone(&mut self, id: &str) {
        self.killing.remove(id);
        self.stopping.remove(id);
        self.health.remove(id);
    }
}
