//! The shell scripts around the user's command, and their arguments.
//!
//! The text is in `shell/`. A line `#= NAME` begins a section, whose comments, indentation and empty lines are dropped.
//! `__NAME__` stands for a value; alone on a line, for whole lines.

use super::variables;
use crate::plan::layout::{INPUTS, LIST, MAX_LOG_BYTES, OUTPUT, REDUCED, REFERENCES, TASKS, UNPACK};
use crate::plan::pipes;
use crate::plan::selection::Selection;
use crate::plan::{Input, Placed, Plan, Reduce, Source, Step, Task, escape, quote};
use crate::spec::Spec;
use gaggle_base::platform::to_bytes;
use gaggle_client_base::duration::whole_seconds;
use gaggle_worker::journal::Cause;
use gaggle_worker::{paths, settings};
use std::collections::HashMap;
use std::path::Path;
use std::sync::LazyLock;

/// Where a task has its own directory of the volume.
pub(crate) const TASK_DIRECTORY: &str = paths::TASK;
/// Where the scripts keep their own files, on the node.
pub(crate) const SCRATCH_DIRECTORY: &str = "/gaggle/scratch";
/// Where the volumes that hold inputs are, by name.
pub(crate) const VOLUMES_DIRECTORY: &str = "/gaggle/volumes";
/// Where the inputs are that are read in place.
pub(crate) const IN_PLACE_DIRECTORY: &str = "/gaggle/in-place";
/// Where a batch has its script and journal, and a Job its task list.
pub(crate) const BATCH_DIRECTORY: &str = paths::SUBMISSION;
/// Where a batch has the uploaded inputs.
pub(crate) const STORED_DIRECTORY: &str = paths::STORED;
/// Where the reduce step unpacks the results that batches have packed.
pub(crate) const PACKED_DIRECTORY: &str = paths::PACKED;
/// What answers the client in the helper pod.
pub(crate) const SERVE: &str = include_str!("shell/serve.sh");

