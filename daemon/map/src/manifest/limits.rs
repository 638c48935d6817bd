//! What a namespace's LimitRanges and ResourceQuotas allow, and containers that fit it.

use crate::spec::Spec;
use gaggle_sched::scheduler::quantity::{self, Format};
use k8s_openapi::api::core::v1::{Container, LimitRange, ResourceQuota, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::collections::BTreeMap;

const CPU: &str = "cpu";
const MEMORY: &str = "memory";
/// The helper's usual requests and limits. CPU is in thousandths, and memory in bytes.
const BURSTABLE_HELPER: [(&str, i64, i64); 2] = [(CPU, 100, 1000), (MEMORY, 64 << 20, 256 << 20)];
/// What the helper gets if its requests equal its limits, and the least with which it works.
const FIXED_HELPER: [(&str, i64, i64); 2] = [(CPU, 250, 10), (MEMORY, 256 << 20, 32 << 20)];

#[derive(Clone, Debug, Default)]
pub(crate) struct Limits {
    cpu: Bounds,
    memory: Bounds,
    /// A task needs a CPU limit, and the default one could be refused or use up the quota.
    pub needs_cpu_limit: bool,
    /// The namespace may have refused the helper for its usual size, or adds sidecars to it.
    pub needs_fixed_helper: bool,
    /// The quota on `count/pods`, which includes finished ones.
    pub max_pods: Option<usize>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Bounds {
    min: Option<i64>,
    max: Option<i64>,
    /// The limit of a container that names none.
    default: Option<i64>,
    /// On the requests or the limits of all pods together, whichever is lower.
    quota: Option<i64>,
    limits_quota: Option<i64>,
}

fn lower<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}

fn written(name: &str, amount: i64) -> Quantity {
    let (unit, format) =
        if name == CPU { (1_000_000, Format::Decimal) } else { (1_000_000_000, Format::Binary) };
    Quantity(quantity::written(i128::from(amount) * unit, format))
}

impl Limits {
    /// Quotas with a scope are left out, since they may not apply.
    pub(crate) fn of(ranges: &[LimitRange], quotas: &[ResourceQuota]) -> Self {
        let items = ranges.iter().flat_map(|range| &range.spec).flat_map(|spec| &spec.limits);
        let items: Vec<_> = items.filter(|item| matches!(item.type_.as_str(), "Container" | "Pod")).collect();
        let quotas = quotas.iter().flat_map(|quota| &quota.spec);
        let quotas = quotas.filter(|spec| spec.scopes.is_none() && spec.scope_selector.is_none());
        let hard: Vec<_> = quotas.flat_map(|spec| &spec.hard).collect();
        let quota = |key: &str, name: &str| {
            hard.iter().filter_map(|all| Some(quantity::amount(name, all.get(key)?))).min()
        };
        let bounds = |name: &str| {
            let amount = |all: &Option<BTreeMap<String, Quantity>>| {
                Some(quantity::amount(name, all.as_ref()?.get(name)?))
            };
            Bounds {
                min: items.iter().filter_map(|item| amount(&item.min)).max(),
                max: items.iter().filter_map(|item| amount(&item.max)).min(),
                default: items.iter().find_map(|item| amount(&item.default)),
                quota: ["", "requests.", "limits."]
                    .iter()
                    .filter_map(|kind| quota(&format!("{kind}{name}"), name))
                    .min(),
                limits_quota: quota(&format!("limits.{name}"), name),
            }
        };
        let has_ratio =
            items.iter().flat_map(|item| &item.max_limit_request_ratio).any(|all| all.contains_key(CPU));
        Self {
            cpu: bounds(CPU),
            memory: bounds(MEMORY),
            needs_cpu_limit: has_ratio || quota("limits.cpu", CPU).is_some(),
            needs_fixed_helper: false,
            max_pods: quota("count/pods", "").and_then(|count| count.try_into().ok()),
        }
    }

    fn bounds(&self, name: &str) -> Bounds {
        if name == CPU { self.cpu } else { self.memory }
    }

    /// It asks for little, so that it fits beside a task that nearly fills a node. If the namespace refuses that size, or
    /// its quota would have no room for a task, the requests equal the limits and are fitted to the namespace.
    pub(crate) fn helper(&self, spec: &Spec) -> ResourceRequirements {
        let leaves_room = |&(name, request, limit): &(&str, i64, i64)| {
            let Bounds { quota, limits_quota, .. } = self.bounds(name);
            let task = self.task(spec, name);
            quota.is_none_or(|quota| quota.saturating_sub(task) >= request)
                && limits_quota.is_none_or(|quota| quota.saturating_sub(task) >= limit)
        };
        let sizes = if !self.needs_fixed_helper && BURSTABLE_HELPER.iter().all(leaves_room) {
            BURSTABLE_HELPER
        } else {
            FIXED_HELPER.map(|(name, wanted, least)| {
                let Bounds { min, max, quota, .. } = self.bounds(name);
                let left = quota.map(|quota| quota.saturating_sub(self.task(spec, name)).max(least));
                let amount = lower(left, max).map_or(wanted, |most| most.min(wanted)).max(min.unwrap_or(0));
                (name, amount, amount)
            })
        };
        ResourceRequirements {
            requests: Some(sizes.map(|(name, request, _)| (name.into(), written(name, request))).into()),
            limits: Some(sizes.map(|(name, _, limit)| (name.into(), written(name, limit))).into()),
            claims: None,
        }
    }

    /// How much of a resource one task takes from the quota.
    fn task(&self, spec: &Spec, name: &str) -> i64 {
        let Bounds { min, default, .. } = self.bounds(name);
        let asked = if name == CPU { Some(&spec.resources.cpu) } else { spec.resources.memory.as_ref() };
        let asked = asked.map(|asked| quantity::amount(name, &Quantity(asked.text.clone())));
        asked.or(default).max(min).unwrap_or(0)
    }

    /// Raises what is below the minimum. Returns each raised request, as in `cpu 200m`.
    pub(crate) fn raise(&self, container: &mut Container) -> Vec<String> {
        let mut raised = Vec::new();
        for (name, min) in [(CPU, self.cpu.min), (MEMORY, self.memory.min)] {
            if let Some(min) = min
                && replace(container, name, min, |amount| amount < min)
            {
                raised.push(format!("{name} {}", written(name, min).0));
            }
        }
        raised
    }

    /// For a size that the user has not chosen.
    pub(crate) fn fit_memory(&self, container: &mut Container, spec: &Spec) {
        let helper = self.helper(spec).limits.map_or(0, |limits| quantity::amount(MEMORY, &limits[MEMORY]));
        let left = self.memory.quota.map(|quota| quota - helper).filter(|left| *left > 0);
        if let Some(most) = lower(self.memory.max, left) {
            replace(container, MEMORY, most, |amount| amount > most);
        }
        self.raise(container);
    }
}

/// Replaces the request and the limit of a resource where they are wrong. Returns whether one was.
fn replace(container: &mut Container, name: &str, new: i64, is_wrong: impl Fn(i64) -> bool) -> bool {
    let lists = container.resources.iter_mut().flat_map(|it| [&mut it.requests, &mut it.limits]).flatten();
    let wrong =
        lists.filter_map(|list| list.get_mut(name)).filter(|old| is_wrong(quantity::amount(name, old)));
    wrong.map(|old| *old = written(name, new)).count() > 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn limits(range: Value, hard: Value) -> Limits {
        let scoped = json!({"spec": {"hard": {"count/pods": "0", "cpu": "0"}, "scopes": ["BestEffort"]}});
        let quotas = [json!({"spec": {"hard": hard}}), scoped].map(|quota| from_value(quota).unwrap());
        Limits::of(&[from_value(json!({"spec": {"limits": [range]}})).unwrap()], &quotas)
    }

    #[test]
    fn a_refused_helper_fits_the_namespace_and_leaves_room_for_a_task() {
        let (spec, _) = crate::tests::plan("@/a/x --cpu 1.9 -- cat {input}").unwrap();
        let container =
            |bounds: Value| json!({"type": "Container", "min": bounds["min"], "max": bounds["max"]});
        for (range, hard, cpu, memory) in [
            (
                json!({"type": "PersistentVolumeClaim", "min": {"cpu": "9"}}),
                json!({"cpu": "9"}),
                "250m",
                "256Mi",
            ),
            (container(json!({"min": {"cpu": "1", "memory": "1Gi"}})), json!({}), "1", "1Gi"),
            (container(json!({"max": {"cpu": "200m", "memory": "100Mi"}})), json!({}), "200m", "100Mi"),
            (container(json!({})), json!({"limits.cpu": "2"}), "100m", "256Mi"),
            (
                json!({"type": "Container", "default": {"memory": "1Gi"}}),
                json!({"memory": "1152Mi"}),
                "250m",
                "128Mi",
            ),
        ] {
            let size = json!({"cpu": cpu, "memory": memory});
            let refused = Limits { needs_fixed_helper: true, ..limits(range, hard) };
            assert_eq!(json!(refused.helper(&spec)), json!({"requests": size, "limits": size}));
        }
    }

    #[test]
    fn the_helper_has_the_size_of_release_0_3_if_the_quota_has_room_for_a_task() {
        let (spec, _) = crate::tests::plan("@/a/x -- cat {input}").unwrap();
        let size =
            json!({"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"cpu": "1", "memory": "256Mi"}});
        assert_eq!(json!(Limits::default().helper(&spec)), size);
        let range = json!({"type": "Container", "default": {"memory": "1Gi"}});
        for (hard, has_room) in [
            (json!({"cpu": "1100m", "memory": "1088Mi"}), true),
            (json!({"limits.cpu": "2", "limits.memory": "1280Mi"}), true),
            (json!({"requests.cpu": "1050m"}), false),
            (json!({"limits.cpu": "1900m"}), false),
            (json!({"limits.memory": "1200Mi"}), false),
        ] {
            assert_eq!(json!(limits(range.clone(), hard.clone()).helper(&spec)) == size, has_room, "{hard}");
        }
    }

    #[test]
    fn a_task_is_raised_to_the_minimum_and_only_a_guess_is_lowered() {
        let (spec, _) = crate::tests::plan("@/a/x -- cat {input}").unwrap();
        let range = json!({"type": "Container", "min": {"cpu": "200m"}, "max": {"memory": "1Gi"}});
        let limits = limits(range, json!({"count/pods": "4"}));
        let resources = json!({"requests": {"cpu": "100m", "memory": "2Gi"}, "limits": {"memory": "2Gi"}});
        let mut container = from_value(json!({"name": "main", "resources": resources})).unwrap();
        assert_eq!(limits.raise(&mut container), ["cpu 200m"]);
        assert_eq!(json!(container.resources)["limits"], json!({"memory": "2Gi"}));
        limits.fit_memory(&mut container, &spec);
        assert_eq!(json!(container.resources)["requests"], json!({"cpu": "200m", "memory": "1Gi"}));
        assert_eq!((limits.max_pods, limits.needs_cpu_limit), (Some(4), false));
    }
}
