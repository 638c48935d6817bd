//! The Argo Workflow of a run, and what its status says about each task. Pure.

use super::MapArgs;
use super::batch::script::stored_input;
use super::batch::{self, store::SCRIPT};
use super::command::escape;
use super::plan::{Plan, Reduce, Task};
use super::pod::{self, BATCH_DIRECTORY, PACKED_DIRECTORY, SECRETS, Step};
use super::store::{INPUTS, LIST, OUTPUT, TASKS, UNPACK};
use crate::workflow::{items, text};
use gaggle_base::platform::to_bytes;
use gaggle_sched::scheduler::{AWAIT_READS, READS, USER};
use gaggle_workflow::limits::MAX_VALUE_BYTES;
use gaggle_workflow::names::{API_VERSION, DISPLAY_NAME};
use gaggle_workflow::record::Phase;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::HashMap;

/// Its value is the volume's name.
pub const LABEL: &str = "gaggle.dev/map";
/// Annotations that the dashboard shows.
const TITLE: &str = "workflows.argoproj.io/title";
const COMMAND: &str = "gaggle.dev/command";
/// The annotation of a workflow of batches, or of a Job, with its [recipe](Plan::recipe).
pub const RECIPE: &str = "gaggle.dev/map-recipe";
/// The inputs by which a batch is placed. They are evenly spaced, and include its last.
const MAX_READS: usize = 8;
const MAX_SHOWN_CHARS: usize = 1000;
/// The name of the reduce step's `{output}`.
pub const REDUCED: &str = "reduced";
/// Finished workflows are kept for their logs. Results outlive them.
pub const KEPT_SECONDS: u32 = 7 * 86_400;
/// Leaves room for the rest of a pod's name.
const MAX_PREFIX_CHARS: usize = 30;

/// What a workflow's name begins with: `--name` as far as an object's name allows.
pub fn prefix(args: &MapArgs) -> String {
    let name: String = args.name.iter().flat_map(|name| name.chars()).take(MAX_PREFIX_CHARS).collect();
    let words: Vec<_> =
        name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    if words.is_empty() { "map".into() } else { words.join("-").to_ascii_lowercase() }
}

/// As the API would generate it. An object whose name is known beforehand can be removed even if its creation is interrupted.
pub fn unique_name(prefix: &str) -> String {
    const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let suffix: String = (0..5).map(|_| char::from(LETTERS[rand::random_range(0..LETTERS.len())])).collect();
    format!("{prefix}-{suffix}")
}

/// The line that tells the reduce step where the results are.
pub fn result_patterns(reduce: &Reduce) -> String {
    let patterns = reduce.parts.iter().map(|(key, depth)| {
        let directory = match reduce.elsewhere.get(key) {
            None => format!("/gaggle/{TASKS}/{key}/{OUTPUT}"),
            Some(stored) if stored.packed.is_some() => format!("{PACKED_DIRECTORY}/{key}/{OUTPUT}"),
            Some(stored) => format!("/gaggle/{}", stored.as_input()),
        };
        format!("{directory}/{}* ", "*/".repeat(*depth))
    });
    patterns.collect::<String>() + "\n"
}

/// The escaped command of the reduce step.
pub fn reduce_words(plan: &Plan, reduce: &Reduce) -> Vec<String> {
    let file = |name: &str| format!("/gaggle/{INPUTS}/{}/{name}", reduce.list);
    let unpack = reduce.packed().next().map(|_| file(UNPACK));
    plan.command.reduce_words(&file(LIST), unpack.as_deref(), &pod::output(REDUCED))
}

/// The loop items of as many of the first tasks as one workflow takes.
pub fn loop_items(plan: &Plan, tasks: &[&Task]) -> Vec<Value> {
    let mut list: Vec<_> = tasks.iter().map(|task| item(plan, task)).collect();
    if list.iter().all(|item| item["title"] == item["name"]) {
        list.iter_mut().filter_map(Value::as_object_mut).for_each(|item| drop(item.remove("title")));
    }
    fitting(list)
}

