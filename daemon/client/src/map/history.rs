//! What happened to the tasks while this process watched them.

use super::batch::{self, store::Members};
use super::cache::Outcome;
use super::plan::Plan;
use super::tracker::{Stage, Tracker};
use super::workflow::State;
use gaggle_workflow::record::Phase;
use std::collections::{BTreeMap, HashMap};

/// Up to this run time, a container's start and end take a good part of a task's place.
const SHORT_SECONDS: i64 = 3;
/// With fewer short tasks, `--batch` saves nothing to speak of.
const MIN_SHORT: usize = 10;

#[derive(Default)]
pub struct History {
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
    /// The run time of each task that succeeded in a container of its own.
    seconds: Vec<i64>,
}

impl History {
    /// Without states.
    pub fn of(plan: &Plan, tracker: Tracker) -> Self {
        let mut history = Self::default();
        for (key, why) in tracker.lost.into_values() {
            let name = match plan.task(&key) {
                Some(task) => task.item.to_string(),
                None if batch::is_key(&key) => key,
                None => "--reduce".into(),
            };
            history.restarts.entry(why).or_default().push(name);
        }
        let times = tracker.attempts.iter().filter_map(|(key, attempt)| match attempt.stage {
            Stage::Succeeded(seconds) => Some((seconds, plan.task(key)?.item.to_string())),
            _ => None,
        });
        history.seconds = times.clone().map(|(seconds, _)| seconds).collect();
        history.longest = times.max();
        history
    }

    /// Replaces the state of each batch by those of its tasks.
    pub fn open_batches(&mut self, plan: &Plan, members: Members, outcomes: &HashMap<String, Outcome>) {
        for (index, keys) in members.into_iter().enumerate() {
            let batch = self.states.remove(&batch::key(index));
            for key in keys {
                let state = match outcomes.get(&key) {
                    Some(Ok(_)) => State { phase: Phase::Succeeded, ..State::default() },
                    Some(Err(failure)) => State {
                        phase: Phase::Failed,
                        pod: batch.as_ref().and_then(|batch| batch.pod.clone()),
                        message: failure.cause.message(),
                        log: Some(failure.log.clone()),
                    },
                    None => match &batch {
                        Some(batch) => batch.clone(),
                        None => continue,
                    },
                };
                self.states.insert(key, state);
            }
        }
        let times =
            outcomes.iter().filter_map(|(key, outcome)| Some((outcome.as_ref().ok()?, plan.task(key)?)));
        let longest = times.max_by_key(|(took, _)| *took);
        self.longest = longest.map(|(took, task)| (took.as_secs().cast_signed(), task.item.to_string()));
    }

    pub fn suggests_batches(&self) -> bool {
        let short = self.seconds.iter().filter(|seconds| **seconds <= SHORT_SECONDS).count();
        short >= MIN_SHORT && 2 * short > self.seconds.len()
    }

    pub fn merge(&mut self, later: Self) {
        self.states.extend(later.states);
        self.stop = later.stop;
        later
            .restarts
            .into_iter()
            .for_each(|(why, names)| self.restarts.entry(why).or_default().extend(names));
        self.longest = self.longest.take().max(later.longest);
        self.peak_bytes = self.peak_bytes.max(later.peak_bytes);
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
