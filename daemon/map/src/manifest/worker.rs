//! The workers of a Workflow: their pod, the task list that they read, and the roster of their run.
//!
//! Small inputs travel in the list and small results in a journal, so they cost no files of their own. A task sees the same paths as
//! in a pod of its own, since its result may depend on them.

use super::pod::Parts;
use super::{script, variables};
use crate::plan::layout::INPUTS;
use crate::plan::{Plan, Results, Step, Stored, Task, Work};
use crate::spec::Spec;
use gaggle_base::listing::escape;
use gaggle_base::platform::to_bytes;
use gaggle_client_base::duration::whole_seconds;
use gaggle_sched::scheduler::unescape;
use gaggle_worker::WORKER;
use gaggle_worker::list::{self, Packed, Place};
use gaggle_worker::roster::{Earlier, Member};
use gaggle_worker::settings::{SUBMISSION_VARIABLE, Settings};
use gaggle_worker::wire::Wire;
use std::collections::{BTreeSet, HashSet};

pub(super) fn pod(spec: &Spec, plan: &Plan, work: &Work<'_>) -> Parts {
    let owner = &work.name;
    let settings = Settings {
        timeout_seconds: spec.policy.timeout.map(whole_seconds),
        allows_oom_kills: spec.policy.allows_oom_kills,
        most_memory: work.placement.sizes.map(|sizes| sizes.most),
        counts_failures: spec.policy.max_fails.is_some(),
        limits_threads: spec.resources.limits_threads,
        has_includes: plan.files.includes.is_some(),
        has_variables: variables::script(&spec.program).is_some(),
        mounts: plan.mounts.clone(),
    };
    // Kubernetes would expand `$(NAME)`.
    let literal = |text: &[u8]| String::from_utf8_lossy(text).replace('$', "$$");
    let mut pod = Parts::for_batch(spec, plan, owner);
    // It has only links and small files. On a disk, making and removing those takes much of a short task's time.
    for volume in pod.volumes.iter_mut().filter(|volume| volume.name == INPUTS) {
        volume.empty_dir.get_or_insert_default().medium = Some("Memory".into());
    }
    pod.complete(spec, plan, Step::Map, owner);
    pod.annotations.insert(WORKER.into(), "true".into());
    pod.set(SUBMISSION_VARIABLE, owner);
    variables::public(&spec.program).for_each(|(name, value)| pod.set(name, &literal(value)));
    pod.container.command = Some(vec![script::worker_program()]);
    pod.container.args = Some(vec![literal(&settings.encode())]);
    pod
}

/// A part of the list, with the content of each task's [packed input](Plan::packed_input).
pub(crate) fn part(spec: &Spec, plan: &Plan, tasks: &[(&Task, Option<Vec<u8>>)]) -> Vec<u8> {
    let mut part = Vec::new();
    tasks.iter().for_each(|(task, packed)| listed(spec, plan, task, packed.clone()).write(&mut part));
    part
}

fn listed(spec: &Spec, plan: &Plan, task: &Task, packed: Option<Vec<u8>>) -> list::Task {
    let (output, words) = script::task_words(plan, task);
    let entrypoint = script::entrypoint(spec, plan, Step::Map).into_iter().map(Vec::from);
    let stored: BTreeSet<_> =
        plan.uploads(task).filter(|_| packed.is_none()).map(|placed| placed.hash).collect();
    list::Task {
        key: task.key.clone(),
        title: task.item.title(),
        words: entrypoint.chain(words.iter().map(|word| unescape(word))).collect(),
        output: unescape(&output),
        prints_result: !plan.command.writes_output(Step::Map),
        // Only a stored result can be sealed, which is when an input that is not uploaded is checked for changes.
        may_pack: !plan.may_change(task),
        stored: Vec::from_iter(stored),
        reads: first_input(spec, plan, task).filter(|_| packed.is_none()),
        packed: packed
            .zip(script::input(plan, task))
            .map(|(content, path)| Packed { path: unescape(&path), content }),
    }
}

fn first_input(spec: &Spec, plan: &Plan, task: &Task) -> Option<Place> {
    let input = task.item.inputs().next()?;
    if let Some(file) = input.in_volume() {
        return Some(Place { claim: file.volume.clone(), path: to_bytes(&file.path).into() });
    }
    let path = to_bytes(&plan.place(task, input)?.path).into_owned();
    Some(match plan.reads_in_place() {
        true => Place { claim: String::new(), path },
        false => Place { claim: spec.volume.clone(), path: [INPUTS.as_bytes(), &path].join(&b'/') },
    })
}

/// The [roster](gaggle_worker::roster) of a submission.
pub(crate) fn roster(results: &Results<'_>, work: &Work<'_>) -> Vec<u8> {
    let listed: HashSet<_> = work.groups.iter().flatten().map(|task| &task.key).collect();
    let mut roster = Vec::new();
    for task in &results.plan.tasks {
        let stored = results.of(task);
        let member = Member {
            key: stored.map_or(&task.key, |stored| &stored.key).clone(),
            title: task.item.title(),
            result: to_bytes(&task.item.result).into(),
            is_listed: listed.contains(&task.key),
            may_be_outdated: results.plan.may_change(task),
            earlier: stored.map(|stored| earlier(results, task, stored)),
        };
        member.write(&mut roster);
    }
    roster
}

fn earlier(results: &Results<'_>, task: &Task, stored: &Stored) -> Earlier {
    let facts = results.facts(stored);
    let packed = stored.entries.first().filter(|_| stored.packed.is_some());
    Earlier {
        workflow: stored.local.is_none().then(|| stored.workflow.clone()),
        suffix: packed
            .and_then(|entry| Some(entry.path.strip_prefix(&escape(&to_bytes(&task.name)))?.into())),
        node: facts.map(|facts| facts.node.clone()),
        millis: facts.map(|facts| facts.took.as_millis() as u64),
    }
}
