//! The words of a task's command, and the pieces of shell that pods run.
//!
//! The text is in `shell/`. A line `#= NAME` begins a section, whose comments, indentation and empty lines are dropped.
//! `__NAME__` stands for a value; alone on a line, for whole lines.

use crate::plan::layout::{INPUTS, OUTPUT, REFERENCES};
use crate::plan::{Input, Placed, Plan, Source, Step, Task, escape, quote};
use crate::spec::Spec;
use gaggle_base::platform::to_bytes;
use gaggle_worker::paths;
use std::collections::HashMap;
use std::path::Path;
use std::sync::LazyLock;

/// Where a task has its own directory of the volume.
pub(crate) const TASK_DIRECTORY: &str = paths::TASK;
/// Where the reduce step keeps its lists, on the node.
pub(crate) const SCRATCH_DIRECTORY: &str = "/gaggle/scratch";
/// Where the volumes that hold inputs are, by name.
pub(crate) const VOLUMES_DIRECTORY: &str = "/gaggle/volumes";
/// Where the inputs are that are read in place.
pub(crate) const IN_PLACE_DIRECTORY: &str = "/gaggle/in-place";
/// Where a pod has its task list and its journal.
pub(crate) const BATCH_DIRECTORY: &str = paths::SUBMISSION;
/// Where a batch has the uploaded inputs.
pub(crate) const STORED_DIRECTORY: &str = paths::STORED;
/// Where the reduce step unpacks the results that batches have packed.
pub(crate) const PACKED_DIRECTORY: &str = paths::PACKED;
/// What answers the client in the helper pod.
pub(crate) const SERVE: &str = include_str!("shell/serve.sh");

static SECTIONS: LazyLock<HashMap<&str, Vec<&str>>> = LazyLock::new(|| {
    let files = [include_str!("shell/pod.sh"), include_str!("shell/reduce.sh")];
    let sections = files.iter().flat_map(|file| file.split("\n#= ").skip(1));
    let code = |text: &'static str| {
        text.lines().map(str::trim_start).filter(|line| !line.is_empty() && !line.starts_with('#'))
    };
    let named = sections.filter_map(|text| text.split_once('\n'));
    named.map(|(name, text)| (name, code(text).collect())).collect()
});

/// A section with its values filled in. Panics if one is missing.
pub(crate) fn section(name: &str, values: &[(&str, &[u8])]) -> Vec<u8> {
    let value = |name: &str| values.iter().find(|(own, _)| *own == name).expect("a value for each name").1;
    let mut script = Vec::new();
    for line in &SECTIONS[name] {
        let pieces: Vec<_> = line.split("__").collect();
        for (index, piece) in pieces.iter().enumerate() {
            script.extend(if index % 2 == 0 { piece.as_bytes() } else { value(piece) });
        }
        script.extend((!matches!(pieces[..], ["", _, ""])).then_some(b'\n'));
    }
    script
}

/// As [`section`], with values that are text.
pub(crate) fn lines(name: &str, values: &[(&str, &str)]) -> String {
    let values: Vec<_> = values.iter().map(|(name, value)| (*name, value.as_bytes())).collect();
    String::from_utf8_lossy(&section(name, &values)).into_owned()
}

/// As [`lines`], without the last line break.
pub(crate) fn inline(name: &str, values: &[(&str, &str)]) -> String {
    let mut text = lines(name, values);
    text.pop();
    text
}

/// For a variable or an argument of a container, in which Kubernetes would expand `$(NAME)`.
pub(super) fn literal(text: &[u8]) -> String {
    String::from_utf8_lossy(text).replace('$', "$$")
}

/// Words that a shell takes as they are.
pub(crate) fn quoted<T: AsRef<[u8]>>(words: impl IntoIterator<Item = T>) -> Vec<u8> {
    words.into_iter().map(|word| quote(word.as_ref())).collect::<Vec<_>>().join(&b' ')
}

