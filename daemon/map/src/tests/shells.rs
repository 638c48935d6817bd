//! The same tasks through the pods of Workflows and Jobs, alone and in a batch, under each shell.
//!
//! The pods run from their manifests in user, mount and PID namespaces. That needs `unshare`, `dash` and `busybox`.

use super::{plan_of, spec_of, work};
use crate::manifest::batch;
use crate::manifest::job::{self, Profile};
use crate::manifest::script::reference_links;
use crate::manifest::workflow::Workflow;
use crate::plan::journal::End;
use crate::plan::{Kind, Plan, Pods, Record};
use crate::spec::Spec;
use gaggle_base::platform::to_path;
use gaggle_client_base::volume::{Local, below, walk};
use k8s_openapi::api::core::v1::Container;
use serde_json::json;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Each file of the result as `NAME=CONTENT`, or a part of what the failure says.
type Outcome = Result<String, String>;

const ODD: &str = "a 'b' $(c) \\0101 {{d}} %s é";
/// The input's name and content, options, the command, and the outcome. `@` is the directory of the input, which
/// also has `f.d/g`.
type Case = (
    &'static str,
    &'static str,
    &'static [&'static str],
    &'static [&'static str],
    Result<&'static str, &'static str>,
);
const CASES: [Case; 18] = [
    ("f", "text", &[], &["cat", "{input}"], Ok("f=text")),
    ("f", "", &[], &["cat", "{input}"], Ok("f=")),
    (
        ODD,
        ODD,
        &[],
        &["cp", "{input}", "{output}"],
        Ok("a 'b' $(c) \\0101 {{d}} %s é=a 'b' $(c) \\0101 {{d}} %s é"),
    ),
    ("f", "LARGE", &[], &["sh", "-c", "wc -c < {input}"], Ok("f=5000\n")),
    ("f", "LARGE", &[], &["cat", "{input}"], Ok("f=LARGE")),
    (
        "f",
        "",
        &[],
        &["sh", "-c", ": {input}; echo 1 > {output}.a; echo 2 > {output}.b"],
        Ok("f.a=1\n f.b=2\n"),
    ),
    ("f", "", &[], &["sh", "-c", ": {input}; mkdir {output}; echo 1 > {output}/g"], Ok("f/g=1\n")),
    (
        "f",
        "",
        &["-e", "V=$x\n\\n"],
        &["sh", "-c", "printf '%s|' \"$V\" \"$2\"", "sh", "{input}", "\n"],
        Ok("f=$x\n\\n|\n|"),
    ),
    ("f", "#!/bin/sh\necho ran", &[], &["{input}"], Ok("f=ran\n")),
    (
        "f",
        "text",
        &["--include", "@/f"],
        &["sh", "-c", ": {input}; echo more >> f; cat f"],
        Ok("f=textmore\n"),
    ),
    ("f", "", &[], &["sh", "-c", ": {input}; echo 1 > scratch; cat scratch given"], Ok("f=1\nimage")),
    ("f", "", &[], &["sh", "-c", ": {input}; echo part > {output}; exit 3"], Err("exit code 3")),
    ("f", "text", &["--companion", ".d"], &["sh", "-c", "cat {input} {input}.d/g"], Ok("f=textinner")),
    (
        "f",
        "",
        &["--reference", "@/f.d", "--reference", "@/f.d/g"],
        &["sh", "-c", ": {input}; cat f.d/g g"],
        Ok("f=innerinner"),
    ),
    (
        ODD,
        "text",
        &["--reference", "@"],
        &["sh", "-c", ": \"$1\"; cat ./.tmp*/f.d/g", "sh", "{input}"],
        Ok("a 'b' $(c) \\0101 {{d}} %s é=inner"),
    ),
    (
        "f",
        "text",
        &["--reference", "@/f"],
        &["sh", "-c", ": {input}; [ -L f ] && ! echo more >> f && cat f"],
        Ok("f=text"),
    ),
    ("f", "", &[], &["true", "{input}", "{output}"], Err("wrote nothing")),
    ("f", "", &["--timeout", "1"], &["sh", "-c", ": {input}; echo part; sleep 60"], Err("timed out")),
];

fn which(program: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap();
    let found = std::env::split_paths(&path).map(|dir| dir.join(program)).find(|file| file.is_file());
    found.unwrap_or_else(|| panic!("these tests need {program}: run scripts/setup")).canonicalize().unwrap()
}

fn write(path: &Path, content: impl AsRef<[u8]>) {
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
    let task = &plan.tasks[0];
    let packed = plan
        .packed_input(task)
        .filter(|_| pods == Pods::Batches)
        .map(|(source, _)| fs::read(source).unwrap());
    let inputs = plan.uploads(task).filter(|_| packed.is_none()).map(|placed| ("inputs", placed));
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
    write(&directory.join("batch-1.sh"), batch::script(spec, plan, &[(task, packed)]));
}

