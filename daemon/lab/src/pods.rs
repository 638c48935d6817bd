//! What the lab reads from a Pod.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PodState {
    Pending,
    /// Running, but not ready.
    Unready,
    Ready,
    Terminating,
    Succeeded,
    Failed,
    Deleted,
}

impl PodState {
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn has_ended(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Deleted)
    }
}

pub(crate) trait PodExt {
    /// `NAMESPACE/NAME`.
    fn full_name(&self) -> String;
    /// The statuses of its init containers and containers.
    fn containers(&self) -> impl Iterator<Item = &ContainerStatus>;
    /// Docker's ids of the containers that its status calls running.
    fn running_containers(&self) -> impl Iterator<Item = &str>;
    /// Its name, node and state, with the cause if it is not ready.
    fn describe(&self) -> String;
    /// Empty until the pod is scheduled.
    fn node(&self) -> &str;
    fn state(&self) -> PodState;
    /// Whether a controller replaces it when its node is lost.
    fn is_replica(&self) -> bool;
    /// Whether its work is no result, however it ends: the cluster has given it up, or its outputs were not stored.
    fn is_void(&self) -> bool;
    /// The workflow node that it runs, without the number of the attempt. `None` for a worker of `gaggle map`, which runs many tasks.
    fn task(&self) -> Option<&str>;
}

impl PodExt for Pod {
    fn full_name(&self) -> String {
        full_name(&self.metadata)
    }

    fn containers(&self) -> impl Iterator<Item = &ContainerStatus> {
        let lists = self.status.iter().flat_map(|it| [&it.init_container_statuses, &it.container_statuses]);
        lists.flatten().flatten()
    }

    fn running_containers(&self) -> impl Iterator<Item = &str> {
        let is_running =
            |it: &&ContainerStatus| it.state.as_ref().is_some_and(|state| state.running.is_some());
        self.containers().filter(is_running).filter_map(|it| docker_id(it.container_id.as_deref()?))
    }

    fn describe(&self) -> String {
        let place = if self.node().is_empty() { String::new() } else { format!(" on {}", self.node()) };
        let mut conditions = self.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let unscheduled = conditions.find(|it| it.type_ == "PodScheduled" && it.status == "False");
        let causes = unscheduled.and_then(|it| it.message.clone()).into_iter();
        let causes: Vec<_> = causes.chain(self.containers().filter_map(why_not_ready)).collect();
        let causes = if causes.is_empty() { String::new() } else { format!(": {}", causes.join("; ")) };
        format!("pod {}{place} is {}{causes}", self.full_name(), self.state().name())
    }

    fn node(&self) -> &str {
        self.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
    }

    fn state(&self) -> PodState {
        match self.status.as_ref().and_then(|status| status.phase.as_deref()) {
            Some("Succeeded") => PodState::Succeeded,
            Some("Failed") => PodState::Failed,
            _ if self.metadata.deletion_timestamp.is_some() => PodState::Terminating,
            Some("Running") if condition(self, "Ready").is_some() => PodState::Ready,
            Some("Running") => PodState::Unready,
            _ => PodState::Pending,
        }
    }

    fn is_void(&self) -> bool {
        let outputs =
            condition(self, "gaggle.dev/WorkflowOutputs").and_then(|outputs| outputs.message.as_deref());
        let outputs = outputs.and_then(|message| serde_json::from_str::<Outputs>(message).ok());
        condition(self, "DisruptionTarget").is_some()
            || outputs.is_some_and(|outputs| outputs.error.is_some())
    }

    fn is_replica(&self) -> bool {
        let mut owners = self.metadata.owner_references.iter().flatten();
        owners.any(|owner| matches!(owner.kind.as_str(), "ReplicaSet" | "StatefulSet"))
    }

    fn task(&self) -> Option<&str> {
        let annotations = self.metadata.annotations.as_ref()?;
        let name = annotations.get("workflows.argoproj.io/node-name")?;
        if annotations.contains_key(gaggle_worker::WORKER) {
            return None;
        }
        let attempt = name.strip_suffix(')').and_then(|name| name.rsplit_once('('));
        Some(attempt.filter(|(_, number)| number.parse::<u32>().is_ok()).map_or(name, |(task, _)| task))
    }
}

pub(crate) fn full_name(metadata: &ObjectMeta) -> String {
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    format!("{namespace}/{}", metadata.name.as_deref().unwrap_or_default())
}

/// The id in a status's `containerID`.
pub(crate) fn docker_id(container_id: &str) -> Option<&str> {
    let id = container_id.strip_prefix("docker://")?;
    (id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(id)
}

fn why_not_ready(container: &ContainerStatus) -> Option<String> {
    let state = container.state.as_ref().filter(|_| !container.ready)?;
    let mut text = format!("container {} ", container.name);
    text += &match (&state.waiting, &state.terminated) {
        (Some(waiting), _) => {
            let words = [&waiting.reason, &waiting.message].into_iter().flatten().filter(|it| !it.is_empty());
            format!("waits ({})", words.map(String::as_str).collect::<Vec<_>>().join(": "))
        }
        (None, Some(ended)) => format!("has exited with {}", ended.exit_code),
        (None, None) => "runs, but has not passed its probes".to_owned(),
    };
    let last = container.last_state.as_ref().and_then(|last| last.terminated.as_ref());
    if let Some(last) = last.filter(|_| state.terminated.is_none()) {
        text +=
            &format!(", after {} restart(s) and the exit code {}", container.restart_count, last.exit_code);
    }
    Some(text)
}

/// The message of the condition in which the agent reports a step's outputs.
#[derive(Deserialize)]
struct Outputs {
    error: Option<String>,
}

/// The condition, if it is true.
fn condition<'a>(pod: &'a Pod, name: &str) -> Option<&'a PodCondition> {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.find(|condition| condition.type_ == name && condition.status == "True")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_that_was_given_up_or_lost_its_outputs_has_no_result() {
        let is_void = |name: &str, message: &str| {
            let pod =
                json!({"status": {"conditions": [{"type": name, "status": "True", "message": message}]}});
            serde_json::from_value::<Pod>(pod).unwrap().is_void()
        };
        assert!(is_void("DisruptionTarget", ""));
        assert!(is_void("gaggle.dev/WorkflowOutputs", r#"{"error": "No space left on device"}"#));
        assert!(!is_void("gaggle.dev/WorkflowOutputs", r#"{"outputs": {"result": "error"}}"#));
    }

    #[test]
    fn attempts_belong_to_one_task_and_items_do_not() {
        for (node, task) in
            [("w.a(2)", "w.a"), ("w.a(0:x)(1)", "w.a(0:x)"), ("w.a(0:1)", "w.a(0:1)"), ("w.a", "w.a")]
        {
            let pod = json!({"metadata": {"annotations": {"workflows.argoproj.io/node-name": node}}});
            assert_eq!(serde_json::from_value::<Pod>(pod).unwrap().task(), Some(task));
        }
    }
}
