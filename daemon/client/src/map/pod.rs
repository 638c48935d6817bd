//! The pod of a task: its mounts, its resources, and the shell script around the user's command. Pure.

use super::MapArgs;
use super::batch::store::{JOURNAL, SCRIPT};
use super::command::escape;
use super::inputs::Source;
use super::plan::{Plan, Task};
use super::store::{BATCHES, DONE, INCLUDES, INPUTS, OUTPUT, TASKS};
use crate::duration::whole_seconds;
use gaggle_base::platform::to_bytes;
use gaggle_sched::images::{PINS, Pins};
use gaggle_sched::required_paths::REQUIRE;
use gaggle_sched::scheduler::READS;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

/// Where a task has its own directory of the volume.
pub const TASK_DIRECTORY: &str = "/gaggle/task";
/// Where the volumes that hold inputs are, by name.
pub const VOLUMES_DIRECTORY: &str = "/gaggle/volumes";
/// Where a batch has its script and journal.
pub const BATCH_DIRECTORY: &str = "/gaggle/batch";
/// Where a batch has the uploaded inputs.
pub const STORED_DIRECTORY: &str = "/gaggle/stored";
/// Where the reduce step unpacks the results that batches have packed.
pub const PACKED_DIRECTORY: &str = "/gaggle/packed";
/// The annotation of a batch's pod with the batch's key.
pub const BATCH: &str = "gaggle.dev/map-batch";
/// The pod's volume of the Secret.
pub const SECRETS: &str = "secrets";
pub const GPU: &str = "nvidia.com/gpu";
const WORKFLOW_NAME: &str = "{{workflow.name}}";

/// As process 1 the script ends the container on SIGTERM, so that a program that is told to stop cannot pass for finished.
/// Its arguments are [`escape`]d: the file for standard output or `-`, `{output}`, variables, `--`, and the command.
const BEGIN: &str = r#"trap 'exit 143' TERM INT
for gaggle_word do gaggle_word=$(printf %bx "$gaggle_word"); set -- "$@" "${gaggle_word%x}"; shift; done
gaggle_stdout=$1 gaggle_dir=${2%/*}; shift 2
"#;
const COPY_INCLUDES: &str =
    "if command -v cp > /dev/null; then cp -R /gaggle/include/. .; else cd /gaggle/include; fi || exit\n";
/// Stands in for a working directory that the image's user cannot write to. Links keep relative paths working.
pub const MIRROR: &str = r#"if [ ! -w . ] && command -v ln > /dev/null; then (
  mkdir -p "/gaggle/work$PWD"; d=${PWD%/}
  while for f in "$d"/* "$d"/.[!.]*; do [ ! -e "$f" ] || [ -e "/gaggle/work$f" ] || ln -s "$f" "/gaggle/work$f"; done; [ "$d" ]
  do d=${d%/*}; done
) && cd "/gaggle/work$PWD" || exit; fi
"#;
const RUN: &str = r#"(
  [ "$gaggle_stdout" = - ] || exec > "$gaggle_stdout"
  while [ "$1" != -- ]; do export "$1"; shift; done; shift
  "$@"
) &
wait $! || exit
set -- "$gaggle_dir"/*
[ -e "$1" ] || ! echo "the command wrote nothing to its {output}" >&2 || exit
"#;
/// A Secret's files belong to root. Copies belong to the image's user, whoever that is.
const COPY_SECRETS: &str =
    r#"umask 077; for f in /gaggle/secrets/*; do cat "$f" > "/gaggle/private/${f##*/}" || exit; done"#;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Map,
    Reduce,
}

impl Step {
    pub fn name(self) -> &'static str {
        match self {
            Self::Map => "map",
            Self::Reduce => "reduce",
        }
    }
}

