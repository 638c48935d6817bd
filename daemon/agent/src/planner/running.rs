//! The next step of a pod that should run.

use super::action::Action;
use super::backoff::{after, delay};
use super::draft::{Draft, Waiting};
use super::input::Input;
use super::memory::Hook;
use super::standing::{Current, Ended, PodStanding, Standing};
use super::{ending, images};
use crate::identity::{Observed, spec_hash};
use crate::spec::{self, Volume, is_sidecar, is_workflow_step};
use gaggle_sched::controller::node::FIXED_RESTART_DELAY;
use gaggle_sched::state::Key;
use k8s_openapi::api::core::v1::{Container, Node};
use std::time::Duration;

/// Starts and restarts containers as needed, and cleans up a finished pod.
pub(crate) fn carry_on(input: &Input, pod: &PodStanding, draft: &mut Draft) {
    tidy(pod, draft);
    let finished = |standing: &Standing| matches!(&standing.current, Current::Ended(ended) if !restarts(input, &standing.container, ended));
    let init_failed = pod.init.iter().any(|init| {
        !is_sidecar(&init.container)
            && matches!(&init.current, Current::Ended(ended) if !ended.succeeded())
            && finished(init)
    });
    if init_failed || (!pod.main.is_empty() && pod.main.iter().all(finished)) {
        ending::leave_finished(input, pod, draft);
        return;
    }
    if sandbox_is_lost(input, pod, draft) {
        return;
    }
    restart_unwell(input, pod, draft);
    let mut starts = Starts { input, pod, draft, volumes: None, needs_sandbox: false };
    // A debug container must not wait for a pod that fails to start.
    for standing in &pod.ephemeral {
        starts.bring_up(standing);
    }
    if starts.initialise() {
        for standing in &pod.main {
            starts.bring_up(standing);
            // Later containers wait until this one's hook has finished.
            if has_hook(&standing.container) && starts.is_on_its_way(standing) {
                break;
            }
        }
    }
    let needs_sandbox = starts.needs_sandbox;
    if needs_sandbox && pod.sandbox.is_none() {
        start_sandbox(input, pod, draft);
    }
}

/// Whether a container that ended is to run again.
pub(super) fn restarts(input: &Input, container: &Container, ended: &Ended) -> bool {
    let spec = input.context.pod.spec.as_ref();
    if spec.is_some_and(|spec| spec::is_ephemeral(spec, &container.name)) {
        return false;
    }
    if ended.spec_hash.as_ref().is_some_and(|hash| !hash.is_empty() && *hash != spec_hash(container)) {
        return true;
    }
    if is_sidecar(container) {
        return true;
    }
    let is_init = spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let is_init = is_init.into_iter().any(|init| init.name == container.name);
    match spec.and_then(|spec| spec.restart_policy.as_deref()) {
        Some("Never") => false,
        Some("OnFailure") => !ended.succeeded(),
        _ => !(is_init && ended.succeeded()),
    }
}

/// The failed container whose files a restart keeps. Argo repeats the command of a container set inside its container.
fn retried_container<'a>(input: &Input, standing: &'a Standing) -> Option<&'a str> {
    let Current::Ended(ended) = &standing.current else { return None };
    let policy = input.context.pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
    let is_retried = is_workflow_step(input.context.pod) && policy == Some("OnFailure");
    let is_same = ended.spec_hash == Some(spec_hash(&standing.container));
    let id = ended.terminated.container_id.as_deref()?.strip_prefix("docker://");
    id.filter(|_| is_retried && is_same && !is_sidecar(&standing.container))
}

/// The wait before a container that has crashed so many times in a row is restarted.
fn restart_delay(input: &Input, crashes: u32) -> Duration {
    let node = input.context.store.get(&Key::of::<Node>("", input.context.owner.node.as_str()));
    let is_fixed = node.is_some_and(|node| node.annotation(FIXED_RESTART_DELAY) == Some("true"));
    delay(if is_fixed { 1 } else { crashes })
}