static SECTIONS: LazyLock<HashMap<&str, Vec<&str>>> = LazyLock::new(|| {
    let files = [
        include_str!("shell/checks.sh"),
        include_str!("shell/task.sh"),
        include_str!("shell/batch.sh"),
        include_str!("shell/job.sh"),
    ];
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

/// Words that a shell takes as they are.
pub(crate) fn quoted<T: AsRef<[u8]>>(words: impl IntoIterator<Item = T>) -> Vec<u8> {
    words.into_iter().map(|word| quote(word.as_ref())).collect::<Vec<_>>().join(&b' ')
}

/// What the scripts of pods and batches share.
pub(crate) fn prelude(spec: &Spec) -> String {
    let threads = spec.resources.limits_threads.then(|| lines("limit-threads", &[]));
    let killed = inline(if spec.policy.allows_oom_kills { "mark-killed" } else { "fail-killed" }, &[]);
    let variables =
        variables::script(&spec.program).map(|_| lines("variables", &[("path", variables::PATH)]));
    lines("checks", &[("killed", &killed), ("variables", &variables.unwrap_or_default())])
        + &threads.unwrap_or_default()
}

/// Reads the [`arguments`], and prepares the directories.
pub(crate) fn start(spec: &Spec, plan: &Plan, step: Step) -> String {
    let directory =
        lines(if plan.files.working_directory(step).is_some() { "copy-includes" } else { "mirror" }, &[]);
    lines("start", &[("directory", &directory), ("prelude", &prelude(spec))])
}

/// Runs the command in a clean task directory, and marks that done if it succeeds. `owner` names the Workflow or Job.
pub(crate) fn task(spec: &Spec, plan: &Plan, step: Step, owner: &str) -> String {
    let limit = spec.policy.timeout.filter(|_| step == Step::Map);
    let timeout = limit.map(|limit| lines("timeout", &[("seconds", &whole_seconds(limit).to_string())]));
    lines(
        "task",
        &[
            ("start", &start(spec, plan, step)),
            ("timeout", &timeout.unwrap_or_default()),
            ("owner", owner),
            ("log", &MAX_LOG_BYTES.to_string()),
            ("memory", &Cause::Memory.message()),
            ("unfinished", &Cause::Unfinished.message()),
            ("empty", &Cause::NoOutput.message()),
            ("misplaced", &Cause::Misplaced.message()),
        ],
    )
}

/// The arguments of [`task`]. `path`, which is the `{output}`, and `words` are escaped.
pub(crate) fn arguments(spec: &Spec, plan: &Plan, step: Step, path: &str, words: Vec<String>) -> Vec<String> {
    let stdout = if plan.command.writes_output(step) { "-" } else { path };
    let variables = variables::public(&spec.program).map(|(name, value)| format!("{name}={}", escape(value)));
    let entrypoint = entrypoint(spec, plan, step).into_iter().map(|word| escape(word.as_bytes()));
    let before = [stdout.into(), path.into()].into_iter().chain(variables).chain(["--".into()]);
    before.chain(entrypoint).chain(words).collect()
}

/// The words before the command. An entrypoint that the user has not asked for starts in the image's directory, as with
/// `docker run`, and the command still starts beside its included files.
pub(super) fn entrypoint<'a>(spec: &Spec, plan: &'a Plan, step: Step) -> Vec<&'a str> {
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

pub(crate) fn task_arguments(spec: &Spec, plan: &Plan, task: &Task) -> Vec<String> {
    let (output, words) = task_words(plan, task);
    arguments(spec, plan, Step::Map, &output, words)
}

pub(crate) fn reduce_arguments(spec: &Spec, plan: &Plan, reduce: &Reduce) -> Vec<String> {
    let file = |name: &str| format!("/gaggle/{INPUTS}/{}/{name}", reduce.list);
    let output = output(REDUCED);
    let list = if reduce.queued.is_empty() { file(LIST) } else { paths::PATTERNS.into() };
    let mut line = inline("reduce", &[("list", &list), ("line", &reduce_line(plan, &output))]);
    let earlier = reduce.packed().next().map(|_| format!("sh {}", file(UNPACK)));
    let own = Some(reduce.queued.len()).filter(|count| *count > 0);
    let own = own.map(|count| format!("{} {} {count} {}", worker_program(), settings::UNPACK, file(LIST)));
    for command in earlier.into_iter().chain(own) {
        line = inline("unpack", &[("command", &command), ("reduce", &line)]);
    }
    let words = pipes::guard(&["sh".into(), "-c".into(), line]);
    arguments(spec, plan, Step::Reduce, &output, words.iter().map(|word| escape(word.as_bytes())).collect())
}

/// Its path in a container.
pub(crate) fn worker_program() -> String {
    format!("{}/{}", paths::NODE, paths::PROGRAM)
}

/// The user's line after what its placeholders need, for a shell whose arguments are all results.
fn reduce_line(plan: &Plan, output: &str) -> String {
    let mut lists = String::new();
    let mut choice = String::new();
    let mut results = Vec::new();
    for (index, Selection { placeholder, is_file, suffix, is_inverted }) in
        plan.command.selections().into_iter().enumerate()
    {
        let file = format!("{SCRATCH_DIRECTORY}/inputs-{index}.txt");
        let action = |is_skipped| if is_skipped { "continue" } else { ":" };
        let values = [
            ("placeholder", placeholder),
            ("suffix", suffix),
            ("matching", action(is_inverted)),
            ("other", action(!is_inverted)),
            ("file", &file),
        ];
        if is_file {
            lists += &lines("list-results", &values);
        } else if !suffix.is_empty() || is_inverted {
            choice = lines("choose-results", &values);
        }
        results.push((placeholder, if is_file { file } else { "\"$@\"".into() }));
    }
    lists + &choice + &plan.command.reduce_line(output, &results)
}

/// The line that tells the reduce step where the results are.
pub(crate) fn result_patterns(reduce: &Reduce) -> String {
    let patterns = reduce.parts.iter().map(|(key, depth)| {
        let directory = match reduce.elsewhere.get(key) {
            None if reduce.queued.contains(key) => format!("{PACKED_DIRECTORY}/{key}/{OUTPUT}"),
            None => format!("/gaggle/{TASKS}/{key}/{OUTPUT}"),
            Some(stored) if stored.packed.is_some() => format!("{PACKED_DIRECTORY}/{key}/{OUTPUT}"),
            Some(stored) => format!("/gaggle/{}", stored.as_input()),
        };
        format!("{directory}/{}* ", "*/".repeat(*depth))
    });
    patterns.collect::<String>() + "\n"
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
