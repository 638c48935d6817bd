//! Runs pods from their manifests, in the containers with which the worker is tested.

#[path = "../../../worker/tests/rig/mod.rs"]
mod rig;

pub(super) use rig::{Image, Node, Pod, install, write};

use super::work;
use crate::manifest::job::{self, Profile};
use crate::manifest::pod::{DATA, SECRETS};
use crate::manifest::reduce::result_patterns;
use crate::manifest::script::reference_links;
use crate::manifest::workflow::Workflow;
use crate::manifest::{builds, variables, worker};
use crate::plan::layout::{LIST, LOG};
use crate::plan::{Kind, Plan, Pods, Provider, Work};
use crate::spec::Spec;
use gaggle_base::platform::to_path;
use gaggle_client_base::volume::{Local, below, walk};
use gaggle_worker::facts::Facts;
use gaggle_worker::journal::{self, End};
use gaggle_worker::paths;
use k8s_openapi::api::core::v1::{Container, VolumeMount};
use rig::{Exit, Mount, Queue};
use serde_json::json;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// What runs a task.
pub(super) type Place = (Kind, Pods, Provider);

pub(super) const WORKERS: Place = (Kind::Workflow, Pods::Queue, Provider::Node);
pub(super) const BATCH: Place = (Kind::Job, Pods::Batches, Provider::Client);
pub(super) const JOB: Place = (Kind::Job, Pods::Tasks, Provider::Client);
pub(super) const DRY_RUN: Place = (Kind::Workflow, Pods::Tasks, Provider::Node);
pub(super) const WITHOUT_WORKERS: Place = (Kind::Workflow, Pods::Tasks, Provider::Client);
pub(super) const EVERY_PLACE: [Place; 5] = [DRY_RUN, WITHOUT_WORKERS, WORKERS, JOB, BATCH];

/// Each file of the result as `NAME=CONTENT`, or what the failure says.
pub(super) type Outcome = Result<String, String>;

/// How the first task of a plan has ended. In a batch or a queue it runs after the others.
#[derive(Debug)]
pub(super) struct Ended {
    pub place: Place,
    pub outcome: Outcome,
    pub facts: Option<Facts>,
}

/// The first pod's container, with Argo's tags replaced.
fn container(spec: &Spec, plan: &Plan, (kind, pods, provider): Place) -> Container {
    if kind == Kind::Job {
        return job::task_pod(spec, plan, &Profile::default(), "name", pods)
            .spec
            .unwrap()
            .containers
            .remove(0);
    }
    let workflow = Workflow::new(spec, plan, &Work { provider, ..work(plan, pods) }).to_json();
    let templates = &workflow["spec"]["templates"];
    let mut text = templates[1]["container"].to_string().replace("{{workflow.name}}", "name");
    for (name, value) in templates[0]["steps"][0][0]["withItems"][0].as_object().into_iter().flatten() {
        let quoted = json!(value).to_string();
        text = text.replace(&format!("{{{{inputs.parameters.{name}}}}}"), &quoted[1..quoted.len() - 1]);
    }
    serde_json::from_str(&text).unwrap()
}

fn copy(files: &[Local], top: &Path) {
    for file in files.iter().filter(|file| file.metadata.is_file()) {
        write(&below(top, &file.relative), fs::read(&file.source).unwrap());
    }
}

/// Fills the volume as an upload does.
fn upload(volume: &Path, spec: &Spec, plan: &Plan, pods: Pods) {
    let packed = |task| {
        plan.packed_input(task).filter(|_| pods.have_journals()).map(|(source, _)| fs::read(source).unwrap())
    };
    let tasks: Vec<_> = plan.tasks.iter().rev().map(|task| (task, packed(task))).collect();
    let inputs = tasks.iter().filter(|(_, packed)| packed.is_none()).flat_map(|(task, _)| plan.uploads(task));
    let inputs = inputs.map(|placed| ("inputs", placed));
    for (top, placed) in inputs.chain(plan.uploaded_references().map(|placed| ("references", placed))) {
        copy(&walk(placed.source).unwrap(), &volume.join(top).join(placed.path));
    }
    if let Some((hash, files)) = &plan.files.includes {
        let top = volume.join("includes").join(hash);
        fs::create_dir_all(&top).unwrap();
        copy(files, &top);
        reference_links(plan).for_each(|(name, target)| symlink(to_path(&target), top.join(name)).unwrap());
    }
    let directory = submission(volume, plan);
    write(&directory.join(paths::part(0)), worker::part(spec, plan, &tasks));
    write(&directory.join(paths::JOB_LIST), worker::job_list(spec, plan, &work(plan, Pods::Tasks)));
}

fn submission(volume: &Path, plan: &Plan) -> PathBuf {
    volume.join("batches").join(&plan.recipe).join("name")
}