/// Runs the command in a clean task directory, and marks that done if it succeeds. `owner` names the Workflow or Job.
pub fn script(args: &MapArgs, plan: &Plan, step: Step, owner: &str) -> String {
    let mut script = format!(
        "{BEGIN}rm -rf {TASK_DIRECTORY}/{DONE}* {TASK_DIRECTORY}/{OUTPUT} && mkdir -p \"$gaggle_dir\" || exit\n"
    );
    script += if plan.includes.is_some() { COPY_INCLUDES } else { MIRROR };
    // A pod's own deadline would count the time that its image takes to arrive.
    if let Some(seconds) = args.timeout.filter(|_| step == Step::Map).map(whole_seconds) {
        script += &format!(
            "command -v sleep > /dev/null || ! echo '--timeout needs sleep in the image' >&2 || exit\n\
             trap 'echo timed out after {seconds} s > /dev/termination-log; exit 124' USR1\n\
             (sleep {seconds} && kill -USR1 $$) &\n"
        );
    }
    format!("{script}{RUN}: > {TASK_DIRECTORY}/{DONE}{owner}\n")
}

/// The parts of a pod that decide where it runs.
pub struct Placement {
    container: Value,
    pub mounts: Vec<Value>,
    volumes: Vec<Value>,
    annotations: Value,
    selector: Value,
}

impl Placement {
    pub fn new(args: &MapArgs) -> Self {
        let mut resources = json!({"requests": {"cpu": args.cpu}});
        if let Some(memory) = &args.memory {
            resources["requests"]["memory"] = json!(memory);
            resources["limits"]["memory"] = json!(memory);
        }
        let mut placement = Self {
            container: json!({"image": args.image, "imagePullPolicy": "IfNotPresent", "resources": resources}),
            mounts: Vec::new(),
            volumes: Vec::new(),
            annotations: if args.mount.is_empty() { json!({}) } else { json!({REQUIRE: "true"}) },
            selector: args.on.iter().cloned().collect(),
        };
        for (index, mount) in args.mount.iter().enumerate() {
            // With propagation the container sees what autofs mounts later.
            placement.add(
                &format!("host-{index}"),
                json!({"hostPath": {"path": mount.host_path, "type": "Directory"}}),
                json!({"mountPath": mount.path, "readOnly": !mount.is_writable, "mountPropagation": "HostToContainer"}),
            );
        }
        placement
    }

    pub fn add(&mut self, name: &str, mut volume: Value, mut mount: Value) {
        volume["name"] = name.into();
        mount["name"] = name.into();
        self.volumes.push(volume);
        self.mounts.push(mount);
    }
}

/// A pod that does nothing, on a node that could run a task.
pub fn trial(args: &MapArgs, name: &str) -> Value {
    let Placement { mut container, mounts, volumes, annotations, selector } = Placement::new(args);
    container["name"] = "pull".into();
    container["command"] = json!(["sh", "-c", ":"]);
    container["volumeMounts"] = mounts.into();
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "annotations": annotations},
        "spec": {"restartPolicy": "Never", "containers": [container], "volumes": volumes, "nodeSelector": selector},
    })
}

/// A task's `{input}`, escaped.
pub fn input(plan: &Plan, task: &Task) -> Option<String> {
    let escaped = |path: &Path| escape(&to_bytes(path));
    let input = task.item.input.as_ref()?;
    Some(match &input.source {
        Source::File(_) => {
            format!(
                "/gaggle/{INPUTS}/{}/{}",
                task.content,
                escaped(&plan.command.path_inside(&input.relative))
            )
        }
        Source::Address(address) => escape(address.as_bytes()),
        Source::Volume(file) => format!("{VOLUMES_DIRECTORY}/{}/{}", file.volume, escaped(&file.path)),
    })
}

/// A task's command. It and `output` are escaped.
pub fn words(plan: &Plan, task: &Task, output: &str) -> Vec<String> {
    let names: Vec<_> = plan.command.parameters().collect();
    let value = |index: usize| escape(task.item.value(names[index]).as_bytes());
    plan.command.map_words(&input(plan, task).unwrap_or_default(), output, value)
}

