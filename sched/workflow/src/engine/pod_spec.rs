//! The pod of a `container`, `script` or `containerSet` template. Only Git inputs add a helper container.

use super::variables::Scope;
use super::{Outcome, Pass, git, input_mounts};
use crate::expr::Env;
use crate::limits::MAX_VALUE_BYTES;
use crate::names::{self, COMPLETED, FINALIZER, NODE_NAME};
use crate::record::{Node, compact};
use crate::spec::{
    ContainerSet, POD_FIELDS, Template, items, overlay, text, topological_order, without_nulls,
};
use crate::task::{ANNOTATION, GIT_VOLUME, INPUTS_VOLUME, MAIN, OutputFile, PodTask};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A script's source is a pod annotation, which a downward API volume turns into a file.
const SCRIPT: &str = "gaggle.dev/workflow-script";
const SCRIPT_VOLUME: &str = "argo-staging";
const SCRIPT_DIRECTORY: &str = "/argo/staging";

impl Pass<'_> {
    pub(super) fn pod_field<'t>(&'t self, template: &'t Template, name: &str) -> &'t Value {
        template.json.get(name).unwrap_or(&self.program.source.spec[name])
    }

    pub(super) fn build_pod(&self, node: &Node, template: &Template, name: &str) -> Outcome<Value> {
        let (env, workflow) = (self.env(Scope::of(node)), &self.program.spec);
        let [shared, own] = [&workflow.pod_metadata, &template.metadata]
            .map(|metadata| json!({"labels": metadata.labels, "annotations": metadata.annotations}));
        let ours = json!({
            "labels": {COMPLETED: "false"}, "finalizers": [FINALIZER],
            "annotations": {
                names::POD_TEMPLATE: node.template.given_name(),
                NODE_NAME: self.name_of(&node.path),
                "workflows.argoproj.io/node-id": names::node_id(&self.records.key.name, &node.path, 0),
            },
        });
        let metadata = overlay(env.render_json(&overlay(shared, &own))?, &ours);
        let pod = json!({"metadata": metadata, "spec": self.pod_spec(&env, node, template)?, "status": {"phase": "Pending"}});
        let mut pod = self.owned_object("Pod", name, pod, self.records.store.revision());
        let task = self.pod_task(&env, node, template, text(&pod["metadata"]["uid"]))?;
        let annotations = &mut pod["metadata"]["annotations"];
        if task != PodTask::default() {
            annotations[ANNOTATION] = compact(&task).to_string().into();
        }
        if let Some(source) = script_source(template) {
            annotations[SCRIPT] = env.render(source)?.into();
        }
        if template.container_set.is_none() {
            annotations["kubectl.kubernetes.io/default-container"] = MAIN.into();
        }
        if pod.to_string().len() > MAX_VALUE_BYTES {
            return Err(format!("the pod exceeds the limit of {} MiB: use artifacts", MAX_VALUE_BYTES >> 20));
        }
        Ok(pod)
    }

    fn pod_task(&self, env: &Env, node: &Node, template: &Template, pod_uid: &str) -> Outcome<PodTask> {
        let mut task = PodTask {
            inputs: node
                .inputs
                .artifacts
                .iter()
                .filter(|input| git::source(input).is_none())
                .cloned()
                .collect(),
            result: node.wants_result,
            ..PodTask::default()
        };
        for declared in &template.outputs.parameters {
            let path =
                env.render_optional(declared.value_from.as_ref().and_then(|from| from.path.as_deref()))?;
            task.parameters.extend(path.map(|path| OutputFile { name: declared.name.clone(), path }));
        }
        for declared in &template.outputs.artifacts {
            task.artifacts.push(self.output_artifact(env, declared, pod_uid)?);
        }
        task.artifacts.extend(self.log_artifacts(env, template, pod_uid)?);
        Ok(task)
    }

    fn pod_spec(&self, env: &Env, node: &Node, template: &Template) -> Outcome<Value> {
        let workflow = &self.program.spec;
        let mut spec = json!({
            "restartPolicy": "Never", "hostNetwork": workflow.host_network, "dnsPolicy": workflow.dns_policy,
            "dnsConfig": workflow.dns_config, "imagePullSecrets": workflow.image_pull_secrets,
            "priorityClassName": template.priority_class_name.as_ref().or(workflow.pod_priority_class_name.as_ref()),
            "activeDeadlineSeconds": env.integer::<u32>("activeDeadlineSeconds", template.active_deadline_seconds.as_deref())?,
        });
        for field in POD_FIELDS {
            spec[if field == "podResources" { "resources" } else { field }] =
                self.pod_field(template, field).clone();
        }
        let mut spec = env.render_json(&without_nulls(&spec))?;
        let mains = main_containers(env, node, template)?;
        let mounts = mains.first().map_or(&[][..], |main| items(&main["volumeMounts"]));
        extend(&mut spec["containers"], mains.iter().cloned());
        let clone = git::container(&node.inputs.artifacts, mains.first().unwrap_or(&Value::Null), &spec)?;
        extend(&mut spec["initContainers"], clone);
        for (field, helpers) in
            [("initContainers", &template.init_containers), ("containers", &template.sidecars)]
        {
            for mut helper in helpers.iter().cloned() {
                let mirrors = helper.remove("mirrorVolumeMounts") == Some(true.into());
                let mut helper = env.render_json(&helper.into())?;
                let shared = match mirrors {
                    true => mounts.to_vec(),
                    false => input_mounts::for_helper(mounts, items(&helper["volumeMounts"])),
                };
                extend(&mut helper["volumeMounts"], shared);
                extend(&mut spec[field], [helper]);
            }
        }
        self.add_volumes(env, template, &mut spec)?;
        for patch in workflow.pod_spec_patch.iter().chain(&template.pod_spec_patch) {
            spec = self
                .rules
                .patch_pod_spec(spec, &env.render(patch)?)
                .map_err(|why| format!("podSpecPatch: {why}"))?;
        }
        let earlier = template.container_set.as_ref().map(container_order).transpose()?.unwrap_or_default();
        arrange(&mut spec, &mains, &earlier);
        self.add_volumes(env, template, &mut spec)?;
        Ok(spec)
    }

    /// Adds the volumes that containers mount. An unused claim must not hold the pod up.
    fn add_volumes(&self, env: &Env, template: &Template, spec: &mut Value) -> Outcome {
        let containers = items(&spec["containers"]).iter().chain(items(&spec["initContainers"]));
        let mounts = containers.flat_map(|container| items(&container["volumeMounts"]));
        let mut missing: BTreeSet<String> = mounts.map(|mount| text(&mount["name"]).into()).collect();
        missing.retain(|name| items(&spec["volumes"]).iter().all(|volume| volume["name"] != *name));
        let script = json!({"path": "script", "mode": 0o755, "fieldRef": {"fieldPath": format!("metadata.annotations['{SCRIPT}']")}});
        let mut ours = vec![
            json!({"name": SCRIPT_VOLUME, "downwardAPI": {"items": [script]}}),
            json!({"name": INPUTS_VOLUME, "emptyDir": {}}),
            json!({"name": GIT_VOLUME, "emptyDir": {}}),
        ];
        ours.extend(self.program.spec.volume_claim_templates.iter().map(|claim| {
            json!({"name": claim["metadata"]["name"], "persistentVolumeClaim": {"claimName": self.claim_name(claim)}})
        }));
        for volume in template.volumes.iter().chain(&self.program.spec.volumes).chain(&ours) {
            if env.render(text(&volume["name"])).is_ok_and(|name| missing.remove(&name)) {
                extend(&mut spec["volumes"], [env.render_json(volume)?]);
            }
        }
        Ok(())
    }
}

