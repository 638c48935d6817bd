//! Runs pods from their manifests, in user, mount and PID namespaces. That needs `unshare`, `dash` and `busybox`.

use super::work;
use crate::manifest::batch;
use crate::manifest::job::{self, Profile};
use crate::manifest::script::{reference_links, result_patterns};
use crate::manifest::variables;
use crate::manifest::workflow::Workflow;
use crate::plan::facts::Facts;
use crate::plan::journal::{self, End};
use crate::plan::layout::{LIST, LOG};
use crate::plan::{Kind, Plan, Pods};
use crate::spec::Spec;
use gaggle_base::platform::to_path;
use gaggle_client_base::volume::{Local, below, walk};
use k8s_openapi::api::core::v1::Container;
use serde_json::json;
use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Each file of the result as `NAME=CONTENT`, or what the failure says.
pub(super) type Outcome = Result<String, String>;

#[derive(Clone, Copy)]
pub(super) struct Image {
    pub shell: &'static str,
    /// Whether its user can write to its working directory, which has the file `given`.
    pub is_writable: bool,
}

/// How the first task of a plan has ended. In a batch it runs after the others.
#[derive(Debug)]
pub(super) struct Ended {
    pub place: (Kind, Pods),
    pub outcome: Outcome,
    pub facts: Option<Facts>,
}

/// Fills `bin`, and returns what follows it in `PATH`.
pub(super) fn install(shell: &str, bin: &Path) -> &'static str {
    fs::create_dir_all(bin).unwrap();
    let applets = "sh base64 cat chmod cp cut dd echo find grep gzip head ln ls mkdir mktemp mv rm sed seq sleep sort sync \
                   tail tar tee tr true uniq wc xargs yes";
    for name in applets.split(' ').take(if shell == "busybox" { usize::MAX } else { 1 }) {
        symlink(which(shell), bin.join(name)).unwrap();
    }
    if shell == "busybox" { "" } else { ":/usr/bin" }
}

fn which(program: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap();
    let found = std::env::split_paths(&path).map(|dir| dir.join(program)).find(|file| file.is_file());
    found.unwrap_or_else(|| panic!("these tests need {program}: run scripts/setup")).canonicalize().unwrap()
}