/// The same for batches.
pub fn batch_items(plan: &Plan, batches: &[Vec<&Task>]) -> Vec<Value> {
    let item = |(index, tasks): (usize, &Vec<&Task>)| {
        let key = batch::key(index);
        let inputs: Vec<_> = tasks.iter().filter_map(|task| stored_input(plan, task)).collect();
        let step = inputs.len().div_ceil(MAX_READS).max(1);
        let inputs = inputs.into_iter().rev().step_by(step);
        let reads: Vec<_> = [format!("{BATCH_DIRECTORY}/{key}{SCRIPT}")].into_iter().chain(inputs).collect();
        json!({"key": key, "title": key, "input": reads.join("\n")})
    };
    fitting(batches.iter().enumerate().map(item).collect())
}

fn fitting(mut list: Vec<Value>) -> Vec<Value> {
    let mut bytes = 1024;
    let fitting = list.iter().take_while(|item| {
        bytes += item.to_string().len() + 1;
        bytes <= MAX_VALUE_BYTES
    });
    list.truncate(fitting.count().max(1));
    list
}

fn item(plan: &Plan, task: &Task) -> Value {
    let title = task.item.title().replace("{{", "{ { ");
    let mut item = json!({"key": task.key, "name": escape(&to_bytes(&task.name)), "title": title});
    if let Some(input) = pod::input(plan, task) {
        item["input"] = input.into();
    }
    for (index, name) in plan.command.parameters().enumerate() {
        item[format!("p{index}")] = escape(task.item.value(name).as_bytes()).into();
    }
    item
}

/// A Workflow without a name. `list` is from [`loop_items`], or with `--batch` from [`batch_items`].
pub fn build(args: &MapArgs, plan: &Plan, list: Vec<Value>, reduce: Option<&Reduce>) -> Value {
    let mut steps = Vec::new();
    let mut templates = Vec::new();
    let tag = |name: &str| format!("{{{{inputs.parameters.{name}}}}}");
    if let Some(fields) = list.first().and_then(Value::as_object) {
        let output = pod::output(&tag("name"));
        let words = plan.command.map_words(&tag("input"), &output, |index| tag(&format!("p{index}")));
        let mut template = match args.batch {
            Some(_) => pod::batch_template(args, plan),
            None => pod::template(args, plan, Step::Map, &output, words),
        };
        let title = tag(if fields.contains_key("title") { "title" } else { "name" });
        template["annotations"][DISPLAY_NAME] = title.as_str().into();
        template["metadata"]["annotations"][DISPLAY_NAME] = title.into();
        if fields.contains_key("input") {
            template["metadata"]["annotations"][READS] = tag("input").into();
        }
        let parameters = fields.keys().map(|name| (name.clone(), format!("{{{{item.{name}}}}}")));
        let mut step = call(args, Step::Map, &mut template, &parameters.collect::<Vec<_>>());
        step["withItems"] = list.into();
        steps.push([step]);
        templates.push(template);
    }
    if let Some(reduce) = reduce {
        let words = reduce_words(plan, reduce);
        let mut template = pod::template(args, plan, Step::Reduce, &pod::output(REDUCED), words);
        steps.push([call(args, Step::Reduce, &mut template, &[("key".into(), reduce.key.clone())])]);
        templates.push(template);
    }
    templates.insert(0, json!({"name": "main", "steps": steps}));
    let mut workflow = json!({
        "apiVersion": API_VERSION, "kind": "Workflow",
        "metadata": {"labels": {LABEL: args.volume}, "annotations": annotations(args)},
        "spec": {
            "entrypoint": "main", "templates": templates,
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": args.volume}}],
            "ttlStrategy": {"secondsAfterCompletion": KEPT_SECONDS},
        },
    });
    if task_keys(&workflow).any(batch::is_key) {
        workflow["metadata"]["annotations"][RECIPE] = plan.recipe.as_str().into();
    }
    if let Some(parallel) = args.parallel {
        workflow["spec"]["parallelism"] = parallel.into();
    }
    if let Some(namespace) = &args.namespace.namespace {
        workflow["metadata"]["namespace"] = namespace.as_str().into();
    }
    workflow
}

/// Completes a template, and returns the step that calls it.
fn call(args: &MapArgs, step: Step, template: &mut Value, parameters: &[(String, String)]) -> Value {
    template["name"] = step.name().into();
    template["inputs"]["parameters"] = parameters.iter().map(|(name, _)| json!({"name": name})).collect();
    if args.retries > 0 {
        template["retryStrategy"] = json!({"limit": args.retries.to_string(), "retryPolicy": "Always"});
    }
    let arguments: Value =
        parameters.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
    json!({"name": step.name(), "template": step.name(), "arguments": {"parameters": arguments}})
}

