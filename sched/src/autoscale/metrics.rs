//! How many replicas one metric asks for.

use super::Why;
use crate::controller::pods;
use crate::scheduler::quantity::{self, Format};
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus,
    ResourceMetricStatus,
};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// For this long after its start, a pod's CPU counts only if it was ready during the whole sample.
const CPU_INITIALIZATION_SECONDS: i64 = 300;
/// A pod that turned unready within this time of its start has never been ready.
const INITIAL_READINESS_SECONDS: i64 = 30;
const NANOS: f64 = 1e9;

/// A pod that the target's selector matches.
pub struct TargetPod {
    /// The pod's object, with its requests and readiness.
    pub pod: Arc<Pod>,
    /// Its current usage; `None` if there is no measurement.
    pub sample: Option<Sample>,
}

/// What a pod's running containers use.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// When the measurement began, by the clock of the pod's node.
    pub since: Timestamp,
    /// Nanocores and bytes by container.
    pub containers: BTreeMap<String, (u64, u64)>,
}

pub(super) struct Evaluated {
    pub replicas: i32,
    pub status: MetricStatus,
    pub name: String,
}

pub(super) fn evaluate(
    spec: &MetricSpec,
    pods: &[TargetPod],
    current: i32,
    tolerance: RangeInclusive<f64>,
    now: &Time,
) -> Result<Evaluated, Why> {
    let (reason, metric) = match (&spec.resource, &spec.container_resource) {
        (Some(it), _) => {
            ("FailedGetResourceMetric", Metric { name: &it.name, container: None, target: &it.target })
        }
        (_, Some(it)) => (
            "FailedGetContainerResourceMetric",
            Metric { name: &it.name, container: Some(&it.container), target: &it.target },
        ),
        _ => {
            let reason = match spec.type_.as_str() {
                "Pods" => "FailedGetPodsMetric",
                "Object" => "FailedGetObjectMetric",
                _ => "FailedGetExternalMetric",
            };
            let message = "need a custom metrics API, which gaggle lacks; use Resource or ContainerResource";
            return Err((reason, format!("metrics of type {} {message}", spec.type_)));
        }
    };
    let (replicas, current) = metric.replicas(pods, current, tolerance, now).map_err(|why| (reason, why))?;
    let (name, mut status) = (metric.name.to_owned(), MetricStatus::default());
    status.type_.clone_from(&spec.type_);
    match metric.container.map(str::to_owned) {
        Some(container) => {
            status.container_resource = Some(ContainerResourceMetricStatus { container, current, name })
        }
        None => status.resource = Some(ResourceMetricStatus { current, name }),
    }
    let of = metric.container.map(|container| format!(" of container {container}")).unwrap_or_default();
    Ok(Evaluated { replicas, status, name: format!("{} use{of}", metric.name) })
}

struct Metric<'a> {
    name: &'a str,
    container: Option<&'a str>,
    target: &'a MetricTarget,
}

/// Sums over pods, in cores or bytes.
#[derive(Clone, Copy, Default)]
struct Group {
    pods: i32,
    used: f64,
    /// The use at which each pod would be exactly on target.
    goal: f64,
    requested: f64,
}