/// Returns what the pod has said, if it fails. Its user cannot write to the image's working directory.
fn run_pod(dir: &Path, shell: &str, container: Container) -> Option<String> {
    let root = dir.join("root");
    write(&dir.join("home/given"), "image");
    let protect = |mode| fs::set_permissions(dir.join("home"), fs::Permissions::from_mode(mode)).unwrap();
    protect(0o555);
    fs::create_dir_all(root.join("bin")).unwrap();
    let program = which(shell);
    let applets = "sh base64 cat chmod cp cut find head ln mkdir mv rm sleep sync tail true wc";
    for name in applets.split(' ').take(if shell == "busybox" { usize::MAX } else { 1 }) {
        symlink(&program, root.join("bin").join(name)).unwrap();
    }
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
    command.arg("ro").arg(dir.join("home")).arg("/home");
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
    command.env("IMAGE_PATH", if shell == "busybox" { "/bin" } else { "/bin:/usr/bin" });
    let output = command.envs([("JOB_COMPLETION_INDEX", "0"), ("GAGGLE_POD", "pod")]).output().unwrap();
    protect(0o755);
    let message = fs::read_to_string(root.join("dev/termination-log")).unwrap_or_default();
    let code = output.status.code().unwrap();
    (code != 0).then(|| format!("{}{message} (exit code {code})", String::from_utf8_lossy(&output.stderr)))
}

fn outcome(volume: &Path, plan: &Plan, failure: Option<String>) -> Outcome {
    let task = &plan.tasks[0];
    let directory = volume.join("tasks").join(&task.key);
    let journal =
        fs::read(volume.join("batches").join(&plan.recipe).join("name/batch-1.journal")).unwrap_or_default();
    let end = journal.split(|byte| *byte == b'\n').find_map(Record::parse).map(|record| record.end);
    let is_done = directory.join("done-name").exists();
    assert_eq!(failure.is_none(), is_done || matches!(end, Some(End::Packed { .. })), "{failure:?}");
    match (end, failure) {
        (Some(End::Failed(failure)), _) => Err(failure.cause.message()),
        (_, Some(failure)) => Err(failure),
        (Some(End::Packed { suffix, content }), _) => {
            Ok(format!("{}{suffix}={}", task.name.display(), String::from_utf8(content).unwrap()))
        }
        _ => {
            let files =
                walk(&directory.join("output")).unwrap().into_iter().filter(|file| file.metadata.is_file());
            let files = files.map(|file| {
                format!("{}={}", file.relative.display(), fs::read_to_string(file.source).unwrap())
            });
            Ok(Vec::from_iter(files.collect::<std::collections::BTreeSet<_>>()).join(" "))
        }
    }
}

fn run_cases(shell: &str) {
    let large = |text: &str| text.replace("LARGE", &"x".repeat(5000));
    for (name, content, options, command, expected) in CASES {
        let inputs = tempfile::tempdir().unwrap();
        write(&inputs.path().join(name), large(content));
        write(&inputs.path().join("f.d/g"), "inner");
        let at = inputs.path().to_str().unwrap();
        let words: Vec<_> =
            options.iter().map(|word| word.replace('@', at)).chain([format!("{at}/{name}")]).collect();
        let spec = &spec_of(
            words.iter().map(String::as_str).chain(["-o", "out", "--"]).chain(command.iter().copied()),
        );
        let plan = &plan_of(spec).unwrap();
        for (kind, pods) in [Kind::Workflow, Kind::Job]
            .into_iter()
            .flat_map(|kind| [(kind, Pods::Tasks), (kind, Pods::Batches)])
        {
            let dir = tempfile::tempdir().unwrap();
            let volume = &dir.path().join("data");
            upload(volume, spec, plan, pods);
            let found = outcome(volume, plan, run_pod(dir.path(), shell, container(spec, plan, kind, pods)));
            let is_right = match (&found, expected) {
                (Ok(found), Ok(expected)) => *found == large(expected),
                (Err(found), Err(expected)) => found.contains(expected),
                _ => false,
            };
            assert!(is_right, "{command:?} in a {kind:?} of {pods:?}: {found:?}, not {expected:?}");
        }
    }
}

#[test]
fn tasks_end_alike_in_every_pod_under_dash() {
    run_cases("dash");
}

#[test]
fn tasks_end_alike_in_every_pod_under_bash() {
    run_cases("bash");
}

#[test]
fn tasks_end_alike_in_every_pod_under_busybox() {
    run_cases("busybox");
}
