//! The VerticalPodAutoscaler: recommendations from usage, and which pods to update. Pure.
//!
//! The percentiles, margin, confidence and OOM rules are those of Kubernetes' recommender.

mod histogram;
mod peaks;
mod policy;

pub(crate) use policy::Mode;
pub(crate) use policy::complete;
pub use policy::{AUTOSCALERS, Autoscaler, Recommendations};

use super::TargetPod;
use crate::controller::loaded::Loaded;
use crate::controller::{disruption, instant, node, pods};
use crate::state::{Key, Store, Txn};
use histogram::Histogram;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use peaks::Peaks;
use policy::{RESOURCES, Recommendation, amount, stated, written};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MARGIN: f64 = 1.15;
const MIB: i64 = 1 << 20;
/// The least that is recommended, and the step of a recommendation, for each of [`RESOURCES`].
const FLOOR: [i64; 2] = [25, 64 * MIB];
const STEP: [i64; 2] = [1, MIB];
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// A pod of this age is also updated within the bounds, if its request is a tenth off.
const OLD_POD: Duration = Duration::from_secs(12 * 3600);
/// How long a resize may wait for room on the node before the pod is recreated.
const RESIZE_PATIENCE: Duration = Duration::from_secs(60);

/// What a leader has seen of one autoscaler's containers, by name.
#[derive(Clone, Debug, Default)]
pub struct History(BTreeMap<String, Seen>);

#[derive(Clone, Debug, Default)]
struct Seen {
    cpu: Histogram,
    memory: Peaks,
    /// How long there have been samples.
    observed: Duration,
    /// The memory that the last OOM kill calls for, and when that was learnt.
    after_oom: Option<(i64, Duration)>,
    /// When that kill happened.
    last_oom: Option<Time>,
}

impl History {
    /// Starts from the previous leader's recommendation, weighted as an hour of CPU samples and one memory peak.
    pub fn resume(autoscaler: &Autoscaler, now: &Time) -> Self {
        let recommendations = autoscaler.status.recommendation.container_recommendations.iter();
        let seen = recommendations.map(|recommendation| {
            let mut seen = Seen { observed: HOUR, last_oom: Some(now.clone()), ..Seen::default() };
            // Undoes the rounding too, or each new leader would raise it by a bucket.
            let [cpu, memory] = std::array::from_fn(|index| {
                let target = amount(&recommendation.uncapped_target, RESOURCES[index])?;
                Some((target - STEP[index]) as f64 / MARGIN)
            });
            if let Some(cpu) = cpu {
                seen.cpu.add(cpu, HOUR, Duration::ZERO);
            }
            seen.memory = memory.map(Peaks::starting_at).unwrap_or_default();
            (recommendation.container_name.clone(), seen)
        });
        Self(seen.collect())
    }

    /// Takes in samples that each stand for `period`. `clock` is monotonic.
    pub fn observe(&mut self, pods: &[TargetPod], period: Duration, clock: Duration) {
        let unfinished = pods.iter().filter(|it| !pods::is_finished(&it.pod));
        let running: BTreeSet<_> = unfinished.map(|it| uid(&it.pod)).collect();
        let mut sampled = Vec::new();
        for TargetPod { pod, sample } in pods {
            for container in containers(pod) {
                let seen = self.0.entry(container.name.clone()).or_default();
                seen.note_oom(pod, container, clock);
                let usage = sample.as_ref().and_then(|sample| sample.containers.get(&container.name));
                let Some(&(nanocores, bytes)) = usage else { continue };
                seen.cpu.add(nanocores as f64 / 1e6, period, clock);
                seen.memory.raise(uid(pod), bytes, clock);
                if !sampled.contains(&&container.name) {
                    sampled.push(&container.name);
                    seen.observed += period;
                }
            }
        }
        for seen in self.0.values_mut() {
            seen.memory.settle(|uid| running.contains(uid), clock);
        }
    }

    /// A recommendation for each container that has one, from the usage recorded so far. `clock` is monotonic time.
    pub fn recommend(&self, autoscaler: &Autoscaler, clock: Duration) -> Recommendations {
        let all = self.0.iter().filter_map(|(name, seen)| seen.recommend(name, autoscaler, clock));
        Recommendations { container_recommendations: all.collect() }
    }
}

