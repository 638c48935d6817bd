//! The decisions of a run: which stored results to accept, which submissions to follow, and what to submit.

use super::history::History;

use super::results::Results;
use super::stored::{Reduce, Seal};
use super::submission::{Kind, Lifecycle, Placement, Pods, Provider, Submission, Work};
use super::tasks::Task;
use crate::spec::{Mode, Policy};
use gaggle_workflow::record::Phase;
use std::collections::HashSet;

/// What to do with a task directory that has a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accept,
    /// Accept and seal it, unless its input has changed.
    Seal,
    /// Its pod may still fail, or the volume cannot be changed now.
    Wait,
    Discard,
    Damaged,
}

/// A marker in a shared volume is not enough: a pod fails after its command has succeeded if its files could not be
/// stored. `phase` is the task's, if the runner still knows it.
pub(crate) fn verdict(seal: Seal, phase: Option<Phase>, can_write: bool) -> Verdict {
    match (seal, phase) {
        (Seal::Broken, _) => Verdict::Damaged,
        (Seal::Missing, None | Some(Phase::Succeeded)) if can_write => Verdict::Seal,
        (Seal::Intact, _) | (_, None | Some(Phase::Succeeded)) => Verdict::Accept,
        (_, Some(phase)) if phase.is_failure() && can_write => Verdict::Discard,
        _ => Verdict::Wait,
    }
}

/// The submissions that have tasks of this run. Two must not work on one key at the same time. A finished one counts if
/// it could have had such tasks.
pub(crate) fn related(results: &Results<'_>, mut submissions: Vec<Submission>) -> Vec<Submission> {
    let plan = results.plan;
    let reduce = results.reduce_key();
    submissions.retain(|it| {
        let mut keys = it.pod_keys().chain(it.members.iter().flatten().flatten());
        it.stage == Lifecycle::Finished && it.recipe.as_ref() == Some(&plan.recipe)
            || keys.any(|key| plan.task(key).is_some() || Some(key) == reduce.as_ref())
    });
    submissions
}

/// The keys of the tasks that the run does without. Empty until every task has had its turn, and unless one has a result.
pub(crate) fn excused(results: &Results<'_>, history: &History, policy: &Policy) -> HashSet<String> {
    let tasks = &results.plan.tasks;
    let missing: Vec<_> =
        tasks.iter().filter(|task| results.of(task).is_none()).map(|task| &task.key).collect();
    let have_run =
        missing.iter().all(|key| history.states.get(*key).is_some_and(|state| !state.was_stopped()));
    let are_few = missing.len() <= policy.allow_fails as usize && missing.len() < tasks.len();
    missing.into_iter().filter(|_| have_run && are_few).cloned().collect()
}

/// What is left to run.
pub(crate) struct Missing<'a> {
    pub tasks: Vec<&'a Task>,
    reduce: Option<Reduce>,
    pub placement: Placement,
}

/// What a submission of this name should run. `None` if the run is over.
pub(crate) fn missing<'a>(
    results: &Results<'a>,
    history: &History,
    policy: &Policy,
    name: &str,
) -> Option<Missing<'a>> {
    if history.stop.is_some() || history.failures_left(policy) == Some(0) {
        return None;
    }
    let tasks = results.plan.tasks.iter().filter(|task| results.of(task).is_none());
    let (failed, mut tasks): (Vec<_>, Vec<_>) = tasks.partition(|task| history.has(&task.key));
    let reduce =
        results.reduce(name).filter(|_| failed.iter().all(|task| results.excused.contains(&task.key)));
    let is_reduced = tasks.is_empty() && results.reduced().is_some();
    let mut reduce = reduce.filter(|reduce| !is_reduced && !history.has(&reduce.key));
    // The tasks of a submission avoid the same nodes.
    let own = tasks.first().and_then(|task| history.nodes.avoided_by(&task.key));
    let all = tasks.len();
    tasks.retain(|task| history.nodes.avoided_by(&task.key) == own);
    reduce.take_if(|_| tasks.len() < all);
    let avoided = history.nodes.avoided().into_iter().chain(own.cloned()).collect();
    let sizes =
        history.sizer.as_ref().filter(|_| !tasks.is_empty()).and_then(|sizer| sizer.for_queue(results));
    let memory = sizes.map(|sizes| sizes.first()).or_else(|| {
        let sizer = history.sizer.as_ref()?;
        // All pods of a submission have one size.
        reduce.take_if(|_| !tasks.is_empty());
        Some(
            reduce.as_ref().map_or_else(|| sizer.choose(results, &mut tasks), |it| sizer.for_single(&it.key)),
        )
    });
    let done = results.plan.tasks.iter().filter(|task| results.of(task).is_some()).count();
    // If all of these fail, an earlier reduced result may still be right. Only a command can tell.
    let needed = usize::from(done == 0 || policy.mode != Mode::Detach);
    let allow_fails = tasks.len().saturating_sub(needed).min(policy.allow_fails as usize);
    let max_fails = history.failures_left(policy);
    let placement = Placement { avoided, memory, sizes, allow_fails, done, max_fails };
    (!tasks.is_empty() || reduce.is_some()).then_some(Missing { tasks, reduce, placement })
}

/// How a runner would take the first of the missing tasks.
pub(crate) struct Division<'a> {
    pub kind: Kind,
    pub pods: Pods,
    pub provider: Provider,
    /// The tasks of each pod, for as many pods as fit one submission.
    pub groups: Vec<Vec<&'a Task>>,
}

/// The next submission. The reduce step is left for a later one unless this can run it after all tasks.
pub(crate) fn work<'a>(name: String, left: Missing<'a>, division: Division<'a>, policy: &Policy) -> Work<'a> {
    let Division { kind, pods, provider, groups } = division;
    let pods = if groups.is_empty() { Pods::Reduce } else { pods };
    let has_all = kind == Kind::Workflow && groups.iter().map(Vec::len).sum::<usize>() == left.tasks.len();
    let mut reduce = left.reduce.filter(|_| pods == Pods::Reduce || has_all);
    if let Some(reduce) = reduce.as_mut().filter(|_| pods == Pods::Queue) {
        reduce.queued = left.tasks.iter().map(|task| task.key.clone()).collect();
    }
    // A task whose input is in another volume would wait in vain if that file were removed.
    let reads_volume =
        groups.iter().flatten().flat_map(|task| task.item.inputs()).any(|input| input.in_volume().is_some());
    let awaits_inputs = kind == Kind::Workflow && policy.mode != Mode::Detach && !reads_volume;
    Work { name, pods, provider, groups, reduce, awaits_inputs, placement: left.placement }
}

/// What a submission may still wait for, since its own command can have ended before it had uploaded everything.
pub(crate) fn awaited<'a>(results: &Results<'a>, submission: &Submission) -> Option<Work<'a>> {
    let tasks = |keys: &Vec<String>| Vec::from_iter(keys.iter().filter_map(|key| results.plan.task(key)));
    let groups = match &submission.members {
        _ if !submission.awaits_inputs || submission.stage != Lifecycle::Running => return None,
        // Those of release 0.4.0 wait for scripts, which no later one writes.
        Some(_) if submission.pods == Pods::Batches => return None,
        Some(members) => members.iter().map(tasks).collect(),
        None => vec![tasks(&submission.keys).into_iter().filter(|task| results.of(task).is_none()).collect()],
    };
    let name = submission.name().into();
    Some(Work { name, pods: submission.pods, groups, awaits_inputs: true, ..Work::default() })
}
