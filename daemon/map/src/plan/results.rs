//! The results that a run has accepted, and so what is up to date.

use super::command::Step;
use super::digest::digest;
use super::links::hollow;
use super::state::{Outcome, State};
use super::stored::{Reduce, Stored};
use super::tasks::{Plan, Task};
use gaggle_base::listing::Kind;
use gaggle_worker::facts::{Facts, Mark};
use gaggle_worker::journal::{End, Record};
use gaggle_workflow::pool::reduce_key;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;

/// A result and its task, which is `None` for the reduce step.
pub(crate) type Delivery<'a> = (Option<&'a Task>, Rc<Stored>);

/// A record of a journal, and where it is from.
pub(crate) struct Found {
    pub workflow: String,
    pub mtime_ns: i64,
    pub record: Record,
}

pub(crate) struct Results<'a> {
    pub plan: &'a Plan,
    stored: HashMap<String, Rc<Stored>>,
    /// Results of other clusters in the output directory. They were downloaded later than any of this cluster, and so
    /// come first.
    adopted: HashMap<String, Rc<Stored>>,
    /// Of the tasks of workers and batches, by submission and key.
    pub outcomes: HashMap<String, HashMap<String, Outcome>>,
    /// The attempts that journals have newly shown to have ended, by submission, until the caller takes them.
    pub ended: HashMap<String, Vec<(String, State)>>,
    /// The sizes that tasks have outgrown in a queue, by submission and key.
    pub outgrown: HashMap<String, HashMap<String, BTreeSet<Option<u64>>>>,
    /// Keys of tasks whose input in a volume, or in place, changed before their result was accepted.
    pub outdated: HashSet<String>,
    /// Keys of the failed tasks that `--allow-fails` leaves out of the reduce step.
    pub excused: HashSet<String>,
    /// Why the output of a command that succeeded is no result, by key.
    pub refused: HashMap<String, String>,
    /// Keys whose stored result is damaged, hollow, or [may be incomplete](Self::may_be_incomplete). Their downloads do
    /// not count either.
    pub doubted: HashSet<String>,
    /// Whether a result counts although the kernel has killed one of its task's processes.
    pub allows_oom_kills: bool,
    /// Whether a result counts although its task found files of earlier tasks of its batch.
    pub allows_shared_files: bool,
}

