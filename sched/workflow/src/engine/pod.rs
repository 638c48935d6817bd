//! Nodes that run as pods: creating the pod, and reading its status.

use super::restarts::{HOSTNAME, broken_sidecar, exhausted};
use super::root::FORBIDDEN_WAIT;
use super::{Outcome, Pass};
use crate::names::{self, NODE_NAME, PODS};
use crate::record::{Node, Phase};
use crate::spec::{Template, items, text};
use crate::task::{ANNOTATION, CONDITION, MAIN, PodTask, Report};
use crate::time;
use gaggle_sched::admission;
use gaggle_sched::admission::unprivileged::MARK;
use gaggle_sched::controller::{DISRUPTION_TARGET, qos_class};
use gaggle_sched::scheduler::quantity;
use gaggle_sched::state::{Key, Object};
use k8s_openapi::api::core::v1::{NodeSelectorRequirement, Pod};
use serde_json::{Value, json};

impl Pass<'_> {
    pub(super) fn advance_pod(&mut self, node: &mut Node, template: &Template) -> Outcome {
        let key = node.pod.as_ref().map(|name| self.pod_key(name));
        if key.as_ref().is_some_and(|key| self.objects.get(key).is_some_and(|pod| self.is_pod_of(node, pod)))
        {
            return Ok(());
        }
        let pod = key.and_then(|key| self.records.store.get(&key));
        match pod.filter(|pod| self.is_pod_of(node, pod.value()) && !is_lost(pod)) {
            Some(pod) => self.observe(node, template, pod)?,
            // It runs again, and that is not a retry. Saving this first frees its share of the parallelism.
            None if node.pod.is_some() => {
                (node.pod, node.host, node.ip, node.phase) = (None, None, None, Phase::Pending);
                return Ok(());
            }
            None => {}
        }
        match self.halt(node) {
            _ if node.phase.is_finished() => {}
            Some(why) => self.end(node, Phase::Failed, Some(why)),
            None if node.pod.is_none() && self.has_capacity() => self.create_pod(node, template)?,
            None => {}
        }
        Ok(())
    }

    fn pod_key(&self, name: &str) -> Key {
        Key::new(PODS, &self.records.key.namespace, name)
    }

    fn is_pod_of(&self, node: &Node, pod: &Value) -> bool {
        let metadata = &pod["metadata"];
        metadata["annotations"][NODE_NAME] == self.name_of(&node.path)
            && items(&metadata["ownerReferences"])
                .iter()
                .any(|owner| owner["uid"] == self.records.workflow.uid())
    }

    fn create_pod(&mut self, node: &mut Node, template: &Template) -> Outcome {
        // A full quota would refuse the other waiting pods too, and building each is not free.
        if let Some((_, why)) = self.forbidden.as_ref().filter(|(id, _)| *id == node.template) {
            node.message.get_or_insert_with(|| why.clone());
            return Ok(());
        }
        let mut candidates = (0..).map(|salt| {
            names::pod_name(&self.records.key.name, node.template.given_name(), &node.path, salt)
        });
        let name = candidates.find(|name| self.object(&self.pod_key(name)).is_none()).unwrap_or_default();
        let mut draft = Node { pod: Some(name.clone()), message: None, ..node.clone() };
        self.substitute_late_tags(&mut draft);
        let mut pod = self.build_pod(&draft, template, &name)?;
        self.size_worker(node, &mut pod);
        if self.restart_limit(&draft, template)? > 0 {
            pod["spec"]["restartPolicy"] = "OnFailure".into();
        }
        let pod =
            self.rules.prepare(PODS.as_str(), pod).map_err(|why| format!("the pod is invalid: {why}"))?;
        let mut pod: Pod = serde_json::from_value(pod).map_err(|why| format!("the pod is invalid: {why}"))?;
        if self.records.workflow.annotation(MARK).is_some() {
            pod.metadata.annotations.get_or_insert_default().insert(MARK.into(), "true".into());
        }
        let (store, forbidden) = (self.records.store, |why| format!("the pod is forbidden: {why}"));
        admission::complete(store, &mut pod)
            .and_then(|()| admission::security::check(store, &pod))
            .and_then(|()| admission::check_limits(store, &pod))
            .map_err(forbidden)?;
        if let Err(why) = admission::check_account(store, &pod)
            .and_then(|()| self.ledger.charge_pod(&pod))
            .map_err(forbidden)
        {
            self.is_due(self.now + FORBIDDEN_WAIT);
            self.forbidden = Some((node.template.clone(), why.clone()));
            node.message = Some(why);
            return Ok(());
        }
        pod.status.get_or_insert_default().qos_class = pod.spec.as_ref().map(|spec| qos_class(spec).into());
        if let Some(task) = PodTask::of(&pod) {
            draft.uploads = task.artifacts.into_iter().filter_map(|artifact| artifact.blob).collect();
        }
        self.extend_avoided_nodes(node, &mut pod);
        let avoided = self.hosts_to_avoid(node);
        if !avoided.is_empty() {
            require(&mut pod, HOSTNAME, "NotIn", Some(avoided));
        }
        self.write(self.pod_key(&name), json!(pod));
        *node = draft;
        Ok(())
    }

    fn observe(&mut self, node: &mut Node, template: &Template, pod: &Object) -> Outcome {
        let status = &pod.value()["status"];
        node.host = pod.value()["spec"]["nodeName"].as_str().map(Into::into);
        let limit = self.restart_limit(node, template)?;
        let exhausted = (limit > 0).then(|| exhausted(pod.value(), limit)).flatten();
        match text(&status["phase"]) {
            _ if is_disrupted(pod) => {}
            phase if pod.is_terminating() && phase != "Succeeded" => return Err("pod deleted".into()),
            "Succeeded" => {
                self.collect(node, template, pod)?;
                self.end(node, Phase::Succeeded, None);
            }
            "Failed" => {
                // A failed container's outputs are kept as far as they exist; its failure is what counts.
                _ = self.collect(node, template, pod);
                self.end(node, Phase::Failed, Some(failure(status)));
            }
            _ if let Some((name, end)) = exhausted => {
                node.outputs.exit_code = Some(end["exitCode"].to_string());
                self.end(node, Phase::Failed, Some(format!("{}; no more retries left", ending(name, end))));
            }
            "Pending" if let Some((name, end)) = broken_sidecar(pod.value(), template) => {
                let why = format!("sidecar {}; it keeps failing at its start", ending(name, end));
                self.end(node, Phase::Failed, Some(why));
            }
            "Running" => {
                (node.phase, node.message) = (Phase::Running, None);
                if template.daemon && condition(status, "Ready")["status"] == "True" {
                    node.ip = status["podIP"].as_str().map(Into::into);
                }
            }
            _ => {
                // The agent could not fetch the inputs.
                if let Some(why) = report(status).and_then(|report| report.error) {
                    return Err(why);
                }
                node.message = waiting(status);
            }
        }
        Ok(())
    }

    fn collect(&self, node: &mut Node, template: &Template, pod: &Object) -> Outcome {
        let status = &pod.value()["status"];
        let task: PodTask =
            pod.annotation(ANNOTATION).and_then(|task| serde_json::from_str(task).ok()).unwrap_or_default();
        let Report { outputs, error } = report(status).unwrap_or_else(|| Report {
            error: task.has_outputs().then(|| "the pod's node reported no outputs".into()),
            ..Report::default()
        });
        node.outputs = outputs;
        let main = containers(status).find(|container| container["name"] == MAIN);
        node.outputs.exit_code =
            main.and_then(|main| main["state"]["terminated"].get("exitCode")).map(Value::to_string);
        node.usage = Some(usage(pod.value()));
        error.map_or(Ok(()), Err).and(self.complete_outputs(node, template))?;
        match task
            .artifacts
            .iter()
            .find(|wanted| !wanted.optional && node.outputs.artifact(&wanted.name).is_none())
        {
            Some(wanted) => {
                let path = wanted.path.as_deref().unwrap_or_default();
                Err(format!("outputs.artifacts.{}: the container did not write {path}", wanted.name))
            }
            None => Ok(()),
        }
    }
}

