//! `--batch` on Kubernetes: a script in the volume that runs many tasks, one after another, in one container.
//!
//! Small inputs travel in the script and small results in its journal, so they cost no files of their own. A task sees the
//! same paths as in a pod of its own, since its result may depend on them.

use super::script::{self, PACKED_DIRECTORY, inline, quoted, section};
use crate::plan::layout::{MAX_LOG_BYTES, OUTPUT, SMALL_BYTES};
use crate::plan::{Plan, Reduce, Task};
use crate::spec::Spec;
use gaggle_base::platform::to_bytes;
use gaggle_client_base::duration::whole_seconds;
use gaggle_sched::scheduler::unescape;
use std::collections::BTreeSet;

/// The script for these tasks, each with the content of its [packed input](Plan::packed_input).
pub(crate) fn script(spec: &Spec, plan: &Plan, tasks: &[(&Task, Option<Vec<u8>>)]) -> Vec<u8> {
    let seconds = spec.policy.timeout.map(|limit| whole_seconds(limit).to_string()).unwrap_or_default();
    let (once, each) = match plan.files.includes {
        Some(_) => (Vec::new(), inline("restore-includes", &[])),
        None if spec.policy.cleans_workdir => (section("mirror", &[]), "gaggle_tidy".into()),
        None => (section("mirror", &[]), ":".into()),
    };
    let tasks = tasks.iter().flat_map(|(task, packed)| task_lines(spec, plan, task, packed.as_deref()));
    let tasks: Vec<_> = tasks.collect();
    section(
        "batch",
        &[
            ("prelude", script::prelude(spec).as_bytes()),
            ("runner", include_bytes!("shell/runner.sh")),
            ("seconds", seconds.as_bytes()),
            ("small", SMALL_BYTES.to_string().as_bytes()),
            ("log", MAX_LOG_BYTES.to_string().as_bytes()),
            ("each", each.as_bytes()),
            ("once", &once),
            ("tasks", &tasks),
        ],
    )
}

fn task_lines(spec: &Spec, plan: &Plan, task: &Task, packed: Option<&[u8]>) -> Vec<u8> {
    let arguments: Vec<_> =
        script::task_arguments(spec, plan, task).iter().map(|word| unescape(word)).collect();
    let [stdout, output, command @ ..] = &arguments[..] else { unreachable!("they begin with two paths") };
    let path = unescape(&script::input(plan, task).unwrap_or_default());
    let directories = [task.key.as_bytes(), parent(output)].into_iter().chain(packed.map(|_| parent(&path)));
    let hashes: BTreeSet<_> = plan.uploads(task).map(|placed| placed.hash).collect();
    let input = match packed {
        Some(content) => write_file(&path, content),
        None => hashes.iter().flat_map(|hash| section("link-input", &[("hash", hash.as_bytes())])).collect(),
    };
    // Only a stored result can be sealed, which is when an input that is not uploaded is checked for changes.
    let how = if plan.may_change(task) { "store" } else { "pack" };
    let paths = quoted([task.item.title().as_bytes(), output, stdout]);
    let before = [("directories", &quoted(directories)[..]), ("input", &input)];
    let run = [("paths", &paths[..]), ("how", how.as_bytes()), ("command", &quoted(command))];
    section("batch-task", &[&before[..], &run].concat())
}

/// A script that writes packed results to files, for the reduce step.
pub(crate) fn unpacking(reduce: &Reduce) -> Vec<u8> {
    let files = reduce.packed().filter_map(|stored| {
        let name = gaggle_client_base::volume::path_of(&stored.entries.first()?.path);
        let directory = format!("{PACKED_DIRECTORY}/{}/{OUTPUT}/", stored.key);
        Some(([directory.as_bytes(), &to_bytes(&name)].concat(), stored.packed.as_deref()?))
    });
    let mut script = Vec::new();
    // A hundred paths fit any limit on arguments.
    for files in files.collect::<Vec<_>>().chunks(100) {
        let directories = quoted(files.iter().map(|(path, _)| parent(path)));
        script.extend(section("make-directories", &[("paths", &directories)]));
        script.extend(files.iter().flat_map(|(path, content)| write_file(path, content)));
    }
    script
}

fn write_file(path: &[u8], content: &[u8]) -> Vec<u8> {
    let mut format = Vec::new();
    for byte in content {
        match byte.is_ascii_alphanumeric() || b" .,".contains(byte) {
            true => format.push(*byte),
            false => format.extend(format!("\\{byte:03o}").bytes()),
        }
    }
    section("write-file", &[("content", &format), ("path", &quoted([path]))])
}

fn parent(path: &[u8]) -> &[u8] {
    &path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_base::platform::to_path;

    #[test]
    fn every_byte_passes_through_the_shell() {
        let dir = tempfile::tempdir().unwrap();
        let content: Vec<u8> =
            b"-%s __path__ 1\\n".iter().copied().chain((0..=255).flat_map(|byte| [byte, b'7'])).collect();
        let name: Vec<u8> = (1..=255).filter(|byte| *byte != b'/').collect();
        let path = dir.path().join(to_path(&name));
        std::fs::write(dir.path().join("script"), write_file(&to_bytes(&path), &content)).unwrap();
        for shell in ["sh", "bash"] {
            assert!(
                std::process::Command::new(shell).arg(dir.path().join("script")).status().unwrap().success()
            );
            assert_eq!(std::fs::read(&path).unwrap(), content, "{shell}");
        }
    }
}