/// Escaped words of a command, after its entrypoint.
pub(super) fn command(
    spec: &Spec,
    plan: &Plan,
    step: Step,
    words: Vec<String>,
) -> impl Iterator<Item = String> {
    entrypoint(spec, plan, step).into_iter().map(|word| escape(word.as_bytes())).chain(words)
}

/// An entrypoint that the user has not asked for starts in the image's directory, as with `docker run`, and the command still
/// starts beside its included files.
fn entrypoint<'a>(spec: &Spec, plan: &'a Plan, step: Step) -> Vec<&'a str> {
    let words = plan.entrypoint.iter().map(String::as_str);
    if plan.entrypoint.is_empty()
        || spec.program.keep_entrypoint
        || plan.files.working_directory(step).is_none()
    {
        return words.collect();
    }
    let directory = plan.image.findings.directory.as_deref().unwrap_or(".");
    let leave = ["sh", "-c", r#"export GAGGLE_WORK="$PWD"; cd "$0" && exec "$@""#, directory];
    let come_back = ["sh", "-c", r#"cd "${GAGGLE_WORK:-/gaggle/work}" && exec "$@""#, "sh"];
    leave.into_iter().chain(words).chain(come_back).collect()
}

/// A task's `{output}` and its command, escaped.
pub(super) fn task_words(plan: &Plan, task: &Task) -> (String, Vec<String>) {
    let output = output(&escape(&to_bytes(&task.name)));
    let words = plan.command.map_words(&input(plan, task).unwrap_or_default(), &output, &values(plan, task));
    (output, words)
}

/// A task's values of the parameters that the command uses, escaped.
pub(crate) fn values(plan: &Plan, task: &Task) -> Vec<String> {
    let value = |name| match task.item.in_column(name) {
        Some(input) => path_of(plan, task, input),
        None => escape(task.item.value(name).as_bytes()),
    };
    plan.command.parameters().map(value).collect()
}

/// A task's `{input}`, escaped.
pub(crate) fn input(plan: &Plan, task: &Task) -> Option<String> {
    Some(path_of(plan, task, task.item.input.as_ref()?))
}

/// Where a task has one of its inputs, escaped.
pub(crate) fn path_of(plan: &Plan, task: &Task, input: &Input) -> String {
    escape(&locate(plan, input, INPUTS, plan.place(task, input)))
}

/// The name of each link to a reference in the working directory, and its target.
pub(crate) fn reference_links(plan: &Plan) -> impl Iterator<Item = (&Path, Vec<u8>)> {
    let references = plan.files.references.iter();
    references.map(|input| (input.name(), locate(plan, input, REFERENCES, plan.place_reference(input))))
}

/// `uploads` is the directory of the volume that has the input if it is uploaded.
fn locate(plan: &Plan, input: &Input, uploads: &str, placed: Option<Placed<'_>>) -> Vec<u8> {
    let path = placed.map(|placed| placed.path).unwrap_or_default();
    let (directory, path) = match &input.source {
        Source::Address(address) => return address.clone().into(),
        Source::Volume(file) => (format!("{VOLUMES_DIRECTORY}/{}", file.volume), &file.path),
        Source::File(_) if plan.reads_in_place() => (IN_PLACE_DIRECTORY.into(), &path),
        Source::File(_) => (format!("/gaggle/{uploads}"), &path),
    };
    [directory.as_bytes(), &to_bytes(path)].join(&b'/')
}

/// What the scheduler must know that a task reads, escaped.
pub(crate) fn reads(plan: &Plan, task: &Task) -> Vec<String> {
    let markers = plan.uploads(task).filter_map(|placed| placed.marker());
    let markers = markers.map(|path| format!("/gaggle/{INPUTS}/{}", escape(&to_bytes(&path))));
    task.item.inputs().map(|input| path_of(plan, task, input)).chain(markers).collect()
}

/// The `{output}` of a task whose result has this name.
pub(crate) fn output(name: &str) -> String {
    format!("{TASK_DIRECTORY}/{OUTPUT}/{name}")
}