/// The run's volume and Secret are in the node's directory, by their names.
fn pod(node: &Node, spec: &Spec, plan: &Plan, place: Place) -> Pod {
    let container = container(spec, plan, place);
    if let Some(script) = variables::script(&spec.program) {
        write(&node.at(SECRETS).join(variables::KEY), script);
    }
    let mount = |mount: VolumeMount| {
        let source = Path::new(&mount.name).join(mount.sub_path.unwrap_or_default());
        Mount {
            source: if [DATA, SECRETS].contains(&mount.name.as_str()) { node.at(source) } else { source },
            target: mount.mount_path,
            is_writable: mount.read_only != Some(true),
        }
    };
    let words = container.command.into_iter().chain(container.args).flatten();
    let given =
        container.env.into_iter().flatten().filter_map(|variable| Some((variable.name, variable.value?)));
    let fields = [("JOB_COMPLETION_INDEX", "0"), ("GAGGLE_POD", "pod"), ("GAGGLE_NODE", "pc1")];
    let pod = Pod {
        words: words.map(|word| word.replace("$$", "$")).collect(),
        variables: given.chain(fields.map(|(name, value)| (name.into(), value.into()))).collect(),
        directory: container.working_dir,
        mounts: container.volume_mounts.unwrap().into_iter().map(mount).collect(),
    };
    if place == WORKERS {
        return pod;
    }
    if place.2 == Provider::Node {
        return node.with_program(&pod);
    }
    for build in builds::available() {
        write(&node.at(DATA).join("inputs").join(&*builds::HASH).join(build.machine), build.program);
    }
    pod
}

/// What the pod has said, if it has failed.
fn failure(Exit { code, stdout, stderr }: Exit) -> Option<String> {
    (code != 0).then(|| format!("{stdout}{stderr} (exit code {code})"))
}

/// As in an [`Outcome`].
pub(super) fn contents(directory: &Path) -> String {
    let files = walk(directory).unwrap().into_iter().filter(|file| file.metadata.is_file());
    let files = files.map(|file| {
        format!("{}={}", file.relative.display(), String::from_utf8_lossy(&fs::read(file.source).unwrap()))
    });
    Vec::from_iter(files.collect::<std::collections::BTreeSet<_>>()).join(" ")
}

/// A node whose volume has all that the first pod needs, and that pod.
pub(super) fn prepare(image: Image, spec: &Spec, plan: &Plan, place: Place) -> (Node, Pod) {
    let node = Node::new(image);
    upload(&node.at(DATA), spec, plan, place.1);
    let pod = pod(&node, spec, plan, place);
    (node, pod)
}

fn run(image: Image, spec: &Spec, plan: &Plan, place @ (_, pods, _): Place) -> Ended {
    let (node, pod) = prepare(image, spec, plan, place);
    let volume = &node.at(DATA);
    let (exit, writer) = if pods == Pods::Queue {
        let mut queue = Queue::new(&fs::read(submission(volume, plan).join(paths::part(0))).unwrap());
        (node.run_workers(&pod, &mut queue, Queue::answer).pop().unwrap(), paths::files_of("pc1", 0))
    } else {
        (node.run(&pod), paths::files_of_batch(0))
    };
    let failure = failure(exit);
    let task = &plan.tasks[0];
    let directory = volume.join("tasks").join(&task.key);
    let journal = fs::read(submission(volume, plan).join(writer + paths::JOURNAL)).unwrap_or_default();
    let record =
        journal::entries(&journal).find_map(|(_, record)| record.filter(|record| record.key == task.key));
    let (end, facts) = record.map(|record| (record.end, record.facts)).unzip();
    let mut files = fs::read_dir(&directory).into_iter().flatten().flatten();
    let facts = facts
        .flatten()
        .or(files.find_map(|file| Facts::parse(file.file_name().to_str()?.strip_prefix(LOG)?)));
    let is_done = directory.join("done-name").exists();
    // A worker succeeds even if its task fails.
    let is_recorded =
        matches!((&end, pods), (Some(End::Packed { .. }), _) | (Some(End::Failed(_)), Pods::Queue));
    assert_eq!(failure.is_none(), is_done || is_recorded, "{failure:?}");
    let outcome = match (end, failure) {
        (Some(End::Failed(failure)), _) => Err(failure.cause.message()),
        (_, Some(failure)) => Err(failure),
        (Some(End::Packed { suffix, content }), _) => {
            Ok(format!("{}{suffix}={}", task.name.display(), String::from_utf8_lossy(&content)))
        }
        _ => Ok(contents(&directory.join("output"))),
    };
    Ended { place, outcome, facts }
}

/// One runs at a time, since test clusters share the CPUs.
pub(super) fn run_in(places: &[Place], image: Image, spec: &Spec, plan: &Plan) -> Vec<Ended> {
    places.iter().map(|place| run(image, spec, plan, *place)).collect()
}

/// The reduce step in a Job, after each task has written its name with each suffix into a file of that name.
pub(super) fn reduce(image: Image, spec: &Spec, plan: &Plan, suffixes: &[&str]) -> Outcome {
    let node = Node::new(image);
    let volume = &node.at(DATA);
    let output = |key: &str| volume.join("tasks").join(key).join("output");
    for task in &plan.tasks {
        for name in suffixes.iter().map(|suffix| format!("{}{suffix}", task.name.display())) {
            write(&output(&task.key).join(&name), name + ";");
        }
    }
    let work = work(plan, Pods::Reduce);
    let reduce = work.reduce.as_ref().unwrap();
    write(&volume.join("inputs").join(&reduce.list).join(LIST), result_patterns(reduce));
    write(&submission(volume, plan).join(paths::JOB_LIST), worker::job_list(spec, plan, &work));
    let exit = node.run(&pod(&node, spec, plan, (Kind::Job, Pods::Reduce, Provider::Client)));
    failure(exit).map_or_else(|| Ok(contents(&output(&reduce.key))), Err)
}
