//! The Argo Workflow of a submission.

use super::affinity;
use super::batch::stored_inputs;
use super::pod::{self, DATA, KEPT_SECONDS, Parts, RECIPE};
use super::script::{self, BATCH_DIRECTORY, PACKED_DIRECTORY, TASK_DIRECTORY};
use crate::plan::layout::{INPUTS, SCRIPT, TASKS, batch_key};
use crate::plan::{Plan, Pods, Step, Task, Work, escape};
use crate::spec::Spec;
use gaggle_base::platform::to_bytes;
use gaggle_sched::scheduler::{AVOID_NODES, AWAIT_READS, READS};
use gaggle_workflow::limits::MAX_VALUE_BYTES;
use gaggle_workflow::names::{API_VERSION, DISPLAY_NAME};
use k8s_openapi::api::core::v1::{Affinity, Container, Toleration, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The annotation of a batch's pod with the batch's key.
pub(crate) const BATCH: &str = "gaggle.dev/map-batch";
const OWNER: &str = "{{workflow.name}}";
/// The inputs by which a batch is placed. They are evenly spaced, and include its last.
const MAX_READS: usize = 8;
/// Leaves room for the rest of a pod's name.
const MAX_PREFIX_CHARS: usize = 30;

type Strings = BTreeMap<String, String>;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Workflow {
    api_version: &'static str,
    kind: &'static str,
    pub metadata: ObjectMeta,
    spec: WorkflowSpec,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct WorkflowSpec {
    entrypoint: &'static str,
    templates: Vec<Template>,
    volumes: [Volume; 1],
    ttl_strategy: BTreeMap<&'static str, i32>,
    parallelism: Option<u32>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Template {
    name: &'static str,
    steps: Option<Vec<[Call; 1]>>,
    inputs: Option<Parameters>,
    annotations: Option<Strings>,
    metadata: Option<ObjectMeta>,
    container: Option<Container>,
    init_containers: Option<[Container; 1]>,
    volumes: Option<Vec<Volume>>,
    affinity: Option<Affinity>,
    node_selector: Option<Strings>,
    tolerations: Option<[Toleration; 1]>,
    retry_strategy: Option<RetryStrategy>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RetryStrategy {
    limit: String,
    retry_policy: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Call {
    name: &'static str,
    template: &'static str,
    arguments: Parameters,
    with_items: Option<Vec<Strings>>,
}

#[derive(Serialize)]
struct Parameters {
    parameters: Vec<Parameter>,
}

#[derive(Serialize)]
struct Parameter {
    name: String,
    value: Option<String>,
}

impl Workflow {
    pub(crate) fn new(spec: &Spec, plan: &Plan, work: &Work<'_>) -> Self {
        let mut templates = Vec::new();
        let mut steps = Vec::new();
        let items = items(plan, work.pods, &work.groups);
        if let Some(fields) = items.first() {
            let template = map_template(spec, plan, work, fields);
            let values = fields.keys().map(|name| (name.clone(), format!("{{{{item.{name}}}}}"))).collect();
            steps.push([Call { with_items: Some(items), ..call(&template, values) }]);
            templates.push(template);
        }
        if let Some(reduce) = &work.reduce {
            let pod = task_pod(spec, plan, Step::Reduce, script::reduce_arguments(spec, plan, reduce));
            let values = Strings::from([("key".into(), reduce.key.clone())]);
            let template = template(spec, work, Step::Reduce, pod, &values);
            steps.push([call(&template, values)]);
            templates.push(template);
        }
        templates.insert(0, Template { name: "main", steps: Some(steps), ..Template::default() });
        let mut metadata = pod::labelled(spec, Some(&work.name));
        metadata.namespace.clone_from(&spec.namespace);
        let recipe = (work.pods == Pods::Batches).then(|| (RECIPE.into(), plan.recipe.clone()));
        let avoided = Some(&work.placement.avoided).filter(|nodes| !nodes.is_empty()).map(avoiding);
        metadata.annotations.insert(pod::annotations(spec)).extend(recipe.into_iter().chain(avoided));
        let spec = WorkflowSpec {
            entrypoint: "main",
            templates,
            volumes: [pod::claim(DATA, &spec.volume)],
            ttl_strategy: [("secondsAfterCompletion", KEPT_SECONDS)].into(),
            parallelism: spec.policy.parallel,
        };
        Self { api_version: API_VERSION, kind: "Workflow", metadata, spec }
    }

    /// Without the fields that are not set. A template's container has no name.
    pub(crate) fn to_json(&self) -> Value {
        fn prune(value: &mut Value) {
            if let Value::Object(fields) = value {
                fields.retain(|name, field| !(field.is_null() || name == "name" && *field == ""));
                fields.values_mut().for_each(prune);
            }
            value.as_array_mut().into_iter().flatten().for_each(prune);
        }
        let mut value = json!(self);
        prune(&mut value);
        value
    }
}

/// The annotation of a Workflow whose pods avoid these nodes.
pub(crate) fn avoiding(nodes: &BTreeSet<String>) -> (String, String) {
    (AVOID_NODES.into(), Vec::from_iter(nodes.iter().cloned()).join(","))
}

/// What the name of a Workflow or Job begins with: `--name` as far as an object's name allows.
pub(crate) fn prefix(spec: &Spec) -> String {
    let name: String = spec.name.iter().flat_map(|name| name.chars()).take(MAX_PREFIX_CHARS).collect();
    let words: Vec<_> =
        name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    if words.is_empty() { "map".into() } else { words.join("-").to_ascii_lowercase() }
}

/// How many of the first pods fit one Workflow.
pub(crate) fn capacity(plan: &Plan, pods: Pods, groups: &[Vec<&Task>]) -> usize {
    let mut bytes = 1024;
    let fitting = items(plan, pods, groups).into_iter().take_while(|item| {
        bytes += json!(item).to_string().len() + 1;
        bytes <= MAX_VALUE_BYTES
    });
    fitting.count().max(1)
}

/// The loop item of each pod.
fn items(plan: &Plan, pods: Pods, groups: &[Vec<&Task>]) -> Vec<Strings> {
    if pods == Pods::Batches {
        return groups.iter().enumerate().map(|(index, tasks)| batch_item(plan, index, tasks)).collect();
    }
    let mut items: Vec<_> = groups.iter().flatten().map(|task| task_item(plan, task)).collect();
    for (field, default) in [("title", "name"), ("reads", "input")] {
        if items.iter().all(|item| item.get(field) == item.get(default)) {
            items.iter_mut().for_each(|item| drop(item.remove(field)));
        }
    }
    items
}

fn task_item(plan: &Plan, task: &Task) -> Strings {
    let title = task.item.title().replace("{{", "{ { ");
    let fields = [("key", task.key.clone()), ("name", escape(&to_bytes(&task.name))), ("title", title)];
    let fields = fields.into_iter().chain(script::input(plan, task).map(|input| ("input", input)));
    let reads = script::reads(plan, task);
    let fields = fields.chain((!reads.is_empty()).then(|| ("reads", reads.join("\n"))));
    let values = (0..).map(|index| format!("p{index}")).zip(script::values(plan, task));
    fields.map(|(name, value)| (name.into(), value)).chain(values).collect()
}

fn batch_item(plan: &Plan, index: usize, tasks: &[&Task]) -> Strings {
    let key = batch_key(index);
    let inputs: Vec<_> = tasks.iter().flat_map(|task| stored_inputs(plan, task)).collect();
    let step = inputs.len().div_ceil(MAX_READS).max(1);
    let inputs = inputs.into_iter().rev().step_by(step);
    let reads: Vec<_> = [format!("{BATCH_DIRECTORY}/{key}{SCRIPT}")].into_iter().chain(inputs).collect();
    [("key".into(), key.clone()), ("title".into(), key), ("input".into(), reads.join("\n"))].into()
}

fn tag(name: &str) -> String {
    format!("{{{{inputs.parameters.{name}}}}}")
}

/// `fields` are those of a loop item.
fn map_template(spec: &Spec, plan: &Plan, work: &Work<'_>, fields: &Strings) -> Template {
    let is_batch = work.pods == Pods::Batches;
    let mut pod = if is_batch {
        batch_pod(spec, plan)
    } else {
        let output = script::output(&tag("name"));
        let values = (0..plan.command.parameters().count()).map(|index| tag(&format!("p{index}")));
        let words = plan.command.map_words(&tag("input"), &output, &values.collect::<Vec<_>>());
        task_pod(spec, plan, Step::Map, script::arguments(spec, plan, Step::Map, &output, words))
    };
    let title = (DISPLAY_NAME.to_owned(), tag(if fields.contains_key("title") { "title" } else { "name" }));
    pod.annotations.extend([title.clone()]);
    let reads = ["reads", "input"].into_iter().find(|field| fields.contains_key(*field));
    pod.annotations.extend(reads.map(|field| (READS.into(), tag(field))));
    pod.annotations.extend(work.awaits_inputs.then(|| (AWAIT_READS.into(), "true".into())));
    // A pod waits for a silent node according to its run time, but a batch loses only its current task.
    let tolerations =
        is_batch.then(|| [pod::toleration("node.kubernetes.io/unreachable", "NoExecute", Some(0))]);
    Template {
        annotations: Some([title].into()),
        tolerations,
        ..template(spec, work, Step::Map, pod, fields)
    }
}

fn task_pod(spec: &Spec, plan: &Plan, step: Step, arguments: Vec<String>) -> Parts {
    let mut pod = Parts::new(spec);
    pod.mount_data(TASK_DIRECTORY, &format!("{TASKS}/{}", tag("key")));
    pod.mount_data(&format!("/gaggle/{INPUTS}"), INPUTS).read_only = Some(true);
    if step == Step::Reduce {
        pod.mount_data(&format!("/gaggle/{TASKS}"), TASKS).read_only = Some(true);
        pod.add_empty("packed", PACKED_DIRECTORY);
    }
    pod.complete(spec, plan, step, OWNER);
    if spec.policy.retries > 0 {
        pod.set("GAGGLE_ATTEMPT", "{{retries}}");
    }
    pod.run(step.name(), &script::task(spec, plan, step, OWNER), arguments);
    pod
}

fn batch_pod(spec: &Spec, plan: &Plan) -> Parts {
    let mut pod = Parts::for_batch(spec, plan, OWNER);
    pod.annotations.insert(BATCH.into(), tag("key"));
    pod.complete(spec, plan, Step::Map, OWNER);
    let attempt = if spec.policy.retries > 0 { "{{retries}}" } else { "0" };
    let arguments = vec![format!("{BATCH_DIRECTORY}/{}", tag("key")), OWNER.into(), attempt.into()];
    pod.run("batch", &script::inline("batch-pod", &[]), arguments);
    pod
}

/// Its parameters are the names of `fields`.
fn template(spec: &Spec, work: &Work<'_>, step: Step, mut pod: Parts, fields: &Strings) -> Template {
    pod::resize(&mut pod.container, &work.placement);
    // With this, a pod avoids the nodes on which its task has failed, and those that the Workflow names.
    pod.annotations.insert(AVOID_NODES.into(), String::new());
    let parameters = fields.keys().map(|name| Parameter { name: name.clone(), value: None }).collect();
    let retries = spec.policy.retries;
    Template {
        name: step.name(),
        inputs: Some(Parameters { parameters }),
        metadata: Some(ObjectMeta { annotations: Some(pod.annotations), ..ObjectMeta::default() }),
        container: Some(pod.container),
        init_containers: pod.init.map(|init| [init]),
        volumes: Some(pod.volumes),
        affinity: affinity::of(spec),
        node_selector: Some(spec.resources.labels.clone()).filter(|labels| !labels.is_empty()),
        retry_strategy: (retries > 0)
            .then(|| RetryStrategy { limit: retries.to_string(), retry_policy: "Always" }),
        ..Template::default()
    }
}

fn call(template: &Template, values: Strings) -> Call {
    let parameters = values.into_iter().map(|(name, value)| Parameter { name, value: Some(value) }).collect();
    let name = template.name;
    Call { name, template: name, arguments: Parameters { parameters }, with_items: None }
}