impl<'a> Results<'a> {
    pub(crate) fn new(plan: &'a Plan) -> Self {
        let none = HashMap::new;
        Self {
            plan,
            stored: none(),
            adopted: none(),
            outcomes: HashMap::new(),
            ended: HashMap::new(),
            outgrown: HashMap::new(),
            outdated: HashSet::new(),
            excused: HashSet::new(),
            refused: HashMap::new(),
            doubted: HashSet::new(),
            allows_oom_kills: false,
            allows_shared_files: false,
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Rc<Stored>> {
        self.adopted.get(key).or(self.stored.get(key))
    }

    pub(crate) fn of(&self, task: &Task) -> Option<&Rc<Stored>> {
        task.keys().find_map(|key| self.get(key))
    }

    /// Of a task, or with `None` of the reduce step.
    pub(crate) fn of_step(&self, task: Option<&Task>) -> Option<&Rc<Stored>> {
        task.map_or_else(|| self.reduced(), |task| self.of(task))
    }

    /// Of the task or reduce step with this key, also if it is stored under the task's old one.
    pub(crate) fn by_key(&self, key: &str) -> Option<&Rc<Stored>> {
        self.plan.task(key).map_or(self.get(key), |task| self.of(task))
    }

    /// Whether each task has a result, or is excused.
    pub(crate) fn are_enough(&self) -> bool {
        self.plan.tasks.iter().all(|task| self.of(task).is_some() || self.excused.contains(&task.key))
    }

    /// Those of all tasks that have one.
    pub(crate) fn deliveries(&self) -> Vec<Delivery<'a>> {
        self.plan.tasks.iter().filter_map(|task| Some((Some(task), self.of(task)?.clone()))).collect()
    }

    /// `None` for a result of another cluster, or of release 0.3.0 or earlier.
    pub(crate) fn facts<'s>(&'s self, stored: &'s Stored) -> Option<&'s Facts> {
        stored
            .facts
            .as_ref()
            .or_else(|| self.outcomes.get(&stored.workflow)?.get(&stored.key)?.facts.as_ref())
    }

    /// The keys of the results in the volume's directories that were accepted, or that this submission has recorded.
    pub(crate) fn in_directories(&self, submission: &str) -> Vec<String> {
        let accepted =
            self.stored.values().filter(|stored| stored.packed.is_none()).map(|stored| &stored.key);
        let outcomes = self.outcomes.get(submission).into_iter().flatten();
        let recorded = outcomes.filter(|(key, outcome)| outcome.failure.is_none() && self.get(key).is_none());
        accepted.chain(recorded.map(|(key, _)| key)).cloned().collect()
    }

    /// Whether a journal says that all files of this result were stored.
    pub(crate) fn is_recorded(&self, stored: &Stored) -> bool {
        let outcome = self.outcomes.get(&stored.workflow).and_then(|outcomes| outcomes.get(&stored.key));
        outcome.is_some_and(|outcome| outcome.failure.is_none())
    }

    pub(crate) fn insert(&mut self, stored: Stored) {
        if let Some(why) = hollow(self.plan, &stored) {
            self.doubted.insert(stored.key.clone());
            self.refused.insert(stored.key, why);
            return;
        }
        if stored.local.is_none() && self.may_be_incomplete(&stored, self.facts(&stored)) {
            self.doubted.insert(stored.key);
            return;
        }
        let results = if stored.local.is_some() { &mut self.adopted } else { &mut self.stored };
        results.insert(stored.key.clone(), stored.into());
    }

    /// Whether the task of a stored result would fail today, or was not checked for that. It runs again.
    fn may_be_incomplete(&self, stored: &Stored, facts: Option<&Facts>) -> bool {
        let has = |mark| facts.is_some_and(|facts| facts.has(mark));
        let step = if self.plan.task(&stored.key).is_some() { Step::Map } else { Step::Reduce };
        let is_silent = !self.plan.command.writes_output(step)
            && stored.entries.iter().any(|entry| entry.kind == Kind::File && entry.size == 0);
        has(Mark::LeftProcesses)
            || has(Mark::LostProcess) && !self.allows_oom_kills
            || has(Mark::FoundFiles) && !self.allows_shared_files
            || is_silent && !has(Mark::Silent)
    }

    /// Returns whether the result had a directory in the volume.
    pub(crate) fn remove(&mut self, key: &str) -> bool {
        self.stored.remove(key).is_some_and(|stored| stored.packed.is_none())
    }

    /// Takes in a line of a journal. Returns its key if that task has newly succeeded: a journal may repeat a line.
    pub(crate) fn record(&mut self, Found { workflow, mtime_ns, record }: Found) -> Option<String> {
        let task = self.plan.task(&record.key)?;
        if record.is_outgrown() {
            let sizes = self.outgrown.entry(workflow).or_default().entry(record.key).or_default();
            sizes.insert(record.facts?.peak_bytes);
            return None;
        }
        let failure = match record.end {
            End::Packed { suffix, content } => {
                let stored = Stored::packed(task, &workflow, mtime_ns, &suffix, content);
                if self.may_be_incomplete(&stored, record.facts.as_ref()) {
                    self.doubted.insert(stored.key);
                } else {
                    self.stored.entry(record.key.clone()).or_insert(stored.into());
                }
                None
            }
            End::Stored => None,
            End::Failed(failure) => Some(failure),
        };
        let outcome = Outcome { took: record.took, facts: record.facts, failure };
        self.ended.entry(workflow.clone()).or_default().push((record.key.clone(), State::from(&outcome)));
        // The attempts of a task are in the journals of several nodes, and so are read in any order.
        let rank = |outcome: &Outcome| outcome.failure.as_ref().map_or(u32::MAX, |failure| failure.attempt);
        let outcomes = self.outcomes.entry(workflow).or_default();
        if outcomes
            .get(&record.key)
            .is_some_and(|known| known.failure.is_none() || rank(known) > rank(&outcome))
        {
            return None;
        }
        let succeeded = outcome.failure.is_none().then(|| record.key.clone());
        outcomes.insert(record.key, outcome);
        succeeded
    }

    /// The reduce step, if the submission `next` produces the results that are missing. Running a task again may give
    /// another result under the same key, so the submissions are part of this step's key.
    pub(crate) fn reduce(&self, next: &str) -> Option<Reduce> {
        self.reduce_without(&self.excused, next)
    }

    fn reduce_without(&self, excused: &HashSet<String>, next: &str) -> Option<Reduce> {
        let recipe = self.plan.reduce_recipe()?;
        let tasks = Vec::from_iter(self.plan.tasks.iter().filter(|task| !excused.contains(&task.key)));
        let sources = tasks.iter().map(|task| match self.of(task) {
            Some(stored) => (stored.key.as_str(), stored.workflow.as_str()),
            None => (task.key.as_str(), next),
        });
        let (keys, workflows): (Vec<_>, Vec<_>) = sources.unzip();
        let list = digest([recipe.as_str()].iter().chain(&keys));
        let is_old = tasks.iter().zip(&keys).all(|(task, key)| task.key != *key);
        let key = if is_old { list.clone() } else { digest([&list, &digest(workflows)]) };
        let parts = tasks.iter().zip(keys).map(|(task, key)| (key.into(), task.directory().iter().count()));
        let used = tasks.iter().filter_map(|task| self.of(task));
        let elsewhere = used.filter(|stored| stored.packed.is_some() || stored.local.is_some());
        Some(Reduce {
            // With local results, the list differs from that of a run with another output directory.
            list: if self.adopted.is_empty() { list } else { key.clone() },
            key,
            parts: parts.collect(),
            elsewhere: elsewhere.map(|stored| (stored.key.clone(), stored.clone())).collect(),
            queued: HashSet::new(),
        })
    }

    /// The keys that the reduce step over the present results can have. The first is that of a submission of its own. The others are
    /// of the queues in which all excused tasks have failed. Only their number is in such a key, since a retry can only lower it.
    pub(crate) fn reduce_keys(&self) -> Vec<String> {
        let has_all_failures = |outcomes: &HashMap<String, Outcome>| {
            let has_failed = |key| outcomes.get(key).is_some_and(|outcome| outcome.failure.is_some());
            !self.excused.is_empty() && self.excused.iter().all(has_failed)
        };
        let queues = self.outcomes.iter().filter(|(_, outcomes)| has_all_failures(outcomes));
        let partial = BTreeSet::from_iter(queues.map(|(name, _)| name)).into_iter().filter_map(|name| {
            Some(reduce_key(&self.reduce_without(&HashSet::new(), name)?.key, self.excused.len()))
        });
        self.reduce("").map(|own| own.key).into_iter().chain(partial).collect()
    }

    /// The one of those that has a result, or else the first.
    pub(crate) fn reduce_key(&self) -> Option<String> {
        self.reduce_keys().into_iter().min_by_key(|key| self.get(key).is_none())
    }

    /// The result of that step.
    pub(crate) fn reduced(&self) -> Option<&Rc<Stored>> {
        self.get(&self.reduce_key()?)
    }

    /// A key without the image, and so the same on every cluster. The reduce step has one once all tasks have results.
    pub(crate) fn portable_key(&self, task: Option<&Task>) -> Option<String> {
        let plan = self.plan;
        if let Some(task) = task {
            return Some(plan.portable_key(task));
        }
        let recipe = plan.reduce_recipe()?;
        let parts =
            plan.tasks.iter().map(|task| Some(digest([&plan.portable_key(task), &self.of(task)?.workflow])));
        Some(digest([recipe, digest(&plan.entrypoint), digest(parts.collect::<Option<Vec<_>>>()?)]))
    }
}