pub fn annotations(args: &MapArgs) -> Value {
    let quote = |word: &String| match !word.is_empty()
        && word.chars().all(|c| c.is_alphanumeric() || "{}._-+/:=,@%".contains(c))
    {
        true => word.clone(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    };
    let command = args.command.iter().map(quote).collect::<Vec<_>>().join(" ");
    // The API replaces this with the name in a user's token. Those who share the administrator's differ by their login.
    let user = crate::platform::login_name();
    let given = [(COMMAND, Some(command)), (TITLE, args.name.clone()), (USER, user)].into_iter();
    given.filter_map(|(name, value)| Some((name, format!("{:.MAX_SHOWN_CHARS$}", value?)))).collect()
}

fn key_in(arguments: &Value) -> Option<&str> {
    items(&arguments["parameters"]).iter().find(|parameter| parameter["name"] == "key")?["value"].as_str()
}

fn steps(workflow: &Value) -> impl Iterator<Item = &Value> {
    items(&workflow["spec"]["templates"][0]["steps"]).iter().map(|group| &group[0])
}

/// The keys of the tasks in a workflow that [`build`] has made.
pub fn task_keys(workflow: &Value) -> impl Iterator<Item = &str> {
    steps(workflow).flat_map(|step| items(&step["withItems"])).map(|item| text(&item["key"]))
}

/// Those and the key of its reduce step.
pub fn keys(workflow: &Value) -> impl Iterator<Item = &str> {
    let reduce = steps(workflow).filter(|step| step["withItems"].is_null());
    task_keys(workflow).chain(reduce.filter_map(|step| key_in(&step["arguments"])))
}

/// Whether it is a workflow of batches that could have tasks of this plan.
pub fn has_batches_of(workflow: &Value, plan: &Plan) -> bool {
    workflow["metadata"]["annotations"][RECIPE] == plan.recipe
}

/// How often the workflow tries a task again.
pub fn retries(workflow: &Value) -> u32 {
    text(&workflow["spec"]["templates"][1]["retryStrategy"]["limit"]).parse().unwrap_or(0)
}

/// Lets the tasks wait for inputs that have yet to be uploaded.
pub fn await_inputs(workflow: &mut Value) {
    workflow["spec"]["templates"][1]["metadata"]["annotations"][AWAIT_READS] = "true".into();
}

pub fn awaits_inputs(workflow: &Value) -> bool {
    workflow["spec"]["templates"][1]["metadata"]["annotations"][AWAIT_READS] == "true"
}

/// Whether a Secret of the workflow's name belongs to it.
pub fn has_secret(workflow: &Value) -> bool {
    items(&workflow["spec"]["templates"][1]["volumes"]).iter().any(|volume| volume["name"] == SECRETS)
}

#[derive(Clone, Debug, Default)]
pub struct State {
    /// Over all attempts.
    pub phase: Phase,
    /// These are of the latest attempt.
    pub pod: Option<String>,
    pub message: String,
    /// The end of the log of a task in a batch.
    pub log: Option<Vec<u8>>,
}

impl State {
    /// Whether the workflow ended before the task had its turn, or cut it off.
    pub fn was_stopped(&self) -> bool {
        !self.phase.is_finished() || self.message.starts_with("Stopped with strategy")
    }
}

/// The tasks that have begun, by key.
pub fn states(workflow: &Value) -> HashMap<String, State> {
    let mut nodes: Vec<_> =
        workflow["status"]["nodes"].as_object().into_iter().flat_map(|nodes| nodes.values()).collect();
    // The attempts of a task in their order, and then the node that spans them.
    nodes.sort_by_key(|node| (node["type"] == "Retry", text(&node["name"]).len(), text(&node["name"])));
    let mut states = HashMap::<String, State>::new();
    for node in nodes {
        let Some(key) = key_in(&node["inputs"]) else { continue };
        let state = states.entry(key.into()).or_default();
        state.phase = Phase::deserialize(&node["phase"]).unwrap_or_default();
        if node["type"] != "Retry" {
            state.pod = node["podName"].as_str().map(Into::into);
            state.message = text(&node["message"]).into();
        }
    }
    states
}