/// The variables, `--` and the entrypoint, escaped.
pub fn before_command(plan: &Plan) -> impl Iterator<Item = String> {
    let environment = &plan.environment;
    let variables = environment.variables.iter().map(|(name, value)| format!("{name}={}", escape(value)));
    variables.chain(["--".into()]).chain(environment.entrypoint.iter().map(|word| escape(word.as_bytes())))
}

/// A read-only mount of a directory of the run's volume.
pub fn of_run(at: &str, from: &str) -> Value {
    json!({"name": "data", "mountPath": format!("/gaggle/{at}"), "subPath": from, "readOnly": true})
}

/// The `{output}` of a task whose result has this name.
pub fn output(name: &str) -> String {
    format!("{TASK_DIRECTORY}/{OUTPUT}/{name}")
}

/// The arguments of [`script`]. `output` and `words` are escaped.
pub fn arguments(plan: &Plan, step: Step, output: &str, words: Vec<String>) -> Vec<String> {
    let stdout = if plan.command.writes_output(step) { "-" } else { output };
    [stdout.into(), output.into()].into_iter().chain(before_command(plan)).chain(words).collect()
}

/// The pod's part of a step's template. It has the input parameter `key`. `output` and `words` are escaped.
pub fn template(args: &MapArgs, plan: &Plan, step: Step, output: &str, words: Vec<String>) -> Value {
    let mut pod = Placement::new(args);
    let own = format!("{TASKS}/{{{{inputs.parameters.key}}}}");
    pod.mounts.extend([
        json!({"name": "data", "mountPath": TASK_DIRECTORY, "subPath": own}),
        of_run(INPUTS, INPUTS),
    ]);
    if step == Step::Reduce {
        pod.mounts.push(of_run(TASKS, TASKS));
        pod.add("packed", json!({"emptyDir": {}}), json!({"mountPath": PACKED_DIRECTORY}));
    }
    let command =
        json!(["sh", "-c", script(args, plan, step, WORKFLOW_NAME).replace('$', "$$"), step.name()]);
    complete(args, plan, step, WORKFLOW_NAME, pod, command, arguments(plan, step, output, words).into())
}

/// The mounts of a batch of the Workflow or Job `owner`.
pub fn batch_placement(args: &MapArgs, plan: &Plan, owner: &str) -> Placement {
    let mut pod = Placement::new(args);
    pod.add("task", json!({"emptyDir": {}}), json!({"mountPath": TASK_DIRECTORY}));
    pod.add(INPUTS, json!({"emptyDir": {}}), json!({"mountPath": format!("/gaggle/{INPUTS}")}));
    let own = format!("{BATCHES}/{}/{owner}", plan.recipe);
    pod.mounts.extend([
        json!({"name": "data", "mountPath": BATCH_DIRECTORY, "subPath": own}),
        json!({"name": "data", "mountPath": STORED_DIRECTORY, "subPath": INPUTS, "readOnly": true}),
        json!({"name": "data", "mountPath": format!("/gaggle/{TASKS}"), "subPath": TASKS}),
    ]);
    pod
}

/// Runs a batch's script. Its arguments are that script's path without the suffix, the owner's name, and the attempt.
pub fn batch_script() -> String {
    // Every process would inherit a script that is open in the volume, and ask the mount to flush it.
    format!(
        "trap 'exit 143' TERM INT; gaggle_journal=$1{JOURNAL} gaggle_workflow=$2 gaggle_attempt=$3\n\
         command -v cp > /dev/null || ! echo '--batch needs cp in the image' > /dev/termination-log || exit\n\
         cp \"$1{SCRIPT}\" {TASK_DIRECTORY}/script && . {TASK_DIRECTORY}/script"
    )
}