/// Appends to a list that may be missing. Any other value stays, for validation to refuse.
fn extend(list: &mut Value, more: impl IntoIterator<Item = Value>) {
    if list.is_null() {
        *list = json!([]);
    }
    if let Some(list) = list.as_array_mut() {
        list.extend(more);
    }
}

fn script_source(template: &Template) -> Option<&str> {
    template.script.as_ref()?.get("source")?.as_str().filter(|source| !source.is_empty())
}

fn main_containers(env: &Env, node: &Node, template: &Template) -> Outcome<Vec<Value>> {
    let set = template.container_set.as_ref();
    let declared = template
        .container
        .iter()
        .chain(&template.script)
        .chain(set.into_iter().flat_map(|set| &set.containers));
    let mut containers = Vec::new();
    for mut container in declared.cloned() {
        container.remove(if set.is_some() { "dependencies" } else { "source" });
        let mut container = Value::from(container);
        match set {
            Some(set) => extend(&mut container["volumeMounts"], set.volume_mounts.iter().cloned()),
            None => container["name"] = MAIN.into(),
        }
        let mut container = env.render_json(&container)?;
        if script_source(template).is_some() {
            extend(&mut container["args"], [format!("{SCRIPT_DIRECTORY}/script").into()]);
            extend(
                &mut container["volumeMounts"],
                [json!({"name": SCRIPT_VOLUME, "mountPath": SCRIPT_DIRECTORY})],
            );
        }
        extend(&mut container["volumeMounts"], node.inputs.artifacts.iter().map(input_mounts::mount));
        containers.push(container);
    }
    Ok(containers)
}

/// The containers of a set that others depend on, in an order that satisfies the dependencies.
pub(crate) fn container_order(set: &ContainerSet) -> Outcome<Vec<usize>> {
    let position = |name: &Value| {
        let found = set.containers.iter().position(|container| container.get("name") == Some(name));
        found.ok_or_else(|| format!("dependency {name} is not defined"))
    };
    let needs = set
        .containers
        .iter()
        .map(|container| container.get("dependencies").into_iter().flat_map(items).map(position).collect());
    let needs: Vec<BTreeSet<usize>> = needs.collect::<Outcome<_>>()?;
    let mut order = topological_order(&needs).map_err(|_| "the containers' dependencies form a cycle")?;
    order.retain(|index| needs.iter().any(|needs| needs.contains(index)));
    Ok(order)
}

/// Turns sidecars into native sidecars, which the agent stops when the main containers end, and the main
/// containers in `earlier` into init containers.
fn arrange(spec: &mut Value, mains: &[Value], earlier: &[usize]) {
    // Patches written for Argo may name its helper containers.
    let is_real = |container: &&Value| {
        container.is_object()
            && (container.get("image").is_some() || !matches!(text(&container["name"]), "wait" | "init"))
    };
    let [mut init, mut regular] = ["initContainers", "containers"]
        .map(|field| items(&spec[field]).iter().filter(is_real).cloned().collect::<Vec<_>>());
    for mut sidecar in
        regular.extract_if(.., |container| mains.iter().all(|main| main["name"] != container["name"]))
    {
        sidecar["restartPolicy"] = "Always".into();
        init.push(sidecar);
    }
    for index in earlier {
        init.extend(regular.extract_if(.., |container| container["name"] == mains[*index]["name"]));
    }
    spec["containers"] = regular.into();
    spec["initContainers"] = init.into();
}