/// Adds a requirement on nodes' labels to the pod's affinity.
fn require(pod: &mut Pod, key: &str, operator: &str, values: Option<Vec<String>>) {
    let affinity = pod
        .spec
        .get_or_insert_default()
        .affinity
        .get_or_insert_default()
        .node_affinity
        .get_or_insert_default();
    let terms = &mut affinity
        .required_during_scheduling_ignored_during_execution
        .get_or_insert_default()
        .node_selector_terms;
    terms.resize_with(terms.len().max(1), Default::default);
    let requirement = NodeSelectorRequirement { key: key.into(), operator: operator.into(), values };
    for term in terms {
        term.match_expressions.get_or_insert_default().push(requirement.clone());
    }
}

fn condition<'a>(status: &'a Value, name: &str) -> &'a Value {
    items(&status["conditions"]).iter().find(|condition| condition["type"] == name).unwrap_or(&Value::Null)
}

fn report(status: &Value) -> Option<Report> {
    serde_json::from_str(condition(status, CONDITION)["message"].as_str()?).ok()
}

fn containers(status: &Value) -> impl Iterator<Item = &Value> {
    items(&status["containerStatuses"]).iter().chain(items(&status["initContainerStatuses"]))
}

fn is_disrupted(pod: &Object) -> bool {
    condition(&pod.value()["status"], DISRUPTION_TARGET)["status"] == "True"
}