/// Removes superseded containers. The last one that exited is kept for `logs --previous`.
fn tidy(pod: &PodStanding, draft: &mut Draft) {
    let mut surplus: Vec<_> = pod.old_sandboxes.clone();
    for standing in pod.all() {
        let kept = usize::from(!standing.is_absent());
        surplus.extend(standing.older.iter().rev().skip(kept).filter(|older| !older.is_running()));
    }
    draft.actions.extend(surplus.into_iter().map(discard));
}

/// Removes a container, but not the memory volumes, which the newer one shares.
fn discard(observed: &Observed) -> Action {
    Action::Remove { id: observed.id.clone(), volumes: Vec::new(), is_over: false }
}

/// A sandbox that exited (engine restart, reboot) loses its network. Its remaining containers are stopped, and the pod continues
/// in a new sandbox.
fn sandbox_is_lost(input: &Input, pod: &PodStanding, draft: &mut Draft) -> bool {
    let mut running = pod.running().peekable();
    match pod.sandbox {
        Some(sandbox) if sandbox.is_running() => return false,
        None if running.peek().is_none() => return false,
        Some(sandbox) if running.peek().is_none() => draft.actions.push(discard(sandbox)),
        _ => {
            for (container, observed) in running {
                let why = "Pod sandbox changed, it will be killed and re-created.";
                ending::stop(input, container, observed, why, draft);
            }
        }
    }
    for standing in pod.all().filter(|standing| !matches!(standing.current, Current::Ended(_))) {
        draft.waiting.insert(standing.container.name.clone(), Waiting::new("ContainerCreating", ""));
    }
    true
}

/// Stops containers that failed a probe or their `postStart` hook, or whose image changed. They restart on exit.
fn restart_unwell(input: &Input, pod: &PodStanding, draft: &mut Draft) {
    for (container, observed) in pod.running() {
        let hook = input.memory.hook(&container.name, observed.restart_count);
        let health = input.memory.health.get(&observed.id);
        if let Some(Hook::Failed(_)) = hook {
            ending::stop(input, container, observed, "FailedPostStartHook", draft);
        } else if let Some((health, why)) = health.and_then(|health| Some((health, health.failed.as_ref()?)))
        {
            let probe = if health.started { &container.liveness_probe } else { &container.startup_probe };
            let own = probe.as_ref().and_then(|probe| probe.termination_grace_period_seconds);
            let own = own.and_then(|seconds| u64::try_from(seconds).ok()).map(Duration::from_secs);
            let grace = own.unwrap_or_else(|| ending::grace(input));
            ending::stop_within(input, container, observed, grace, why, draft);
        } else if !observed.spec_hash.is_empty() && observed.spec_hash != spec_hash(container) {
            let why = format!("Container {} definition changed, will be restarted", container.name);
            ending::stop(input, container, observed, &why, draft);
        }
    }
}

fn start_sandbox(input: &Input, pod: &PodStanding, draft: &mut Draft) {
    if let Some(refusal) = input.memory.refusals.get(&None)
        && input.now < refusal.retry_at()
    {
        draft.wake(refusal.retry_at());
        return;
    }
    // No label holds the previous sandbox's number any more, so use the containers' counts.
    let count = pod.all().map(Standing::next_count).max().unwrap_or_default();
    // Without its volumes a pod does not start at all.
    if let Ok(spec) = spec::volumes(&input.context).and_then(|_| spec::sandbox(&input.context, count)) {
        draft.actions.push(Action::StartSandbox { spec: Box::new(spec) });
    }
}

fn has_hook(container: &Container) -> bool {
    container.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.post_start.is_some())
}

/// Whether a container has started, as later containers require.
pub(crate) fn has_started(input: &Input, standing: &Standing) -> bool {
    let Current::Running { observed, .. } = standing.current else { return false };
    standing.container.startup_probe.is_none()
        || input.memory.health.get(&observed.id).is_some_and(|health| health.started)
}