pub(super) fn write(path: &Path, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, &content).unwrap();
    let mode = if content.as_ref().starts_with(b"#!") { 0o755 } else { 0o644 };
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// The first pod's container, with Argo's tags replaced.
fn container(spec: &Spec, plan: &Plan, kind: Kind, pods: Pods) -> Container {
    if kind == Kind::Job {
        return job::task_pod(spec, plan, &Profile::default(), "name", pods)
            .spec
            .unwrap()
            .containers
            .remove(0);
    }
    let workflow = Workflow::new(spec, plan, &work(plan, pods)).to_json();
    let templates = &workflow["spec"]["templates"];
    let mut text = templates[1]["container"].to_string().replace("{{workflow.name}}", "name");
    for (name, value) in templates[0]["steps"][0][0]["withItems"][0].as_object().unwrap() {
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
        plan.packed_input(task).filter(|_| pods == Pods::Batches).map(|(source, _)| fs::read(source).unwrap())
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
    let directory = volume.join("batches").join(&plan.recipe).join("name");
    write(&directory.join("tasks"), job::task_list(spec, plan, &work(plan, Pods::Tasks)));
    write(&directory.join("batch-1.sh"), batch::script(spec, plan, &tasks));
}

/// Returns what the pod has said, if it fails.
fn run_pod(dir: &Path, image: Image, spec: &Spec, container: Container) -> Option<String> {
    if let Some(script) = variables::script(&spec.program) {
        write(&dir.join("secrets").join(variables::KEY), script);
    }
    let root = dir.join("root");
    write(&dir.join("home/given"), "image");
    let protect = |mode| fs::set_permissions(dir.join("home"), fs::Permissions::from_mode(mode)).unwrap();
    protect(if image.is_writable { 0o755 } else { 0o555 });
    File::open(dir.join("home/given")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    let path = install(image.shell, &root.join("bin"));
    let mut command = Command::new("unshare");
    command.args([
        "--map-root-user",
        "--mount",
        "--pid",
        "--fork",
        "--kill-child",
        "sh",
        "-c",
        include_str!("pod.sh"),
        "pod.sh",
    ]);
    command.arg(&root).arg(container.working_dir.as_deref().unwrap_or("/home"));
    command.arg(if image.is_writable { "rw" } else { "ro" }).arg(dir.join("home")).arg("/home");
    let mut mounts = container.volume_mounts.unwrap();
    mounts.sort_by_key(|mount| mount.mount_path.len());
    for mount in mounts {
        let source = dir.join(mount.name).join(mount.sub_path.unwrap_or_default());
        command
            .arg(if mount.read_only == Some(true) { "ro" } else { "rw" })
            .arg(source)
            .arg(mount.mount_path);
    }
    let words = container.command.into_iter().chain(container.args).flatten();
    command.arg("--").args(words.map(|word| word.replace("$$", "$")));
    command.env("IMAGE_PATH", format!("/bin{path}"));
    command.envs(
        container.env.into_iter().flatten().filter_map(|variable| Some((variable.name, variable.value?))),
    );
    let output = command
        .envs([("JOB_COMPLETION_INDEX", "0"), ("GAGGLE_POD", "pod"), ("GAGGLE_NODE", "pc1")])
        .output()
        .unwrap();
    protect(0o755);
    let message = fs::read_to_string(root.join("dev/termination-log")).unwrap_or_default();
    let code = output.status.code().unwrap();
    (code != 0).then(|| format!("{}{message} (exit code {code})", String::from_utf8_lossy(&output.stderr)))
}

/// As in an [`Outcome`].
pub(super) fn contents(directory: &Path) -> String {
    let files = walk(directory).unwrap().into_iter().filter(|file| file.metadata.is_file());
    let files = files.map(|file| {
        format!("{}={}", file.relative.display(), String::from_utf8_lossy(&fs::read(file.source).unwrap()))
    });
    Vec::from_iter(files.collect::<std::collections::BTreeSet<_>>()).join(" ")
}

fn run(image: Image, spec: &Spec, plan: &Plan, place @ (kind, pods): (Kind, Pods)) -> Ended {
    let dir = tempfile::tempdir().unwrap();
    let volume = &dir.path().join("data");
    upload(volume, spec, plan, pods);
    let failure = run_pod(dir.path(), image, spec, container(spec, plan, kind, pods));
    let task = &plan.tasks[0];
    let directory = volume.join("tasks").join(&task.key);
    let journal =
        fs::read(volume.join("batches").join(&plan.recipe).join("name/batch-1.journal")).unwrap_or_default();
    let record =
        journal::entries(&journal).find_map(|(_, record)| record.filter(|record| record.key == task.key));
    let (end, facts) = record.map(|record| (record.end, record.facts)).unzip();
    let mut files = fs::read_dir(&directory).into_iter().flatten().flatten();
    let facts = facts
        .flatten()
        .or(files.find_map(|file| Facts::parse(file.file_name().to_str()?.strip_prefix(LOG)?)));
    let is_done = directory.join("done-name").exists();
    assert_eq!(failure.is_none(), is_done || matches!(end, Some(End::Packed { .. })), "{failure:?}");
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

/// In the pods of these kinds, alone and in a batch. One runs at a time, since test clusters share the CPUs.
pub(super) fn run_in(kinds: &[Kind], image: Image, spec: &Spec, plan: &Plan) -> Vec<Ended> {
    let places = kinds.iter().flat_map(|kind| [(*kind, Pods::Tasks), (*kind, Pods::Batches)]);
    places.map(|place| run(image, spec, plan, place)).collect()
}

/// The reduce step in a Job, after each task has written its name with each suffix into a file of that name.
pub(super) fn reduce(image: Image, spec: &Spec, plan: &Plan, suffixes: &[&str]) -> Outcome {
    let dir = tempfile::tempdir().unwrap();
    let volume = &dir.path().join("data");
    let output = |key: &str| volume.join("tasks").join(key).join("output");
    for task in &plan.tasks {
        for name in suffixes.iter().map(|suffix| format!("{}{suffix}", task.name.display())) {
            write(&output(&task.key).join(&name), name + ";");
        }
    }
    let work = work(plan, Pods::Reduce);
    let reduce = work.reduce.as_ref().unwrap();
    write(&volume.join("inputs").join(&reduce.list).join(LIST), result_patterns(reduce));
    write(&volume.join("batches").join(&plan.recipe).join("name/tasks"), job::task_list(spec, plan, &work));
    let failure = run_pod(dir.path(), image, spec, container(spec, plan, Kind::Job, Pods::Reduce));
    failure.map_or_else(|| Ok(contents(&output(&reduce.key))), Err)
}
