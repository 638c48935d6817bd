//! In-place resize of running containers to the CPU and memory in their pod's spec.

use super::entry::Entry;
use super::reports::{Change, Report};
use super::state::Shell;
use crate::engine::{ContainerSpec, Engine};
use crate::identity::{Observed, Role};
use crate::planner::{Action, Plan, RESIZE_IN_PROGRESS, RESIZE_PENDING};
use crate::spec::{self, Context, find_container};
use gaggle_sched::controller::is_finished;
use gaggle_sched::scheduler::quantity;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Node, Pod, ResourceRequirements};
use k8s_openapi::api::core::v1::{PodCondition, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::time::Duration;

/// After a failed freeze or resize.
pub(super) const RETRY: SignedDuration = SignedDuration::from_secs(5);

impl Shell {
    pub(super) fn resize(&mut self, uid: &str, pod: &Pod, plan: &mut Plan, now: Timestamp) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let outdated = note_sizes(entry, pod, plan);
        let lacking = if outdated.is_empty() { None } else { self.lacking(uid, pod) };
        for (observed, container) in outdated.iter().filter(|_| lacking.is_none()) {
            self.resize_container(uid, pod, (observed, container), plan, now);
        }
        let Some(entry) = self.entries.get(uid) else { return };
        if lacking.is_some() {
            plan.wake(now + RETRY);
        }
        let is_failing = !outdated.is_empty() && lacking.is_none();
        let failure =
            entry.control.failure.as_ref().filter(|_| is_failing).map(|(why, _)| ("Error", why.clone()));
        let before = entry.memory.status.as_ref().or(pod.status.as_ref());
        set_condition(
            &mut plan.status,
            before,
            (RESIZE_PENDING, "True"),
            lacking.map(|why| ("Deferred", why)),
            now,
        );
        set_condition(&mut plan.status, before, (RESIZE_IN_PROGRESS, "True"), failure, now);
        let lists = [&mut plan.status.container_statuses, &mut plan.status.init_container_statuses];
        for status in lists.into_iter().flatten().flatten() {
            let start = (status.name.clone(), status.restart_count.unsigned_abs());
            let size =
                entry.control.sizes.get(&start).filter(|size| **size != ResourceRequirements::default());
            status.allocated_resources = size.and_then(|size| size.requests.clone());
            status.resources = size.cloned();
        }
    }

    /// Why the node has no room for the pod's new requests.
    fn lacking(&self, uid: &str, pod: &Pod) -> Option<String> {
        let node = self.inputs.view.read(|store| store.get_as::<Node>("", &self.inputs.owner.node))?;
        let offers = node.status.as_ref()?.allocatable.as_ref()?;
        ["cpu", "memory"].into_iter().find_map(|resource| {
            let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
            let wanted: i64 = containers.map(|it| requested(it.resources.as_ref(), resource)).sum();
            let own = held(self.entries.get(uid)?, resource);
            let others = self.entries.values().map(|entry| held(entry, resource)).sum::<i64>() - own;
            let free = quantity::amount(resource, offers.get(resource)?) - others;
            (wanted > own && wanted > free).then(|| {
                format!("Node didn't have enough resource: {resource}, requested: {wanted}, free: {free}")
            })
        })
    }

    fn resize_container(
        &mut self,
        uid: &str,
        pod: &Pod,
        (observed, container): (&Observed, &Container),
        plan: &mut Plan,
        now: Timestamp,
    ) {
        let (dir, mut limits) = (self.pod_dir(uid), ContainerSpec::default());
        self.inputs.view.read(|store| {
            let context = Context {
                pod,
                store,
                owner: &self.inputs.owner,
                desktop: &self.desktop,
                pod_ips: &[],
                dir: &dir,
            };
            spec::apply_resources(&context, container, &mut limits);
        });
        let (Some(linked), Some(entry)) = (&self.linked, self.entries.get_mut(uid)) else { return };
        let (id, start) = (observed.id.clone(), (container.name.clone(), observed.restart_count));
        if entry.memory.is_stopping(&id, false) || !entry.control.may_change(&id, now) {
            return;
        }
        if entry.control.sizes.get(&start).is_some_and(|size| needs_restart(container, size)) {
            return plan.actions.push(restart(pod, container, id));
        }
        entry.control.changing.insert(id.clone());
        let change = Change::Resized(start, container.resources.clone().unwrap_or_default().into());
        let (engine, reports, uid) = (linked.engine.clone(), self.reports.clone(), uid.to_owned());
        self.tasks.spawn(async move {
            let outcome = apply(&*engine, &id, &limits).await.map(|()| change);
            _ = reports.send(Report::Changed { uid, id, outcome }).await;
        });
    }
}

