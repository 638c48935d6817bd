//! The Argo Workflow of a run, and what its status says about each task. Pure.

use super::command::escape;
use super::inputs::Source;
use super::plan::{Plan, Task};
use super::store::{DONE, INCLUDES, INPUTS, LIST, OUTPUT, TASKS};
use super::{MapArgs, files};
use crate::workflow::{items, text};
use anyhow::{Result, ensure};
use gaggle_workflow::limits::MAX_VALUE_BYTES;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;

/// Its value is the volume's name.
pub const LABEL: &str = "gaggle.dev/map";
/// The name of the reduce step's `{output}`.
pub const REDUCED: &str = "reduced";
/// Finished workflows are kept for their logs. Results outlive them.
const KEPT_SECONDS: u32 = 7 * 86_400;

/// Runs the arguments in a clean task directory, and marks it done if they succeed. As process 1 it ends the container on
/// SIGTERM, so that a program that is told to stop cannot pass for finished.
fn wrapper() -> String {
    format!(
        r#"trap 'exit 143' TERM INT
rm -rf /gaggle/task/{DONE}* /gaggle/task/{OUTPUT} && mkdir /gaggle/task/{OUTPUT} || exit
for word do word=$(printf %bx "$word"); set -- "$@" "${{word%x}}"; shift; done
stdout=$1; shift
if [ "$stdout" = - ]; then "$@" & else "$@" > "$stdout" & fi
wait $! || exit
set -- /gaggle/task/{OUTPUT}/*
[ -e "$1" ] || ! echo "the command wrote nothing to its {{output}}" >&2 || exit
: > /gaggle/task/{DONE}{{{{workflow.name}}}}
"#
    )
}

pub fn resources(args: &MapArgs) -> Value {
    match &args.memory {
        Some(memory) => {
            json!({"requests": {"cpu": args.cpu, "memory": memory}, "limits": {"memory": memory}})
        }
        None => json!({"requests": {"cpu": args.cpu}}),
    }
}

/// The line that tells the reduce step where the results are.
pub fn result_patterns(plan: &Plan) -> String {
    let patterns = plan.tasks.iter().map(|task| format!("/gaggle/{TASKS}/{}/{OUTPUT}/* ", task.key));
    patterns.collect::<String>() + "\n"
}

pub fn build(args: &MapArgs, plan: &Plan, tasks: &[&Task], reduce_key: Option<&str>) -> Result<Value> {
    let (mut steps, mut templates) = (Vec::new(), Vec::new());
    let output = |name: &str| format!("/gaggle/task/{OUTPUT}/{name}");
    if !tasks.is_empty() {
        let list: Value = tasks.iter().map(|task| item(task)).collect();
        let (bytes, room) = (list.to_string().len(), MAX_VALUE_BYTES - 1024);
        ensure!(
            bytes <= room,
            "{} are too many for one run, which takes about {} with such names; run them in parts, and then all \
             together for --reduce",
            files(tasks.len()),
            tasks.len() * room / bytes
        );
        let names = ["key", "input", "name"];
        let parameters = names.map(|name| json!({"name": name, "value": format!("{{{{item.{name}}}}}")}));
        steps.push(json!([{"name": "map", "template": "map", "arguments": {"parameters": parameters}, "withItems": list}]));
        let words =
            plan.command.map_args("{{inputs.parameters.input}}", &output("{{inputs.parameters.name}}"));
        templates.push(template(args, plan, "map", &names, &words));
    }
    if let Some(key) = reduce_key
        && let Some(words) =
            plan.command.reduce_args(&format!("/gaggle/{INPUTS}/{key}/{LIST}"), &output(REDUCED))
    {
        let parameters = [json!({"name": "key", "value": key})];
        steps
            .push(json!([{"name": "reduce", "template": "reduce", "arguments": {"parameters": parameters}}]));
        templates.push(template(args, plan, "reduce", &["key"], &words));
    }
    templates.insert(0, json!({"name": "main", "steps": steps}));
    let mut workflow = json!({
        "apiVersion": gaggle_workflow::names::API_VERSION, "kind": "Workflow",
        "metadata": {"generateName": "map-", "labels": {LABEL: args.volume}},
        "spec": {
            "entrypoint": "main", "templates": templates,
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": args.volume}}],
            "ttlStrategy": {"secondsAfterCompletion": KEPT_SECONDS},
        },
    });
    if let Some(parallel) = args.parallel {
        workflow["spec"]["parallelism"] = parallel.into();
    }
    if let Some(namespace) = &args.namespace.namespace {
        workflow["metadata"]["namespace"] = namespace.as_str().into();
    }
    Ok(workflow)
}

fn item(task: &Task) -> Value {
    let name = escape(task.name.as_bytes());
    let input = match &task.input.source {
        Source::File(_) => format!("/gaggle/{INPUTS}/{}/{name}", task.content),
        Source::Address(address) => escape(address.as_bytes()),
    };
    json!({"key": task.key, "input": input, "name": name})
}

fn template(args: &MapArgs, plan: &Plan, name: &str, parameters: &[&str], words: &[String]) -> Value {
    let read_only = |at: &str, from: &str| json!({"name": "data", "mountPath": format!("/gaggle/{at}"), "subPath": from, "readOnly": true});
    let own = format!("{TASKS}/{{{{inputs.parameters.key}}}}");
    let mut mounts =
        vec![json!({"name": "data", "mountPath": "/gaggle/task", "subPath": own}), read_only(INPUTS, INPUTS)];
    mounts.extend((name == "reduce").then(|| read_only(TASKS, TASKS)));
    let mut container = json!({
        // With `Always`, another build might run than the one in the keys.
        "image": args.image, "imagePullPolicy": "IfNotPresent", "resources": resources(args),
        "command": ["sh", "-c", wrapper(), name], "args": words,
    });
    if let Some(includes) = &plan.includes {
        mounts.push(read_only("work", &format!("{INCLUDES}/{}", includes.hash)));
        container["workingDir"] = "/gaggle/work".into();
    }
    container["volumeMounts"] = mounts.into();
    let parameters: Value = parameters.iter().map(|name| json!({"name": name})).collect();
    let mut template = json!({"name": name, "inputs": {"parameters": parameters}, "container": container});
    if args.retries > 0 {
        template["retryStrategy"] = json!({"limit": args.retries.to_string(), "retryPolicy": "Always"});
    }
    template
}

fn key_in(arguments: &Value) -> Option<&str> {
    items(&arguments["parameters"]).iter().find(|parameter| parameter["name"] == "key")?["value"].as_str()
}

/// The keys of a workflow that [`build`] has made.
pub fn keys(workflow: &Value) -> Vec<&str> {
    let steps = items(&workflow["spec"]["templates"][0]["steps"]).iter().map(|group| &group[0]);
    let keys = steps.flat_map(|step| match step["withItems"].as_array() {
        Some(list) => list.iter().map(|item| text(&item["key"])).collect(),
        None => Vec::from_iter(key_in(&step["arguments"])),
    });
    keys.collect()
}

#[derive(Clone, Debug, Default)]
pub struct State {
    /// Over all attempts.
    pub phase: String,
    /// These are of the latest attempt.
    pub pod: Option<String>,
    pub message: String,
    pub is_running: bool,
}

impl State {
    pub fn has_failed(&self) -> bool {
        matches!(self.phase.as_str(), "Failed" | "Error")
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
        state.phase = text(&node["phase"]).into();
        if node["type"] != "Retry" {
            state.pod = node["podName"].as_str().map(Into::into);
            state.message = text(&node["message"]).into();
            state.is_running = node["phase"] == "Running";
        }
    }
    states
}
