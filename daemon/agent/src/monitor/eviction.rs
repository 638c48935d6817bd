//! Detection of memory and disk pressure, and the choice of the pod to evict. Pure.

use super::Tracked;
use crate::planner::Eviction;
use crate::spec::qos_class;
use gaggle_sched::scheduler::{EPHEMERAL_STORAGE, quantity};
use k8s_openapi::api::core::v1::{Container, Pod};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Evicting a pod that holds less would not help.
const WORTH_EVICTING: u64 = 1 << 20;
/// The priority of `system-cluster-critical`.
const CRITICAL: i32 = 2_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    Memory,
    Disk,
}

impl Resource {
    fn name(self) -> &'static str {
        if self == Self::Memory { "memory" } else { EPHEMERAL_STORAGE }
    }
}

/// Some memory or disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Supply {
    pub name: &'static str,
    available: u64,
    capacity: u64,
}

impl Supply {
    pub(super) fn new(name: &'static str, available: u64, capacity: u64) -> Self {
        Self { name, available, capacity }
    }

    /// 5%, but not more than a fixed amount: a desktop's large disk may be nearly full for years.
    fn reserve(&self, resource: Resource) -> u64 {
        (self.capacity / 20).min(if resource == Resource::Memory { 500 << 20 } else { 2 << 30 })
    }

    pub(super) fn is_short(&self, resource: Resource) -> bool {
        self.available < self.reserve(resource)
    }
}

/// A pod's bytes in containers' writable layers and in `emptyDir` volumes, by name.
#[derive(Debug, Default)]
pub(super) struct DiskUsage {
    pub containers: BTreeMap<String, u64>,
    pub volumes: BTreeMap<String, u64>,
}

impl DiskUsage {
    pub(super) fn total(&self) -> u64 {
        self.containers.values().chain(self.volumes.values()).sum()
    }
}

/// The pod to evict, given what each uses: for memory one beyond its request, then by QoS class, priority and that excess.
pub(super) fn choose<'a>(
    resource: Resource,
    short: &Supply,
    used: Vec<(&'a Tracked, u64)>,
) -> Option<(&'a Tracked, Eviction)> {
    let priority = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
    let excess =
        |pod: &Pod, bytes: u64| bytes.saturating_sub(containers(pod).map(|it| request(it, resource)).sum());
    // A DaemonSet would put its pod straight back.
    let is_daemon =
        |pod: &Pod| pod.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "DaemonSet");
    let candidates = used.into_iter().filter(|(it, bytes)| {
        *bytes >= WORTH_EVICTING && !it.is_evicted && priority(&it.pod) < CRITICAL && !is_daemon(&it.pod)
    });
    let (victim, bytes) = candidates.min_by_key(|(it, bytes)| {
        let class = ["BestEffort", "Burstable"].map(|class| qos_class(&it.pod) != class);
        let is_within = resource == Resource::Memory && excess(&it.pod, *bytes) == 0;
        (is_within, class, priority(&it.pod), Reverse(excess(&it.pod, *bytes)))
    })?;
    // A pod that would exhaust any node must run out of retries, not go from node to node for ever.
    let too_much = if resource == Resource::Memory { short.capacity / 2 } else { short.reserve(resource) };
    let is_cause = bytes > too_much && excess(&victim.pod, bytes) > 0;
    Some((victim, for_shortage(resource, short, bytes, !is_cause)))
}

pub(super) fn for_shortage(resource: Resource, short: &Supply, used: u64, disrupted: bool) -> Eviction {
    let (name, of) = (resource.name(), short.name.replace('-', " "));
    let (available, used) = (short.available >> 20, used >> 20);
    let message = format!(
        "The node was low on resource: {name} ({of}). {available}Mi were left; the pod used {used}Mi."
    );
    Eviction { message, disrupted }
}

pub(super) fn has_storage_limit(pod: &Pod) -> bool {
    containers(pod).any(|container| storage_limit(container).is_some()) || volume_limits(pod).next().is_some()
}

/// The eviction for an exceeded storage limit, in Kubernetes' wording.
pub(super) fn broken_limit(pod: &Pod, usage: &DiskUsage) -> Option<Eviction> {
    let exceeds = |used: Option<&u64>, limit: &str| used.is_some_and(|used| *used > bytes(limit));
    let volume = volume_limits(pod).find(|(name, limit)| exceeds(usage.volumes.get(*name), limit));
    let volume = volume
        .map(|(name, limit)| format!("Usage of EmptyDir volume \"{name}\" exceeds the limit \"{limit}\"."));
    let limits =
        || containers(pod).filter_map(|container| Some((&container.name, storage_limit(container)?)));
    let container = limits().find(|(name, limit)| exceeds(usage.containers.get(*name), limit));
    let container = container.map(|(name, limit)| {
        format!("Container {name} exceeded its local ephemeral storage limit \"{limit}\".")
    });
    let total = limits().map(|(_, limit)| bytes(limit)).reduce(u64::saturating_add);
    let total = total.filter(|total| usage.total() > *total).map(|total| {
        format!("Pod ephemeral local storage usage exceeds the total limit of containers {total}.")
    });
    volume.or(container).or(total).map(|message| Eviction { message, disrupted: false })
}