/// Whether the containers after this sidecar must still wait. Argo's sidecars may be short commands, which are never seen running.
pub(crate) fn blocks_start(input: &Input, sidecar: &Standing) -> bool {
    let last_exit = match &sidecar.current {
        Current::Ended(ended) => Some(&ended.terminated),
        _ => sidecar.previous.as_ref(),
    };
    let is_done = is_workflow_step(input.context.pod) && last_exit.is_some_and(|exit| exit.exit_code == 0);
    !is_done && !has_started(input, sidecar)
}

struct Starts<'d, 'a> {
    input: &'d Input<'a>,
    pod: &'d PodStanding<'a>,
    draft: &'d mut Draft,
    volumes: Option<Vec<Volume>>,
    needs_sandbox: bool,
}

impl Starts<'_, '_> {
    /// Runs the init containers in order; true once none blocks the main containers.
    fn initialise(&mut self) -> bool {
        let pod = self.pod;
        // If a main container exists, the init containers have succeeded, even if they were removed since.
        let passed = pod.main.iter().any(|main| !main.is_absent());
        for standing in &pod.init {
            let done = match &standing.current {
                _ if is_sidecar(&standing.container) => {
                    self.bring_up(standing);
                    !blocks_start(self.input, standing)
                }
                _ if passed => true,
                Current::Ended(ended)
                    if ended.succeeded() && !restarts(self.input, &standing.container, ended) =>
                {
                    true
                }
                _ => {
                    self.bring_up(standing);
                    false
                }
            };
            if !done && !passed {
                self.not_yet();
                return false;
            }
        }
        true
    }

    /// Marks the remaining containers as waiting for the init containers.
    fn not_yet(&mut self) {
        for standing in self.pod.all().filter(|standing| standing.is_absent()) {
            let waiting = Waiting::new("PodInitializing", "");
            self.draft.waiting.entry(standing.container.name.clone()).or_insert(waiting);
        }
    }

    fn bring_up(&mut self, standing: &Standing) {
        match &standing.current {
            Current::Running { .. } => {}
            Current::Starting { hook: Hook::Failed(why), .. } => {
                self.wait(standing, Waiting::new("PostStartHookError", why.clone()));
            }
            Current::Starting { .. } => self.wait(standing, Waiting::new("ContainerCreating", "")),
            // Left behind by an incomplete start.
            Current::Created(observed) => {
                self.draft.actions.push(discard(observed));
                self.wait(standing, Waiting::new("ContainerCreating", ""));
            }
            Current::Absent => self.start(standing),
            Current::Ended(ended) => {
                if restarts(self.input, &standing.container, ended) && !self.backing_off(standing, ended) {
                    self.start(standing);
                }
            }
        }
    }

    /// Whether a container is starting and has not failed.
    fn is_on_its_way(&self, standing: &Standing) -> bool {
        let waiting = self.draft.waiting.get(&standing.container.name);
        waiting.is_some_and(|waiting| waiting.reason == "ContainerCreating")
    }

    fn wait(&mut self, standing: &Standing, waiting: Waiting) {
        self.draft.waiting.insert(standing.container.name.clone(), waiting);
    }

    fn backing_off(&mut self, standing: &Standing, ended: &Ended) -> bool {
        let name = &standing.container.name;
        let crashes = self.input.memory.crashes_in_a_row(name, ended.restart_count, ended.ran());
        // The first restart is immediate, as is one after an exit whose time is unknown.
        let (Some(finished_at), true) = (ended.finished_at(), crashes > 0) else { return false };
        let delay = restart_delay(self.input, crashes);
        let until = after(finished_at, delay);
        // An exit time in the future means that the clock was set back, so the elapsed time is unknown.
        if self.input.now >= until || self.input.now < finished_at {
            return false;
        }
        self.draft.wake(until);
        let pod = &self.input.context.pod.metadata;
        let text = |field: &Option<String>| field.clone().unwrap_or_default();
        let message = format!(
            "back-off {} restarting failed container={name} pod={}_{}({})",
            readable(delay.as_secs()),
            text(&pod.name),
            text(&pod.namespace),
            text(&pod.uid)
        );
        self.wait(standing, Waiting::new("CrashLoopBackOff", message));
        true
    }