impl Seen {
    fn note_oom(&mut self, pod: &Pod, container: &Container, clock: Duration) {
        let Some(at) = oom_killed_at(pod, container).filter(|at| Some(*at) > self.last_oom.as_ref()) else {
            return;
        };
        // The status has what the container ran with, where the spec may have grown since.
        let ran_with = status_of(pod, container).and_then(|status| status.resources.clone());
        let ran = Container { resources: ran_with.or(container.resources.clone()), ..Container::default() };
        let (request, limit) = stated(&ran, "memory");
        let peak = self.memory.of(uid(pod));
        let used = limit.unwrap_or(request.max(peak.try_into().unwrap_or(0)));
        let wanted = used.saturating_add((used / 5).max(100 * MIB));
        self.memory.raise(uid(pod), used.try_into().unwrap_or(0), clock);
        self.after_oom = Some((wanted.max(self.oom_floor(clock)), clock));
        self.last_oom = Some(at.clone());
    }

    fn oom_floor(&self, clock: Duration) -> i64 {
        self.after_oom.filter(|(_, at)| clock.saturating_sub(*at) < DAY).map_or(0, |(bytes, _)| bytes)
    }

    fn recommend(&self, name: &str, autoscaler: &Autoscaler, clock: Duration) -> Option<Recommendation> {
        let policy = autoscaler.policy(name);
        let mut made = Recommendation { container_name: name.into(), ..Recommendation::default() };
        // The shorter the history, the wider the bounds.
        let days = self.observed.max(Duration::from_secs(1)).div_duration_f64(DAY);
        let (down, up) = ((1.0 + 0.001 / days).powi(-2), 1.0 + 1.0 / days);
        for (index, resource) in RESOURCES.into_iter().enumerate().filter(|(_, it)| policy.controls(it)) {
            let floor = if resource == "memory" { self.oom_floor(clock) } else { 0 }.max(FLOOR[index]);
            let estimate = |share: f64, factor: f64| {
                let used = match resource {
                    "memory" => self.memory.percentile(share, clock),
                    _ => self.cpu.percentile(share),
                };
                let value = used? * MARGIN * factor;
                let steps = (value / STEP[index] as f64).ceil() as i64;
                Some(steps.saturating_mul(STEP[index]).max(floor))
            };
            let (Some(lower), Some(target), Some(upper)) =
                (estimate(0.5, down), estimate(0.9, 1.0), estimate(0.95, up))
            else {
                continue;
            };
            made.uncapped_target.insert(resource.into(), written(resource, target));
            for (field, value) in
                [(&mut made.lower_bound, lower), (&mut made.target, target), (&mut made.upper_bound, upper)]
            {
                field.insert(resource.into(), written(resource, policy.cap(resource, value)));
            }
        }
        (!made.target.is_empty()).then_some(made)
    }
}

/// How to bring a pod to its recommendation.
#[derive(Clone, Debug, PartialEq)]
pub enum Update {
    /// Resize it to this. If that is refused, [`recreate`] it.
    InPlace(Box<Pod>),
    /// Evict it, so that its replacement starts with the recommended resources.
    Recreate,
}

