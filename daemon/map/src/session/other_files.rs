//! A task sees the whole volume of its inputs, and may read files that are not in its key. Which ones is unknown, so a run
//! warns of all that have changed since its results were made.

use super::cache::Cache;
use crate::plan::{Survey, Task, Work};
use crate::report::names::some;
use crate::run::Run;
use crate::store::surveys::{self, MAX_DIRECTORIES, MAX_ENTRIES};
use anyhow::Result;
use gaggle_client_base::volume::{path_of, printable};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::Path;

pub(crate) struct OtherFiles<'a> {
    run: &'a Run<'a>,
    cache: &'a Cache<'a>,
    /// The inputs of tasks that had a result at the start. Their change was reported by the run that made it.
    settled: RefCell<HashSet<(&'a str, &'a Path)>>,
}

impl<'a> OtherFiles<'a> {
    pub(crate) fn new(run: &'a Run<'a>, cache: &'a Cache<'a>) -> Self {
        Self { run, cache, settled: RefCell::default() }
    }

    fn sees_a_volume(&self, task: &Task) -> bool {
        let Run { spec, plan, .. } = self.run;
        !spec.sources.ignores_other_files
            && plan.in_volumes(Some(task)).chain(plan.in_volumes(None)).next().is_some()
    }

    /// Comes before any task is run.
    pub(crate) fn note_finished(&self) {
        let plan = self.run.plan;
        let results = self.cache.results.borrow();
        let finished = plan.tasks.iter().filter(|task| results.of(task).is_some());
        let files = finished.flat_map(|task| plan.in_volumes(Some(task)));
        self.settled.replace(files.map(|file| (&*file.volume, &*file.path)).collect());
    }

    /// Comes before the work is submitted.
    pub(crate) async fn record(&self, work: &Work<'_>) -> Result<()> {
        let Run { plan, volume, .. } = self.run;
        if !work.groups.iter().flatten().any(|task| self.sees_a_volume(task)) {
            return Ok(());
        }
        surveys::write(volume, &work.name, &surveys::take(volume, plan.all_in_volumes()).await.0).await
    }

    /// The results stand even if the check fails.
    pub(crate) async fn warn(&self) {
        if let Err(error) = self.check().await {
            self.run.events.warn(format!(
                "cannot check whether other files in the inputs' volumes have changed: {error:#}"
            ));
        }
    }

    async fn check(&self) -> Result<()> {
        let Run { plan, volume, events, .. } = self.run;
        let mut counts = BTreeMap::<_, usize>::new();
        for (task, stored) in self.cache.results.borrow().deliveries() {
            if task.is_some_and(|task| self.sees_a_volume(task)) && stored.local.is_none() {
                *counts.entry(stored.workflow.clone()).or_default() += 1;
            }
        }
        if counts.is_empty() {
            return Ok(());
        }
        let (now, partial) = surveys::take(volume, plan.all_in_volumes()).await;
        for name in partial {
            events.note(format!(
                "only a part of {name} is checked for changes of files that this command does not name: it has over \
                 {MAX_DIRECTORIES} directories or {MAX_ENTRIES} files, or some that cannot be listed"
            ));
        }
        let recorded = surveys::names(volume).await?;
        let mut changed = BTreeSet::new();
        let mut doubtful = 0;
        for (submission, count) in counts {
            let tasks = plan.count(count);
            if !recorded.contains(&submission) {
                let others = "files that this command does not name";
                events.note(format!("for {tasks} of {submission}, {others} are checked only from now on"));
                if volume.store.is_writable().await? {
                    surveys::write(volume, &submission, &now).await?;
                }
                continue;
            }
            match surveys::read(volume, &submission).await {
                Ok(then) => {
                    let names = self.changes(&then, &now);
                    doubtful += if names.is_empty() { 0 } else { count };
                    changed.extend(names);
                }
                Err(error) => events
                    .warn(format!("cannot check whether other files of {tasks} have changed: {error:#}")),
            }
        }
        if let Some(names) = some(changed.iter()) {
            events.warn(format!(
                "{names} changed after the results of {} were begun. If the command reads such a file, those results are \
                 outdated: name it with --companion, --input-column or --reference, or pass --force. If not, pass \
                 --ignore-other-files",
                plan.count(doubtful)
            ));
        }
        Ok(())
    }

    fn changes(&self, then: &Survey, now: &Survey) -> Vec<String> {
        let settled = self.settled.borrow();
        let paths = then.changes(now).into_iter().map(|(volume, path)| (volume, path_of(&path)));
        let paths =
            paths.filter(|(volume, path)| !path.ancestors().any(|top| settled.contains(&(*volume, top))));
        paths.map(|(volume, path)| format!("{volume}:{}", printable(&path))).collect()
    }
}