/// Records what containers start with, and returns those that run with something else than the spec has.
fn note_sizes(entry: &mut Entry, pod: &Pod, plan: &Plan) -> Vec<(Observed, Container)> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let sizes = &mut entry.control.sizes;
    for action in plan.actions.iter().filter(|_| !entry.busy) {
        if let Action::StartContainer { name, restart_count, .. } = action
            && let Some(container) = find_container(spec, name)
        {
            sizes.retain(|(other, count), _| other != name || count + 1 >= *restart_count);
            sizes.insert((name.clone(), *restart_count), container.resources.clone().unwrap_or_default());
        }
    }
    // After a restart of the daemon, only the status knows.
    for status in statuses(pod) {
        if let Some(size) = &status.resources {
            sizes
                .entry((status.name.clone(), status.restart_count.unsigned_abs()))
                .or_insert_with(|| size.clone());
        }
    }
    let running = entry.containers.values().filter(|observed| observed.is_running());
    let outdated = running.filter_map(|observed| {
        let Role::Container(name) = &observed.role else { return None };
        let container = find_container(spec, name)?;
        let (start, wanted) =
            ((name.clone(), observed.restart_count), container.resources.clone().unwrap_or_default());
        // A spec that never changed is what the container started with.
        if pod.metadata.generation <= Some(1) {
            sizes.entry(start.clone()).or_insert_with(|| wanted.clone());
        }
        (sizes.get(&start) != Some(&wanted)).then(|| (observed.clone(), container.into_owned()))
    });
    outdated.filter(|_| plan.ending_since.is_none()).collect()
}

fn statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let lists =
        pod.status.iter().flat_map(|status| [&status.container_statuses, &status.init_container_statuses]);
    lists.flatten().flatten()
}

fn requested(resources: Option<&ResourceRequirements>, resource: &str) -> i64 {
    let request = resources.and_then(|resources| resources.requests.as_ref()?.get(resource));
    request.map_or(0, |request| quantity::amount(resource, request))
}

/// How much of a resource a pod's containers hold now.
fn held(entry: &Entry, resource: &str) -> i64 {
    let pod = entry.pod().filter(|pod| !is_finished(pod));
    let containers = pod.iter().flat_map(|pod| &pod.spec).flat_map(|spec| &spec.containers);
    let each = containers.map(|container| {
        let size = entry.control.sizes.iter().rfind(|((name, _), _)| *name == container.name);
        requested(size.map(|(_, size)| size).or(container.resources.as_ref()), resource)
    });
    each.sum()
}

fn needs_restart(container: &Container, size: &ResourceRequirements) -> bool {
    let of = |resources: &ResourceRequirements, name: &str| {
        [&resources.requests, &resources.limits]
            .map(|all| all.as_ref().and_then(|all| all.get(name).cloned()))
    };
    let wanted = container.resources.clone().unwrap_or_default();
    let mut policies =
        container.resize_policy.iter().flatten().filter(|it| it.restart_policy == "RestartContainer");
    policies.any(|policy| of(size, &policy.resource_name) != of(&wanted, &policy.resource_name))
}

fn restart(pod: &Pod, container: &Container, id: String) -> Action {
    // Under OnFailure, a clean exit would count as finished work.
    let spec = pod.spec.as_ref().filter(|spec| spec.restart_policy.as_deref() != Some("OnFailure"));
    let seconds = spec.map_or(0, |spec| spec.termination_grace_period_seconds.unwrap_or(30));
    Action::Stop {
        id,
        container: container.name.clone(),
        grace: Duration::from_secs(seconds.try_into().unwrap_or(0)),
        pre_stop: container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.clone()).map(Box::new),
        why: format!("Container {} resize requires restart", container.name),
    }
}

async fn apply(engine: &dyn Engine, id: &str, limits: &ContainerSpec) -> Result<(), String> {
    let used = engine.counters(id).await.map_err(|error| error.to_string())?.memory_bytes;
    // cgroup v2 would kill the container.
    if let Some(limit) = limits.memory_bytes.filter(|limit| limit.unsigned_abs() < used) {
        return Err(format!("the container uses more memory than its new limit of {limit} bytes"));
    }
    engine.resize(id, limits).await.map_err(|error| error.to_string())
}

/// Sets a condition with this reason and message, or removes it. It keeps the time that it had `before`.
pub(super) fn set_condition(
    status: &mut PodStatus,
    before: Option<&PodStatus>,
    (type_, value): (&str, &str),
    why: Option<(&str, String)>,
    now: Timestamp,
) {
    let conditions = status.conditions.get_or_insert_default();
    let Some((reason, message)) = why else { return conditions.retain(|condition| condition.type_ != type_) };
    let mut old = before.into_iter().flat_map(|before| before.conditions.iter().flatten());
    let since = old
        .find(|old| old.type_ == type_ && old.status == value)
        .and_then(|old| old.last_transition_time.clone());
    let new = PodCondition {
        type_: type_.into(),
        status: value.into(),
        reason: Some(reason.into()),
        message: Some(message),
        last_transition_time: since.or(Some(Time(now))),
        ..PodCondition::default()
    };
    match conditions.iter_mut().find(|condition| condition.type_ == type_) {
        Some(condition) => *condition = new,
        None => conditions.push(new),
    }
}