/// Whether the pod ended through no fault of its own. An exit code of 0 after SIGTERM is not a success.
fn is_lost(pod: &Object) -> bool {
    let has_ended = pod.is_finished();
    is_disrupted(pod) && (has_ended || pod.value()["spec"]["nodeName"].is_null())
}

fn with_detail(summary: String, state: &Value) -> String {
    match text(&state["message"]).trim() {
        "" => summary,
        detail => format!("{summary}: {detail}"),
    }
}

fn waiting(status: &Value) -> Option<String> {
    let mut states = containers(status)
        .map(|container| &container["state"]["waiting"])
        .chain([condition(status, "PodScheduled")]);
    let state = states
        .find(|state| !matches!(text(&state["reason"]), "" | "ContainerCreating" | "PodInitializing"))?;
    Some(with_detail(text(&state["reason"]).into(), state))
}

fn ending(container: &str, end: &Value) -> String {
    with_detail(format!("{container}: {} (exit code {})", text(&end["reason"]), end["exitCode"]), end)
}

pub(crate) fn failure(status: &Value) -> String {
    let failed = containers(status).find_map(|container| {
        let end = &container["state"]["terminated"];
        (end["exitCode"].as_i64()? != 0).then(|| ending(text(&container["name"]), end))
    });
    status["message"].as_str().map(Into::into).or(failed).unwrap_or_else(|| "the pod failed".into())
}

/// Seconds of one CPU and of 100 MiB, by the containers' requests or Argo's defaults.
fn usage(pod: &Value) -> (u64, u64) {
    let total = |resource: &str, default: &str, unit: f64| {
        let shares = items(&pod["spec"]["containers"]).iter().filter_map(|container| {
            let end = &containers(&pod["status"]).find(|status| status["name"] == container["name"])?["state"]
                ["terminated"];
            let seconds = (time::parse(&end["finishedAt"])? - time::parse(&end["startedAt"])?) / 1000;
            let request =
                quantity::millis(container["resources"]["requests"][resource].as_str().unwrap_or(default))
                    .ok()?;
            Some(seconds as f64 * request as f64 / 1000.0 / unit)
        });
        shares.sum::<f64>() as u64
    };
    (total("cpu", "100m", 1.0), total("memory", "100Mi", f64::from(100 << 20)))
}