/// `None` if the pod is to stay as it is.
pub fn update(store: &Store, autoscaler: &Autoscaler, pod: &Pod, now: &Time) -> Option<Update> {
    let mode = autoscaler.spec.update_policy.update_mode;
    if matches!(mode, Mode::Off | Mode::Initial) || !pods::is_active(pod) {
        return None;
    }
    let age = |since: Option<&Time>| since.map_or(Duration::ZERO, |since| instant::elapsed(now, since));
    if let Some(waiting) = pods::condition(pod, "PodResizePending") {
        return (age(waiting.last_transition_time.as_ref()) >= RESIZE_PATIENCE).then_some(Update::Recreate);
    }
    let mut resized = autoscaler.resized(pod);
    if pods::is_batch(pod) {
        keep_memory(pod, &mut resized);
    }
    let is_old = age(pod.metadata.creation_timestamp.as_ref()) >= OLD_POD;
    let (mut is_due, mut restarts) = (false, false);
    for (container, wanted) in containers(pod).zip(containers(&resized)) {
        let Some(recommendation) = autoscaler.recommendation(&container.name) else { continue };
        for resource in RESOURCES {
            let (request, target) = (stated(container, resource).0, stated(wanted, resource).0);
            let lower = amount(&recommendation.lower_bound, resource).unwrap_or(0);
            let upper = amount(&recommendation.upper_bound, resource).unwrap_or(i64::MAX);
            let is_off = is_old && (request - target).abs() > request / 10;
            is_due |= request != target && (request < lower || request > upper || is_off);
            let mut policies = container.resize_policy.iter().flatten();
            restarts |= request != target
                && policies.any(|it| it.resource_name == resource && it.restart_policy == "RestartContainer");
        }
    }
    // A replacement would not get what a LimitRange refuses either.
    if !is_due || crate::admission::check_limits(store, &resized).is_err() {
        return None;
    }
    // A restart is a disruption, which has to pass the pod's budget.
    Some(if mode == Mode::Recreate || restarts { Update::Recreate } else { Update::InPlace(resized.into()) })
}

/// Evicts a pod so that its replacement gets the recommendation, or says why not. `all` are the autoscaler's pods.
pub fn recreate(
    store: &Store,
    autoscaler: &Autoscaler,
    (key, all): (&Key, &[TargetPod]),
    now: &Time,
) -> Result<Txn, String> {
    let pod = Loaded::<Pod>::get(store, key).ok_or("it is gone")?;
    let policy = &autoscaler.spec.update_policy;
    let least = policy.min_replicas.unwrap_or(2);
    let mut others =
        all.iter().map(|other| &other.pod).filter(|other| other.metadata.uid != pod.metadata.uid);
    if policy.update_mode == Mode::InPlace {
        return Err("updateMode is InPlace".into());
    } else if pods::is_batch(&pod) {
        return Err("a batch pod would lose its work".into());
    } else if all.len() < least {
        return Err(format!("there are fewer pods than updatePolicy.minReplicas ({least})"));
    } else if pods::is_ready(&pod) && others.any(|other| !pods::is_ready(other) || !pods::is_active(other)) {
        return Err("another pod is not ready".into());
    }
    let budget = disruption::evict(store, &pod).map_err(|blocked| blocked.to_string())?;
    let stop = node::disrupted(&pod, "EvictedByVPA", "its replacement gets the recommended resources", now);
    Ok(budget.into_iter().chain(stop).collect::<Vec<_>>().into())
}

/// Takes back each reduction of memory. A task's peak may lie ahead, and an OOM kill would lose its work.
fn keep_memory(pod: &Pod, resized: &mut Pod) {
    let wanted = resized.spec.iter_mut().flat_map(|spec| &mut spec.containers);
    for (container, wanted) in containers(pod).zip(wanted) {
        if stated(wanted, "memory").0 >= stated(container, "memory").0 {
            continue;
        }
        let (Some(old), Some(new)) = (&container.resources, &mut wanted.resources) else { continue };
        for (old, new) in [(&old.requests, &mut new.requests), (&old.limits, &mut new.limits)] {
            if let Some(memory) = old.as_ref().and_then(|old| old.get("memory")) {
                new.get_or_insert_default().insert("memory".into(), memory.clone());
            }
        }
    }
}

fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| &spec.containers)
}

fn status_of<'a>(pod: &'a Pod, container: &Container) -> Option<&'a ContainerStatus> {
    pod.status.as_ref()?.container_statuses.iter().flatten().find(|status| status.name == container.name)
}

fn oom_killed_at<'a>(pod: &'a Pod, container: &Container) -> Option<&'a Time> {
    let status = status_of(pod, container)?;
    let ends = [&status.state, &status.last_state].into_iter().flatten().flat_map(|it| &it.terminated);
    ends.filter(|end| end.reason.as_deref() == Some("OOMKilled")).find_map(|end| end.finished_at.as_ref())
}

#[cfg(test)]
mod tests;
