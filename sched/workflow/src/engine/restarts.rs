//! What retries change in a pod: the nodes that it avoids, and the restarts of its containers.

use super::variables::Scope;
use super::{Outcome, Pass};
use crate::record::Node;
use crate::spec::{Template, items, text};
use gaggle_sched::scheduler::AVOID_NODES;
use gaggle_sched::state::Resource;
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) const HOSTNAME: &str = "kubernetes.io/hostname";
/// How many earlier attempts `retryStrategy.affinity` looks at.
const REMEMBERED_ATTEMPTS: u32 = 100;
/// How often a sidecar that fails at its start is restarted before the step fails. The back-off makes that a few minutes.
const SIDECAR_RESTARTS: u64 = 5;

impl Pass<'_> {
    /// The hostname labels of the nodes on which this step has failed. Empty if no other node is ready, since
    /// the pod would then wait for ever.
    pub(super) fn hosts_to_avoid(&self, node: &Node) -> Vec<String> {
        let failed = self.failed_hosts(node, |attempt| self.has_affinity(attempt));
        if failed.is_empty() {
            return Vec::new();
        }
        let hosts = self.records.store.list(&Resource::fixed("nodes"), None);
        let (tried, others): (Vec<_>, Vec<_>) = hosts.partition(|(key, _)| failed.contains(&key.name));
        if !others.iter().any(|(_, host)| is_available(host.value())) {
            return Vec::new();
        }
        tried.iter().filter_map(|(_, host)| host.label(HOSTNAME).map(Into::into)).collect()
    }

    /// Adds the nodes on which this step has failed, and those that its pool avoids, to the pod's [`AVOID_NODES`], if it has
    /// that annotation.
    pub(super) fn extend_avoided_nodes(&self, node: &Node, pod: &mut Pod) {
        if let Some(list) = pod.metadata.annotations.as_mut().and_then(|all| all.get_mut(AVOID_NODES)) {
            let given = Some(list.clone()).filter(|list| !list.is_empty());
            let pool = node
                .parent
                .as_ref()
                .and_then(|parent| Some(self.node(parent)?.workers.as_ref()?.demand.avoided.clone()));
            let hosts = self.failed_hosts(node, |_| true).into_iter().chain(pool.unwrap_or_default());
            *list = Vec::from_iter(given.into_iter().chain(hosts)).join(",");
        }
    }

    /// The step may be an attempt itself, or part of an attempt of the steps or the DAG around it.
    fn failed_hosts(&self, node: &Node, counts: impl Fn(&Node) -> bool) -> BTreeSet<String> {
        let parent = |node: &Node| self.node(node.parent.as_deref()?);
        let ancestors: Vec<_> = std::iter::successors(parent(node), |node| parent(node)).collect();
        let mut hosts = BTreeSet::new();
        for attempt in ancestors.iter().map(|ancestor| &**ancestor).chain([node]) {
            let Some((number, retry)) = attempt.attempt.zip(attempt.parent.as_ref()) else { continue };
            if number == 0 || !counts(attempt) {
                continue;
            }
            let below = node.path.strip_prefix(&attempt.path).unwrap_or_default();
            let earlier = (number.saturating_sub(REMEMBERED_ATTEMPTS)..number)
                .filter_map(|number| self.node(&format!("{retry}({number}){below}")));
            hosts.extend(earlier.filter(|step| step.phase.is_failure()).filter_map(|step| step.host.clone()));
        }
        hosts
    }

    fn has_affinity(&self, attempt: &Node) -> bool {
        let strategy = self.program.templates.get(&attempt.template).and_then(|own| self.retry_strategy(own));
        strategy.is_some_and(|strategy| strategy.affinity.node_anti_affinity.is_some())
    }

    /// How often each container of a set may be restarted.
    pub(super) fn restart_limit(&self, node: &Node, template: &Template) -> Outcome<u64> {
        let Some(retries) =
            template.container_set.as_ref().and_then(|set| set.retry_strategy.retries.as_ref())
        else {
            return Ok(0);
        };
        let limit = self.env(Scope::of(node)).integer("containerSet.retryStrategy.retries", Some(retries))?;
        Ok(limit.unwrap_or(0))
    }
}

fn is_available(host: &Value) -> bool {
    let mut conditions = items(&host["status"]["conditions"]).iter();
    host["spec"]["unschedulable"] != true
        && conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// The name and the last end of a container that has failed in the last attempt that `limit` allows.
pub(super) fn exhausted(pod: &Value, limit: u64) -> Option<(&str, &Value)> {
    let lists = ["initContainerStatuses", "containerStatuses"].map(|list| items(&pod["status"][list]));
    let mut statuses = lists.into_iter().flatten().filter(|status| !is_sidecar(pod, status));
    statuses.find_map(|status| last_failure(status, limit))
}

/// The same for one of the template's `sidecars`, while the main container waits for it. An init container that the user
/// gave `restartPolicy: Always` is restarted without a limit, as in Kubernetes.
pub(super) fn broken_sidecar<'a>(pod: &'a Value, template: &Template) -> Option<(&'a str, &'a Value)> {
    let is_listed = |name: &Value| template.sidecars.iter().any(|sidecar| sidecar.get("name") == Some(name));
    let statuses = items(&pod["status"]["initContainerStatuses"]).iter();
    let mut waited_for = statuses.filter(|status| is_listed(&status["name"]) && status["started"] != true);
    waited_for.find_map(|status| last_failure(status, SIDECAR_RESTARTS))
}

fn is_sidecar(pod: &Value, status: &Value) -> bool {
    let mut containers = items(&pod["spec"]["initContainers"]).iter();
    containers.any(|container| container["name"] == status["name"] && container["restartPolicy"] == "Always")
}

fn last_failure(status: &Value, limit: u64) -> Option<(&str, &Value)> {
    let restarts = status["restartCount"].as_u64()?;
    let last = &status["lastState"]["terminated"];
    let end = match &status["state"] {
        _ if restarts > limit => last,
        _ if restarts < limit => return None,
        state if state["waiting"]["reason"] == "CrashLoopBackOff" => last,
        state => &state["terminated"],
    };
    (end["exitCode"].as_i64()? != 0).then_some((text(&status["name"]), end))
}