pub(super) fn bytes(text: &str) -> u64 {
    quantity::units(text).ok().and_then(|bytes| bytes.try_into().ok()).unwrap_or(u64::MAX)
}

pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()))
}

pub(super) fn request(container: &Container, resource: Resource) -> u64 {
    let request = container.resources.as_ref().and_then(|it| it.requests.as_ref()?.get(resource.name()));
    request.map_or(0, |request| bytes(&request.0))
}

fn storage_limit(container: &Container) -> Option<&str> {
    let limit = container.resources.as_ref()?.limits.as_ref()?.get(EPHEMERAL_STORAGE)?;
    Some(limit.0.as_str()).filter(|limit| bytes(limit) > 0)
}

/// The kernel enforces the limit of a volume in memory.
fn volume_limits(pod: &Pod) -> impl Iterator<Item = (&String, &str)> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).filter_map(|volume| {
        let on_disk = volume.empty_dir.as_ref().filter(|dir| dir.medium.as_deref() != Some("Memory"))?;
        Some((&volume.name, on_disk.size_limit.as_ref()?.0.as_str())).filter(|(_, limit)| bytes(limit) > 0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const MIB: u64 = 1 << 20;

    fn pod(name: &str, priority: i32, resources: Value) -> Tracked {
        let volumes = json!([{"name": "scratch", "emptyDir": {"sizeLimit": "8Mi"}}]);
        let spec = json!({"priority": priority, "volumes": volumes, "containers": [{"name": "main", "resources": resources}]});
        Tracked {
            pod: serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap(),
            dir: Default::default(),
            accepted: Default::default(),
            is_finished: false,
            is_evicted: false,
            containers: Vec::new(),
        }
    }

    #[test]
    fn pods_go_by_class_priority_and_excess_and_only_the_cause_uses_a_retry() {
        let exact =
            json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "1", "memory": "1Gi"}});
        let some = json!({"requests": {"memory": "50Mi"}});
        let pods = [
            (pod("guaranteed", 0, exact), 900),
            (pod("modest", 0, some.clone()), 60),
            (pod("within", 0, some.clone()), 50),
            (pod("urgent", 9, some.clone()), 55),
            (pod("greedy", 0, some), 600),
            (pod("important", 9, json!({})), 400),
            (pod("plain", 0, json!({})), 10),
            (pod("tiny", 0, json!({})), 0),
            (pod("critical", CRITICAL, json!({})), 900),
        ];
        let mut used: Vec<_> = pods.iter().map(|(pod, mib)| (pod, mib * MIB)).collect();
        let (short, mut order) = (Supply::new("system-memory", MIB, 1000 * MIB), Vec::new());
        while let Some((victim, eviction)) = choose(Resource::Memory, &short, used.clone()) {
            order.push((victim.pod.metadata.name.as_deref().unwrap(), eviction.disrupted));
            used.retain(|(pod, _)| !std::ptr::eq(*pod, victim));
        }
        let expected = [
            ("plain", true),
            ("important", true),
            ("greedy", false),
            ("modest", true),
            ("urgent", true),
            ("within", true),
            ("guaranteed", true),
        ];
        assert_eq!(order, expected);
    }

    #[test]
    fn a_large_disk_is_short_only_near_its_end() {
        for (available, capacity, is_short) in
            [(3_000, 1_000_000, false), (2_000, 1_000_000, true), (6, 100, false), (4, 100, true)]
        {
            assert_eq!(Supply::new("", available * MIB, capacity * MIB).is_short(Resource::Disk), is_short);
        }
    }

    #[test]
    fn storage_limits_hold_for_volumes_containers_and_their_sum() {
        let limited = pod("a", 0, json!({"limits": {"ephemeral-storage": "10Mi"}}));
        for (layer, volume, why) in
            [(2, 8, ""), (0, 9, "Usage of EmptyDir"), (11, 0, "Container main"), (6, 6, "Pod ephemeral")]
        {
            let usage = DiskUsage {
                containers: [("main".into(), layer * MIB)].into(),
                volumes: [("scratch".into(), volume * MIB)].into(),
            };
            let message = broken_limit(&limited.pod, &usage).map(|it| it.message).unwrap_or_default();
            assert!(message.starts_with(why) && message.is_empty() == why.is_empty(), "{message}");
        }
    }
}
