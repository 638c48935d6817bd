//! What a namespace's LimitRanges and ResourceQuotas allow, and containers that fit it.

use super::pod::quantities;
use crate::spec::Spec;
use gaggle_sched::scheduler::quantity::{self, Format};
use k8s_openapi::api::core::v1::{Container, LimitRange, ResourceQuota, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::collections::BTreeMap;

const CPU: &str = "cpu";
const MEMORY: &str = "memory";
/// What the helper gets, and the least with which it works. CPU is in thousandths, and memory in bytes.
const HELPER: [(&str, i64, i64); 2] = [(CPU, 250, 10), (MEMORY, 256 << 20, 32 << 20)];

#[derive(Clone, Debug, Default)]
pub(crate) struct Limits {
    cpu: Bounds,
    memory: Bounds,
    /// A task needs a CPU limit, and the default one could be refused or use up the quota.
    pub needs_cpu_limit: bool,
    /// The quota on `count/pods`, which includes finished ones.
    pub max_pods: Option<usize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Bounds {
    min: Option<i64>,
    max: Option<i64>,
    /// The limit of a container that names none.
    default: Option<i64>,
    /// Of all pods together.
    quota: Option<i64>,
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
            }
        };
        let has_ratio =
            items.iter().flat_map(|item| &item.max_limit_request_ratio).any(|all| all.contains_key(CPU));
        Self {
            cpu: bounds(CPU),
            memory: bounds(MEMORY),
            needs_cpu_limit: has_ratio || quota("limits.cpu", CPU).is_some(),
            max_pods: quota("count/pods", "").and_then(|count| count.try_into().ok()),
        }
    }

    fn bounds(&self, name: &str) -> Bounds {
        if name == CPU { self.cpu } else { self.memory }
    }

    /// Where the namespace bounds CPU or memory, its requests equal its limits, and leave room for a task in the quota.
    /// Elsewhere it asks for little, so that it fits beside a task that nearly fills a node.
    pub(crate) fn helper(&self, spec: &Spec) -> ResourceRequirements {
        if [self.cpu, self.memory] == [Bounds::default(); 2] && !self.needs_cpu_limit {
            let requests = Some(quantities([(CPU, "100m"), (MEMORY, "64Mi")]));
            let limits = Some(quantities([(CPU, "1"), (MEMORY, "256Mi")]));
            return ResourceRequirements { requests, limits, claims: None };
        }
        let size = HELPER.map(|(name, wanted, least)| {
            let Bounds { min, max, default, quota } = self.bounds(name);
            let asked = if name == CPU { Some(&spec.resources.cpu) } else { spec.resources.memory.as_ref() };
            let task =
                asked.map(|asked| quantity::amount(name, &Quantity(asked.text.clone()))).or(default).max(min);
            let left = quota.map(|quota| quota.saturating_sub(task.unwrap_or(0)).max(least));
            let amount = lower(left, max).map_or(wanted, |most| most.min(wanted));
            (name.to_owned(), written(name, amount.max(min.unwrap_or(0))))
        });
        ResourceRequirements { requests: Some(size.clone().into()), limits: Some(size.into()), claims: None }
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
    fn the_helper_fits_the_namespace_and_leaves_room_for_a_task() {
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
            assert_eq!(json!(limits(range, hard).helper(&spec)), json!({"requests": size, "limits": size}));
        }
    }

    #[test]
    fn without_bounds_the_helper_has_the_size_of_release_0_3() {
        let (spec, _) = crate::tests::plan("@/a/x -- cat {input}").unwrap();
        let size =
            json!({"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"cpu": "1", "memory": "256Mi"}});
        assert_eq!(json!(Limits::default().helper(&spec)), size);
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
