//! What workers read in the volume: task lists, and the roster of their run.
//!
//! Small inputs travel in the list and small results in a journal, so they cost no files of their own. A task sees the same paths as
//! in a pod of its own, since its result may depend on them.

use super::{reduce, script};
use crate::plan::layout::INPUTS;
use crate::plan::{Plan, Results, Step, Stored, Task, Work};
use crate::spec::Spec;
use gaggle_base::listing::escape;
use gaggle_base::platform::to_bytes;
use gaggle_sched::scheduler::unescape;
use gaggle_worker::list::{self, Packed, Place};
use gaggle_worker::roster::{Earlier, Member};
use gaggle_worker::wire::Wire;
use std::collections::{BTreeSet, HashSet};

/// A part of the list of a queue, or a batch, with the content of each task's [packed input](Plan::packed_input).
pub(crate) fn part(spec: &Spec, plan: &Plan, tasks: &[(&Task, Option<Vec<u8>>)]) -> Vec<u8> {
    let mut part = Vec::new();
    tasks.iter().for_each(|(task, packed)| listed(spec, plan, task, packed.clone()).write(&mut part));
    part
}

/// The task of each index of a Job without batches.
pub(crate) fn job_list(spec: &Spec, plan: &Plan, work: &Work<'_>) -> Vec<u8> {
    let tasks = work.groups.iter().flatten();
    let tasks = tasks.map(|task| alone(spec, plan, Step::Map, &task.key, script::task_words(plan, task)));
    let last = work.reduce.iter().map(|it| alone(spec, plan, Step::Reduce, &it.key, reduce::words(plan, it)));
    tasks.chain(last).flat_map(|task| task.encode()).collect()
}

/// For a pod that mounts the inputs. The `{output}` and the command are escaped.
fn alone(
    spec: &Spec,
    plan: &Plan,
    step: Step,
    key: &str,
    (output, words): (String, Vec<String>),
) -> list::Task {
    list::Task {
        key: key.into(),
        words: script::command(spec, plan, step, words).map(|word| unescape(&word)).collect(),
        output: unescape(&output),
        prints_result: !plan.command.writes_output(step),
        ..list::Task::default()
    }
}

fn listed(spec: &Spec, plan: &Plan, task: &Task, packed: Option<Vec<u8>>) -> list::Task {
    let stored: BTreeSet<_> =
        plan.uploads(task).filter(|_| packed.is_none()).map(|placed| placed.hash).collect();
    list::Task {
        title: task.item.title(),
        // Only a stored result can be sealed, which is when an input that is not uploaded is checked for changes.
        may_pack: !plan.may_change(task),
        stored: Vec::from_iter(stored),
        reads: first_input(spec, plan, task).filter(|_| packed.is_none()),
        packed: packed
            .zip(script::input(plan, task))
            .map(|(content, path)| Packed { path: unescape(&path), content }),
        ..alone(spec, plan, Step::Map, &task.key, script::task_words(plan, task))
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
