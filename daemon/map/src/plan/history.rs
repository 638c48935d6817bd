//! What happened to the tasks while this process watched them.

use super::layout::batch_key;
use super::results::Results;
use super::sizing::Sizer;
use super::state::State;
use super::submission::Submission;
use super::tasks::Plan;
use crate::spec::{Policy, Spec};
use gaggle_workflow::faults::Nodes;
use gaggle_workflow::record::Phase;
use serde::Serialize;
use std::collections::{BTreeMap, HashMap};

/// How much of a failed task's log is shown.
pub(crate) const LOG_LINES: usize = 10;
const WITH_MORE_MEMORY: &str = "with more memory";
/// Up to this run time, a container's start and end take a good part of a task's place.
const SHORT_SECONDS: i64 = 3;
/// With fewer short tasks, `--batch` saves nothing to speak of.
const MIN_SHORT: usize = 10;

/// What has become of a task, or of the reduce step.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Standing {
    Done,
    UpToDate,
    Failed,
    NotRun,
}

#[derive(Default)]
pub(crate) struct History {
    /// Every key of the workflows that were followed.
    pub states: HashMap<String, State>,
    /// Why tasks did not run.
    pub stop: Option<String>,
    /// The tasks that were started again, by the reason.
    pub restarts: BTreeMap<String, Vec<String>>,
    /// Seconds, and the task.
    pub longest: Option<(i64, String)>,
    /// `None` if the cluster does not measure it.
    pub peak_bytes: Option<u64>,
    /// The limit that the namespace has given to pods without `--memory`.
    pub default_memory: Option<String>,
    /// The run time of each task that succeeded in a container of its own.
    pub seconds: Vec<i64>,
    pub has_shown_failure: bool,
    pub nodes: Nodes,
    /// Set with `--memory auto`.
    pub sizer: Option<Sizer>,
    /// The attempts of each task in the submissions before its last.
    pub earlier_attempts: HashMap<String, u32>,
    /// Whether `--force` has been carried out.
    pub has_discarded: bool,
    /// Whether a session has ended for lack of what nodes have that are off.
    pub was_stranded: bool,
}

