//! The Argo Workflow of a submission.

use super::pod::{self, DATA, KEPT_SECONDS, Parts, RECIPE};
use super::script::{self, BATCH_DIRECTORY, PACKED_DIRECTORY, TASK_DIRECTORY};
use super::{affinity, reduce, supervisor};
use crate::plan::layout::{BATCHES, INPUTS, TASKS, WORKER};
use crate::plan::{Plan, Pods, Provider, Reduce, Step, Task, Work, escape, sizing};
use crate::spec::Spec;
use gaggle_base::platform::to_bytes;
use gaggle_sched::scheduler::{AVOID_NODES, AWAIT_READS, READS};
use gaggle_worker::settings::{ATTEMPT_VARIABLE, FAILED_VARIABLE, Role, Settings};
use gaggle_workflow::limits::MAX_VALUE_BYTES;
use gaggle_workflow::names::{API_VERSION, DISPLAY_NAME};
use gaggle_workflow::pool::{self, FAILED_OUTPUT, KEY_OUTPUT, QUEUE, TaskList};
use k8s_openapi::api::core::v1::{Affinity, Container, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const OWNER: &str = "{{workflow.name}}";
/// Leaves room for the rest of a pod's name.
const MAX_PREFIX_CHARS: usize = 30;
/// The waits before retries, as in a queue.
const BACKOFF: [(&str, &str); 3] = [("duration", "2s"), ("factor", "3"), ("cap", "5m")];
const POOL_OUTPUTS: [&str; 2] = [KEY_OUTPUT, FAILED_OUTPUT];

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
    outputs: Option<Parameters>,
    annotations: Option<Strings>,
    metadata: Option<ObjectMeta>,
    container: Option<Container>,
    init_containers: Option<[Container; 1]>,
    volumes: Option<Vec<Volume>>,
    affinity: Option<Affinity>,
    node_selector: Option<Strings>,
    retry_strategy: Option<RetryStrategy>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RetryStrategy {
    limit: String,
    retry_policy: &'static str,
    backoff: BTreeMap<&'static str, &'static str>,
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
        let is_queue = work.pods == Pods::Queue;
        let items = if is_queue { Vec::new() } else { items(plan, &work.groups) };
        if is_queue {
            let worker = worker_template(spec, plan, work);
            let pool = Template {
                name: pool::STEP,
                annotations: Some([(QUEUE.into(), json!(task_list(spec, plan, work)).to_string())].into()),
                // The queue gives them their values.
                outputs: work
                    .reduce
                    .as_ref()
                    .map(|_| parameters(POOL_OUTPUTS.map(|name| (name.into(), String::new())).into())),
                steps: Some(vec![[call(&worker, Strings::new())]]),
                ..Template::default()
            };
            steps.push([call(&pool, Strings::new())]);
            templates.extend([worker, pool]);
        } else if let Some(fields) = items.first() {
            let template = map_template(spec, plan, work, fields);
            let values = fields.keys().map(|name| (name.clone(), format!("{{{{item.{name}}}}}"))).collect();
            steps.push([Call { with_items: Some(items), ..call(&template, values) }]);
            templates.push(template);
        }
        if let Some(reduce) = &work.reduce {
            let of_pool =
                |name: &str| (name.into(), format!("{{{{steps.{}.outputs.parameters.{name}}}}}", pool::STEP));
            let values = match is_queue {
                true => Strings::from(POOL_OUTPUTS.map(of_pool)),
                false => Strings::from([(KEY_OUTPUT.into(), reduce.key.clone())]),
            };
            let template = reduce_template(spec, plan, work, reduce, &values);
            steps.push([call(&template, values)]);
            templates.push(template);
        }
        templates.insert(0, Template { name: "main", steps: Some(steps), ..Template::default() });
        let mut metadata = pod::labelled(spec, Some(&work.name));
        metadata.namespace.clone_from(&spec.namespace);
        let recipe = is_queue.then(|| (RECIPE.into(), plan.recipe.clone()));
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
pub(crate) fn capacity(plan: &Plan, groups: &[Vec<&Task>]) -> usize {
    let mut bytes = 1024;
    let fitting = items(plan, groups).into_iter().take_while(|item| {
        bytes += json!(item).to_string().len() + 1;
        bytes <= MAX_VALUE_BYTES
    });
    fitting.count().max(1)
}

/// The loop item of each pod.
fn items(plan: &Plan, groups: &[Vec<&Task>]) -> Vec<Strings> {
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

fn tag(name: &str) -> String {
    format!("{{{{inputs.parameters.{name}}}}}")
}

/// `fields` are those of a loop item.
fn map_template(spec: &Spec, plan: &Plan, work: &Work<'_>, fields: &Strings) -> Template {
    let output = script::output(&tag("name"));
    let values = (0..plan.command.parameters().count()).map(|index| tag(&format!("p{index}")));
    let words = plan.command.map_words(&tag("input"), &output, &values.collect::<Vec<_>>());
    let mut pod = task_pod(spec, plan, work, Step::Map, (output, words));
    let title = (DISPLAY_NAME.to_owned(), tag(if fields.contains_key("title") { "title" } else { "name" }));
    pod.annotations.extend([title.clone()]);
    let reads = ["reads", "input"].into_iter().find(|field| fields.contains_key(*field));
    pod.annotations.extend(reads.map(|field| (READS.into(), tag(field))));
    Template { annotations: Some([title].into()), ..template(spec, work, Step::Map, pod, fields) }
}

/// The `{output}` and the command are escaped.
fn task_pod(
    spec: &Spec,
    plan: &Plan,
    work: &Work<'_>,
    step: Step,
    (output, words): (String, Vec<String>),
) -> Parts {
    let mut pod = Parts::new(spec);
    pod.mount_data(TASK_DIRECTORY, &format!("{TASKS}/{}", tag("key")));
    pod.mount_data(&format!("/gaggle/{INPUTS}"), INPUTS).read_only = Some(true);
    if step == Step::Reduce {
        pod.mount_data(&format!("/gaggle/{TASKS}"), TASKS).read_only = Some(true);
        pod.add_empty("packed", PACKED_DIRECTORY);
    }
    pod.complete(spec, plan, step, OWNER);
    if spec.policy.retries > 0 {
        pod.set(ATTEMPT_VARIABLE, "{{retries}}");
    }
    let arguments = supervisor::arguments(spec, plan, step, output, words);
    pod.supervise(work.provider, Role::Task, &supervisor::settings(spec, plan, step), arguments);
    pod
}

fn reduce_template(spec: &Spec, plan: &Plan, work: &Work<'_>, reduce: &Reduce, values: &Strings) -> Template {
    let mut pod = task_pod(spec, plan, work, Step::Reduce, reduce::words(plan, reduce));
    if reduce.queued.is_empty() {
        return template(spec, work, Step::Reduce, pod, values);
    }
    // The worker's program takes the results out of the journals.
    pod.mount_data(BATCH_DIRECTORY, &directory(plan, work)).read_only = Some(true);
    pod.set(FAILED_VARIABLE, &tag(FAILED_OUTPUT));
    let mut template = template(spec, work, Step::Reduce, pod, values);
    // No command may be there to give it more.
    if let Some((sizes, container)) = work.placement.sizes.zip(template.container.as_mut()) {
        pod::set_limit(container, "memory", &sizing::quantity(sizes.most));
    }
    template
}

fn worker_template(spec: &Spec, plan: &Plan, work: &Work<'_>) -> Template {
    let mut pod = Parts::for_batch(spec, plan, &work.name);
    pod.complete(spec, plan, Step::Map, &work.name);
    let most_memory = work.placement.sizes.map(|sizes| sizes.most);
    let settings = Settings { most_memory, ..supervisor::settings(spec, plan, Step::Map) };
    pod.supervise(Provider::Node, Role::Queue, &settings, Vec::new());
    // The queue retries tasks.
    Template { name: WORKER, retry_strategy: None, ..template(spec, work, Step::Map, pod, &Strings::new()) }
}

/// That of the submission, in the volume.
fn directory(plan: &Plan, work: &Work<'_>) -> String {
    format!("{BATCHES}/{}/{}", plan.recipe, work.name)
}

fn task_list(spec: &Spec, plan: &Plan, work: &Work<'_>) -> TaskList {
    TaskList {
        claim: spec.volume.clone(),
        directory: directory(plan, work),
        parts: work.groups.len() as u32,
        total: plan.tasks.len() as u64,
        up_to_date: work.placement.done as u64,
        input_bytes: work
            .groups
            .iter()
            .flatten()
            .map(|task| plan.local_bytes(task))
            .fold(0, u64::saturating_add),
        retries: spec.policy.retries.into(),
        max_fails: work.placement.max_fails.map(|limit| limit as u64),
        limits_memory: spec.resources.memory.is_some(),
        sizes: work.placement.sizes,
        reduce: work.reduce.as_ref().map(|reduce| reduce.key.clone()),
        allow_fails: work.placement.allow_fails,
    }
}

/// Its parameters are the names of `fields`.
fn template(spec: &Spec, work: &Work<'_>, step: Step, mut pod: Parts, fields: &Strings) -> Template {
    pod::resize(&mut pod.container, &work.placement);
    pod.annotations
        .extend((work.awaits_inputs && step == Step::Map).then(|| (AWAIT_READS.into(), "true".into())));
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
        affinity: affinity::of(spec, pod.provider),
        node_selector: Some(affinity::selector(spec, pod.provider)).filter(|labels| !labels.is_empty()),
        retry_strategy: (retries > 0).then(|| RetryStrategy {
            limit: retries.to_string(),
            retry_policy: "Always",
            backoff: BACKOFF.into(),
        }),
        ..Template::default()
    }
}

fn parameters(values: Strings) -> Parameters {
    Parameters {
        parameters: values.into_iter().map(|(name, value)| Parameter { name, value: Some(value) }).collect(),
    }
}

fn call(template: &Template, values: Strings) -> Call {
    let name = template.name;
    Call { name, template: name, arguments: parameters(values), with_items: None }
}