/// As [`template`] for a batch, whose key is the parameter.
pub fn batch_template(args: &MapArgs, plan: &Plan) -> Value {
    let mut pod = batch_placement(args, plan, WORKFLOW_NAME);
    let key = "{{inputs.parameters.key}}";
    pod.annotations[BATCH] = key.into();
    let attempt = if args.retries > 0 { "{{retries}}" } else { "0" };
    let arguments = json!([format!("{BATCH_DIRECTORY}/{key}"), WORKFLOW_NAME, attempt]);
    let command = json!(["sh", "-c", batch_script().replace('$', "$$"), "batch"]);
    let mut template = complete(args, plan, Step::Map, WORKFLOW_NAME, pod, command, arguments);
    // A pod waits for a silent node according to its run time, but a batch loses only its current task.
    template["tolerations"] = json!([
        {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0},
    ]);
    template
}

/// Adds the environment that all pods of a run share.
pub fn complete(
    args: &MapArgs,
    plan: &Plan,
    step: Step,
    owner: &str,
    mut pod: Placement,
    command: Value,
    arguments: Value,
) -> Value {
    let mut template = json!({});
    pod.add("work", json!({"emptyDir": {}}), json!({"mountPath": "/gaggle/work"}));
    for (index, volume) in input_volumes(plan).into_iter().filter(|_| step == Step::Map).enumerate() {
        let mount =
            json!({"name": "data", "mountPath": format!("{VOLUMES_DIRECTORY}/{volume}"), "readOnly": true});
        match volume == args.volume {
            true => pod.mounts.push(mount),
            false => pod.add(
                &format!("inputs-{index}"),
                json!({"persistentVolumeClaim": {"claimName": volume}}),
                mount,
            ),
        }
    }
    if !args.secret.is_empty() {
        let mut copier = pod.container.clone();
        copier["name"] = SECRETS.into();
        copier["command"] = json!(["sh", "-c", COPY_SECRETS]);
        copier["volumeMounts"] = json!([{"name": SECRETS, "mountPath": "/gaggle/secrets"}, {"name": "private", "mountPath": "/gaggle/private"}]);
        template["initContainers"] = json!([copier]);
        pod.volumes.push(json!({"name": SECRETS, "secret": {"secretName": owner}}));
        pod.volumes.push(json!({"name": "private", "emptyDir": {}}));
        let copies = args.secret.iter().enumerate();
        pod.mounts.extend(copies.map(|(index, secret)| json!({"name": "private", "mountPath": secret.path, "subPath": index.to_string()})));
    }
    if let Some(includes) = &plan.includes {
        pod.mounts.push(of_run("include", &format!("{INCLUDES}/{}", includes.hash)));
        pod.container["workingDir"] = "/gaggle/work".into();
    }
    if args.gpus > 0 && step == Step::Map {
        pod.container["resources"]["limits"][GPU] = args.gpus.to_string().into();
    }
    let environment = &plan.environment;
    if !environment.image.builds.is_empty() {
        let pins = Pins::from([(args.image.clone(), environment.image.builds.clone())]);
        pod.annotations[PINS] = json!(pins).to_string().into();
    }
    // With this annotation, reads of included files and of results also wait for nodes that are off.
    pod.annotations[READS] = "".into();
    pod.container["command"] = command;
    pod.container["args"] = arguments;
    pod.container["volumeMounts"] = pod.mounts.into();
    template["container"] = pod.container;
    template["volumes"] = pod.volumes.into();
    template["metadata"]["annotations"] = pod.annotations;
    if !args.on.is_empty() {
        template["nodeSelector"] = pod.selector;
    }
    template
}

fn input_volumes(plan: &Plan) -> BTreeSet<&str> {
    let volumes = plan.tasks.iter().filter_map(|task| match &task.item.input.as_ref()?.source {
        Source::Volume(file) => Some(file.volume.as_str()),
        _ => None,
    });
    volumes.collect()
}
