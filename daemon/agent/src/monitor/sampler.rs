//! Turns containers' counters into entries of the ledger.

use super::{Ledger, Owner, Total, Tracked, TrackedContainer};
use crate::engine::Engine;
use crate::spec::find_container;
use gaggle_sched::scheduler::quantity;
use gaggle_workflow::names::POD_TEMPLATE;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// A container is sampled at every call while it is young, so that short tasks are seen, and less often later.
const YOUNG: SignedDuration = SignedDuration::from_secs(30);
const PERIOD: Duration = Duration::from_secs(5);
const SAVE_EVERY: Duration = Duration::from_secs(30);

pub(super) struct Sampler {
    began: Timestamp,
    saved: Instant,
    /// When each container was last sampled, and its CPU time then.
    last: HashMap<String, (Instant, u64)>,
}

impl Default for Sampler {
    fn default() -> Self {
        Self { began: Timestamp::now(), saved: Instant::now(), last: HashMap::new() }
    }
}

impl Sampler {
    /// Returns what the containers of workflows' pods use now, by the uid of the pod.
    pub(super) async fn sample(
        &mut self,
        engine: &dyn Engine,
        pods: &[Tracked],
        ledger: &std::sync::Arc<Ledger>,
    ) -> Vec<(String, Total)> {
        let mut of_workflows = Vec::new();
        let mut before = std::mem::take(&mut self.last);
        let containers: Vec<_> =
            pods.iter().flat_map(|pod| pod.containers.iter().map(move |it| (pod, it))).collect();
        for (pod, container) in containers {
            let Some(started) = container.started else { continue };
            let (last, age) = (before.remove(&container.id), Timestamp::now().duration_since(started));
            let is_due = last.is_none_or(|(at, _)| age < YOUNG || at.elapsed() >= PERIOD);
            let counters = if is_due { engine.counters(&container.id).await.ok() } else { None };
            let now = counters.map(|counters| (Instant::now(), counters.cpu_nanos));
            self.last.extend(now.or(last).map(|sample| (container.id.clone(), sample)));
            let Some(counters) = counters else { continue };
            let (seconds, cpu_before) = match last {
                Some((at, cpu)) => (at.elapsed().as_secs_f64(), cpu),
                None if started >= self.began => (age.as_secs_f64().max(0.0), 0),
                // An earlier run of the daemon has counted its past.
                None => continue,
            };
            let cpu_seconds = counters.cpu_nanos.saturating_sub(cpu_before) as f64 / 1e9;
            let owner = owner(&pod.pod, container);
            let total = total(&pod.pod, container, seconds, cpu_seconds, counters.memory_bytes);
            of_workflows
                .extend(pod.pod.metadata.uid.clone().filter(|_| owner.kind == "Workflow").zip(Some(total)));
            ledger.add(owner, total);
        }
        if self.saved.elapsed() >= SAVE_EVERY {
            self.saved = Instant::now();
            let ledger = ledger.clone();
            _ = tokio::task::spawn_blocking(move || ledger.save()).await;
        }
        of_workflows
    }
}

fn owner(pod: &Pod, container: &TrackedContainer) -> Owner {
    let namespace = pod.metadata.namespace.clone().unwrap_or_default();
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let Some(owner) = owners.find(|owner| matches!(owner.kind.as_str(), "Job" | "Workflow")) else {
        return Owner { namespace, ..Owner::default() };
    };
    let template = pod.metadata.annotations.as_ref().and_then(|all| all.get(POD_TEMPLATE).cloned());
    Owner {
        namespace,
        kind: owner.kind.clone(),
        name: owner.name.clone(),
        uid: owner.uid.clone(),
        template: template.unwrap_or_default(),
        container: container.name.clone(),
    }
}

fn total(pod: &Pod, container: &TrackedContainer, seconds: f64, cpu_seconds: f64, bytes: u64) -> Total {
    let spec = pod.spec.as_ref().and_then(|spec| find_container(spec, &container.name));
    let request = |resource: &str| {
        let request =
            spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get(resource));
        request.map_or(0, |request| quantity::amount(resource, request).unsigned_abs())
    };
    let (request_millicores, request_bytes) = (request("cpu"), request("memory"));
    Total {
        core_seconds: cpu_seconds,
        byte_seconds: bytes as f64 * seconds,
        requested_core_seconds: request_millicores as f64 / 1e3 * seconds,
        requested_byte_seconds: request_bytes as f64 * seconds,
        // A first sample may come within milliseconds of the start.
        peak_millicores: (cpu_seconds / seconds.max(1.0) * 1e3).ceil() as u64,
        peak_bytes: bytes,
        request_millicores,
        request_bytes,
    }
}