impl Metric<'_> {
    fn replicas(
        &self,
        pods: &[TargetPod],
        current: i32,
        tolerance: RangeInclusive<f64>,
        now: &Time,
    ) -> Result<(i32, MetricValueStatus), String> {
        if !matches!(self.name, "cpu" | "memory") {
            return Err(format!("only cpu and memory are measured, not {}", self.name));
        }
        let [measured, missing, unready] = self.groups(pods, now)?;
        if measured.pods == 0 {
            return Err(format!("no ready pod of the target has reported its {} use yet", self.name));
        }
        let ratio = measured.used / measured.goal;
        // Pods without a usable sample are assumed to speak against the change.
        let mut all =
            Group { pods: measured.pods + missing.pods, goal: measured.goal + missing.goal, ..measured };
        if ratio > 1.0 {
            (all.pods, all.goal) = (all.pods + unready.pods, all.goal + unready.goal);
        } else {
            all.used += missing.goal.max(missing.requested);
        }
        let damped = all.used / all.goal;
        // The margin keeps 3.0000000000000004 from becoming 4.
        let wanted = (damped * f64::from(all.pods) - 1e-9).ceil() as i32;
        // A rollout has more or fewer pods than replicas, which must not turn the direction either.
        let replicas = match damped {
            _ if tolerance.contains(&damped) || (ratio > 1.0) != (damped > 1.0) => current,
            _ if damped > 1.0 => wanted.max(current),
            _ => wanted.min(current),
        };
        Ok((replicas, self.shown(&measured)))
    }

    /// Pods with a usable sample, those without a sample, and those that are still starting.
    fn groups(&self, pods: &[TargetPod], now: &Time) -> Result<[Group; 3], String> {
        let [mut measured, mut missing, mut unready] = [Group::default(); 3];
        for TargetPod { pod, sample } in pods.iter().filter(|it| pods::is_active(&it.pod)) {
            let (goal, requested) = match (self.target.average_utilization, &self.target.average_value) {
                (_, Some(value)) => (amount(value), 0.0),
                (Some(percent), _) => self.request(pod).map(|it| (it * f64::from(percent) / 100.0, it))?,
                _ => return Err("the target needs averageUtilization or averageValue".into()),
            };
            let (group, used) = match sample.as_ref().and_then(|sample| Some((sample, self.used(sample)?))) {
                _ if pods::phase(pod) == "Pending" => (&mut unready, 0.0),
                None => (&mut missing, 0.0),
                Some((sample, _)) if self.name == "cpu" && is_starting(pod, sample, now) => {
                    (&mut unready, 0.0)
                }
                Some((_, used)) => (&mut measured, used),
            };
            (group.pods, group.used) = (group.pods + 1, group.used + used);
            (group.goal, group.requested) = (group.goal + goal, group.requested + requested);
        }
        Ok([measured, missing, unready])
    }

    fn covers(&self, container: &str) -> bool {
        self.container.is_none_or(|wanted| wanted == container)
    }

    fn used(&self, sample: &Sample) -> Option<f64> {
        let containers = sample.containers.iter().filter(|(name, _)| self.covers(name));
        let used = containers
            .map(|(_, (cpu, memory))| if self.name == "cpu" { *cpu as f64 / NANOS } else { *memory as f64 });
        used.reduce(|sum, more| sum + more)
    }

    fn request(&self, pod: &Pod) -> Result<f64, String> {
        let (resource, name) = (self.name, pod.metadata.name.as_deref().unwrap_or_default());
        let is_sidecar = |container: &&Container| container.restart_policy.as_deref() == Some("Always");
        let containers = pod.spec.iter().flat_map(|spec| {
            spec.containers.iter().chain(spec.init_containers.iter().flatten().filter(is_sidecar))
        });
        let mut sum = 0.0;
        for container in containers.filter(|container| self.covers(&container.name)) {
            let resources = container.resources.as_ref();
            // A limit without a request is a request.
            let mut given = resources.into_iter().flat_map(|it| [&it.requests, &it.limits]).flatten();
            sum += given.find_map(|amounts| amounts.get(resource)).map(amount).ok_or_else(|| {
                let container = &container.name;
                format!("missing request for {resource} in container {container} of Pod {name}; set one, or use averageValue")
            })?;
        }
        match self.container {
            _ if sum > 0.0 => Ok(sum),
            Some(container) => {
                Err(format!("Pod {name} has no container {container} that requests {resource}"))
            }
            None => Err(format!("Pod {name} requests no {resource}; set a request, or use averageValue")),
        }
    }

    fn shown(&self, measured: &Group) -> MetricValueStatus {
        let average = measured.used / f64::from(measured.pods);
        let average = match self.name {
            "cpu" => quantity::written((average * 1e3).ceil() as i128 * 1_000_000, Format::of("1m")),
            _ => quantity::written((average / 1024.0) as i128 * 1024 * 1_000_000_000, Format::of("1Ki")),
        };
        MetricValueStatus {
            average_utilization: (measured.requested > 0.0)
                .then(|| (100.0 * measured.used / measured.requested) as i32),
            average_value: Some(Quantity(average)),
            value: None,
        }
    }
}

pub(super) fn amount(quantity: &Quantity) -> f64 {
    quantity::nanos(&quantity.0).unwrap_or(0) as f64 / NANOS
}

/// Whether the sample may show the cost of starting up rather than load.
fn is_starting(pod: &Pod, sample: &Sample, now: &Time) -> bool {
    let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
    let changed = pods::condition(pod, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
    let (Some(started), Some(changed)) = (started, changed) else { return true };
    let started = started.0.as_second();
    if now.0.as_second() < started + CPU_INITIALIZATION_SECONDS {
        !pods::is_ready(pod) || sample.since < changed.0
    } else {
        !pods::is_ready(pod) && changed.0.as_second() < started + INITIAL_READINESS_SECONDS
    }
}
