//! The pod of `--shell`: that of a task, with a shell for its command and an output that is discarded.

use super::job::{self, CONTAINER, Profile};
use super::pod::{self, DATA, Parts};
use super::script::{self, TASK_DIRECTORY};
use super::supervisor;
use crate::plan::layout::INPUTS;
use crate::plan::{Plan, Step, Task, Work, escape};
use crate::spec::Spec;
use gaggle_base::platform::to_bytes;
use gaggle_sched::scheduler::unescape;
use gaggle_worker::settings::Role;
use k8s_openapi::api::core::v1::Pod;

/// Ends the pod of a client that was killed.
const MAX_SECONDS: i64 = 12 * 3600;

/// `work` has the one task. `profile` is set on Kubernetes.
pub(crate) fn pod(spec: &Spec, plan: &Plan, work: &Work<'_>, profile: Option<Profile>, has_tty: bool) -> Pod {
    let mut parts = Parts::new(spec);
    parts.add_empty("task", TASK_DIRECTORY);
    parts.mount_data(&format!("/gaggle/{INPUTS}"), INPUTS).read_only = Some(true);
    parts.complete(spec, plan, Step::Map, &work.name);
    pod::resize(&mut parts.container, &work.placement);
    let [input, output] = paths(plan, work.groups[0][0]);
    let shell = escape(script::inline("interact", &[]).as_bytes());
    let words = vec!["sh".into(), "-c".into(), shell, "sh".into(), input, output.clone()];
    let arguments = supervisor::arguments(spec, plan, Step::Map, output, words);
    parts.supervise(work.provider, Role::Shell, &supervisor::settings(spec, plan, Step::Map), arguments);
    parts.container.name = CONTAINER.into();
    parts.container.stdin = Some(true);
    parts.container.stdin_once = Some(true);
    parts.container.tty = Some(has_tty);
    let mut pod = if let Some(profile) = profile {
        let mut template = job::pod_template(spec, &profile, parts);
        job::resize(spec, &profile, &mut template, &work.placement);
        job::bare(template, &work.name)
    } else {
        parts.volumes.push(pod::claim(DATA, &spec.volume));
        pod::single(spec, &work.name, parts)
    };
    pod.spec.get_or_insert_default().active_deadline_seconds = Some(MAX_SECONDS);
    pod
}

/// What the task would run.
pub(crate) fn command_line(plan: &Plan, task: &Task) -> String {
    let [input, output] = paths(plan, task);
    let words = plan.command.map_words(&input, &output, &script::values(plan, task));
    pod::command_line(&Vec::from_iter(
        words.iter().map(|word| String::from_utf8_lossy(&unescape(word)).into()),
    ))
}

fn paths(plan: &Plan, task: &Task) -> [String; 2] {
    [script::input(plan, task).unwrap_or_default(), script::output(&escape(&to_bytes(&task.name)))]
}