impl History {
    /// Whether a followed submission had this key.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.states.contains_key(key)
    }

    pub(crate) fn standing(&self, results: &Results<'_>, key: &str) -> Standing {
        match results.by_key(key) {
            Some(stored) if self.has(&stored.key) => Standing::Done,
            Some(_) => Standing::UpToDate,
            None if self.states.get(key).is_none_or(State::was_stopped) => Standing::NotRun,
            None => Standing::Failed,
        }
    }

    /// Why a task that has run, or the reduce step, has no result.
    pub(crate) fn cause<'a>(&'a self, results: &'a Results<'_>, key: &str) -> &'a str {
        match self.states.get(key).map_or("", |state| state.message.trim_start_matches("main: ")) {
            _ if results.outdated.contains(key) => "its input changed during the run",
            "" if let Some(why) = results.refused.get(key) => why,
            "" => self.stop.as_deref().unwrap_or("its result is missing from the volume"),
            why => why,
        }
    }

    /// How many more tasks may fail.
    pub(crate) fn failures_left(&self, policy: &Policy) -> Option<usize> {
        let failed = self.states.values().filter(|state| state.phase.is_failure()).count();
        policy.max_fails.map(|limit| (limit as usize).saturating_sub(failed))
    }

    /// Takes in attempts that have ended. A task that exceeds its own memory says nothing about its node.
    pub(crate) fn note_ended(&mut self, spec: &Spec, ended: &[(String, State)]) {
        let telling =
            ended.iter().filter(|(_, state)| spec.resources.memory.is_none() || !state.ran_out_of_memory());
        for (key, state) in telling {
            match state.node.as_deref().filter(|node| !node.is_empty()) {
                Some(node) if state.has_failed() => self.nodes.note_failure(key, node, state.attempt),
                Some(node) if state.phase == Phase::Succeeded => self.nodes.note_success(key, node),
                _ => {}
            }
        }
        if !ended.is_empty() {
            self.nodes.judge();
        }
    }

    /// Whether a task without retries left gets a further submission.
    pub(crate) fn will_repeat(&self, key: &str, state: &State) -> bool {
        self.will_grow(key, state) || state.has_failed() && self.nodes.blamed_for(key).is_some()
    }

    /// Whether that is one with more memory.
    pub(crate) fn will_grow(&self, key: &str, state: &State) -> bool {
        state.ran_out_of_memory() && self.sizer.as_ref().is_some_and(|sizer| sizer.can_grow(key))
    }

    /// Takes in the tasks that a queue has run beyond their `retries`, after they failed on a faulty node.
    pub(crate) fn note_moves(&mut self, plan: &Plan, later: &Self, retries: u32) {
        for (key, state) in later.states.iter().filter(|(_, state)| state.attempt > retries) {
            if let Some(node) = self.nodes.note_move(key, state.node.as_deref().unwrap_or_default()) {
                self.restarts.entry(format!("after failing on {node}")).or_default().push(plan.describe(key));
            }
        }
    }

    /// Forgets the failures of those tasks, so that they are missing again.
    pub(crate) fn reopen(&mut self, plan: &Plan) {
        let states =
            self.states.iter().filter(|(key, state)| self.stop.is_none() && self.will_repeat(key, state));
        for key in Vec::from_iter(states.map(|(key, _)| key.clone())) {
            let Some(state) = self.states.remove(&key) else { continue };
            let why = match (self.will_grow(&key, &state), &mut self.sizer) {
                (true, Some(sizer)) => {
                    sizer.grow(&key);
                    WITH_MORE_MEMORY.into()
                }
                _ => format!("after failing on {}", self.nodes.move_task(&key).unwrap_or_default()),
            };
            self.restarts.entry(why).or_default().push(plan.describe(&key));
            *self.earlier_attempts.entry(key).or_default() += state.attempt + 1;
        }
    }

    /// After a session [was stranded](Self::was_stranded), forgets the tasks that have neither a result nor a failure of their own.
    pub(crate) fn resume(&mut self, results: &Results<'_>) {
        if std::mem::take(&mut self.was_stranded) {
            let has_own_failure =
                |state: &State| state.has_failed() && (state.batch_of.is_some() || state.pod.is_some());
            self.states.retain(|key, state| results.by_key(key).is_some() || has_own_failure(state));
        }
    }

    /// Replaces the state of each part or batch by those of its tasks.
    pub(crate) fn open_batches(&mut self, results: &Results<'_>, submission: &Submission) {
        let Some(members) = submission.members.clone() else { return };
        let outcomes = results.outcomes.get(submission.name());
        for (index, keys) in members.into_iter().enumerate() {
            let batch = self.states.remove(&batch_key(index));
            for key in keys {
                let state = match outcomes.and_then(|outcomes| outcomes.get(&key)) {
                    Some(outcome) => Some(State {
                        pod: batch.as_ref().and_then(|batch| batch.pod.clone()),
                        batch_of: Some(submission.name().into()),
                        ..outcome.into()
                    }),
                    None => batch.clone(),
                };
                self.states.extend(state.map(|state| (key, state)));
            }
        }
        for (key, sizes) in results.outgrown.get(submission.name()).into_iter().flatten() {
            self.restarts.entry(WITH_MORE_MEMORY.into()).or_default().push(results.plan.describe(key));
            *self.earlier_attempts.entry(key.clone()).or_default() += sizes.len() as u32;
        }
        let outcomes = outcomes.into_iter().flatten().filter(|(_, outcome)| outcome.failure.is_none());
        let times = outcomes.filter_map(|(key, outcome)| Some((outcome.took, results.plan.task(key)?)));
        let longest = times.max_by_key(|(took, _)| *took);
        self.longest = longest.map(|(took, task)| (took.as_secs().cast_signed(), task.item.to_string()));
    }

    pub(crate) fn suggests_batches(&self) -> bool {
        let short = self.seconds.iter().filter(|seconds| **seconds <= SHORT_SECONDS).count();
        short >= MIN_SHORT && 2 * short > self.seconds.len()
    }

    pub(crate) fn merge(&mut self, later: Self) {
        self.states.extend(later.states);
        self.stop = later.stop;
        for (why, names) in later.restarts {
            self.restarts.entry(why).or_default().extend(names);
        }
        self.longest = self.longest.take().max(later.longest);
        self.peak_bytes = self.peak_bytes.max(later.peak_bytes);
        self.default_memory = later.default_memory.or(self.default_memory.take());
        later
            .earlier_attempts
            .into_iter()
            .for_each(|(key, count)| *self.earlier_attempts.entry(key).or_default() += count);
        self.was_stranded |= later.was_stranded;
        self.seconds.extend(later.seconds);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_suggested_after_many_tasks_of_which_most_were_short() {
        for (short, long, expected) in [(10, 9, true), (10, 10, false), (9, 0, false)] {
            let seconds = [vec![SHORT_SECONDS; short], vec![SHORT_SECONDS + 1; long]].concat();
            assert_eq!(
                History { seconds, ..History::default() }.suggests_batches(),
                expected,
                "{short} {long}"
            );
        }
    }
}