    fn start(&mut self, standing: &Standing) {
        let (container, count) = (&*standing.container, standing.next_count());
        let sandbox_wanted = self.pod.sandbox.is_none();
        if let Some(why) = self.refusal(container) {
            return self.wait(standing, Waiting::new("CreateContainerConfigError", why));
        }
        let image = match images::ready(self.input, container, count, self.draft) {
            Ok(image) => image,
            Err(waiting) => {
                // The image is pulled while the sandbox starts.
                self.needs_sandbox |= waiting.reason == "ContainerCreating";
                return self.wait(standing, waiting);
            }
        };
        if let Some(refusal) = self.input.memory.refusals.get(&Some(container.name.clone()))
            && self.input.now < refusal.retry_at()
        {
            self.draft.wake(refusal.retry_at());
            return self.wait(standing, Waiting::new(refusal.reason, refusal.message.clone()));
        }
        if self.volumes.is_none() {
            match spec::volumes(&self.input.context) {
                Ok(volumes) => self.volumes = Some(volumes),
                // As the kubelet does: the pod waits for its volumes, with a FailedMount event.
                Err(error) => {
                    let why = format!("MountVolume.SetUp failed: {error}");
                    return self.wait(standing, Waiting::new("ContainerCreating", why));
                }
            }
        }
        let volumes = self.volumes.as_deref().unwrap_or_default();
        let sandbox = self.pod.sandbox.map_or("", |sandbox| sandbox.id.as_str());
        let built = spec::container(&self.input.context, container, volumes, sandbox, count);
        match built {
            Err(error) => {
                self.wait(standing, Waiting::new("CreateContainerConfigError", error.to_string()));
                self.needs_sandbox = true;
            }
            Ok(_) if sandbox_wanted => {
                self.needs_sandbox = true;
                let refusal = self.input.memory.refusals.get(&None);
                let message = refusal.map(|refusal| refusal.message.clone()).unwrap_or_default();
                self.wait(standing, Waiting::new("ContainerCreating", message));
            }
            Ok((mut spec, needs)) => {
                spec.image = image;
                spec.options.continues = retried_container(self.input, standing).map(str::to_owned);
                match self.process_namespace(&container.name) {
                    Ok(namespace) => spec.pid = namespace.or(spec.pid),
                    Err(waiting) => return self.wait(standing, waiting),
                }
                self.draft.actions.push(Action::StartContainer {
                    name: container.name.clone(),
                    restart_count: count,
                    spec: Box::new(spec),
                    volumes: volumes.to_vec(),
                    needs: Box::new(needs),
                    has_hook: has_hook(container),
                });
                self.wait(standing, Waiting::new("ContainerCreating", ""));
            }
        }
    }

    /// Why a container must not start. A pod that already started, perhaps under an older version, continues.
    fn refusal(&self, container: &Container) -> Option<String> {
        let mut declared = self.pod.init.iter().chain(&self.pod.main);
        let is_ephemeral = self.pod.ephemeral.iter().any(|one| one.container.name == container.name);
        (is_ephemeral || declared.all(Standing::is_absent))
            .then(|| spec::refusal(self.input.context.pod, &container.name))?
    }

    /// The container whose PID namespace this one joins, if any.
    fn process_namespace(&self, name: &str) -> Result<Option<String>, Waiting> {
        let spec = self.input.context.pod.spec.as_ref();
        let Some(target) = spec.and_then(|spec| spec::process_target(spec, name)) else { return Ok(None) };
        let mut running = self.pod.running();
        let found = running.find(|(container, _)| container.name == target);
        let missing =
            || Waiting::new("CreateContainerError", format!("the target container {target} does not run"));
        found.map(|(_, observed)| Some(format!("container:{}", observed.id))).ok_or_else(missing)
    }
}

/// Seconds as Kubernetes' messages write them: `10s`, `2m40s`, `5m0s`.
fn readable(seconds: u64) -> String {
    match (seconds / 60, seconds % 60) {
        (0, seconds) => format!("{seconds}s"),
        (minutes, seconds) => format!("{minutes}m{seconds}s"),
    }
}
