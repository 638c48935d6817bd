//! Why tasks run that had a result in the output directory.

use super::names::some;
use crate::output::notes;
use crate::output::origins::Record;
use crate::plan::basis::name_of;
use crate::plan::layout::{BATCHES, PARTS};
use crate::plan::parts::Parts;
use crate::plan::{Results, Task};
use crate::run::Run;
use crate::store::Location;
use anyhow::Result;
use gaggle_client_base::volume::printable;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};

const INPUT_CHANGED: &str = "the input changed";

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Reason<'a> {
    /// With the earlier one.
    Recipe(&'a str),
    Input,
    Name,
}

/// `before` is what the earlier runs have recorded. This run's parts are kept for the next.
pub(crate) async fn explain(run: &Run<'_>, results: &RefCell<Results<'_>>, before: &Record) -> Result<()> {
    let Run { spec, plan, events, .. } = run;
    for (why, tasks) in reasons(run, results, before).await {
        let names = some(tasks.iter().map(|task| &task.item)).filter(|_| why == INPUT_CHANGED);
        let names = names.map(|names| format!(" ({names})")).unwrap_or_default();
        events.note(format!("{} outdated: {why}{names}", plan.count(tasks.len())));
    }
    if before.values().all(|origin| origin.recipe.as_ref() != Some(&plan.recipe)) {
        notes::write(run, &parts_of(run, &plan.recipe), &Parts::of(&spec.program, plan)).await?;
    }
    Ok(())
}

fn parts_of(run: &Run<'_>, recipe: &str) -> Location {
    run.volume.root.join(BATCHES).join(recipe).join(PARTS)
}

/// Each reason, with the tasks that it has outdated.
pub(crate) async fn reasons<'a>(
    run: &Run<'a>,
    results: &RefCell<Results<'_>>,
    before: &Record,
) -> Vec<(String, Vec<&'a Task>)> {
    let Run { spec, plan, .. } = *run;
    let inputs: HashSet<_> = before.values().map(|origin| &origin.input).collect();
    let mut outdated = BTreeMap::<_, Vec<_>>::new();
    for task in plan.tasks.iter().filter(|task| !spec.policy.force && results.borrow().of(task).is_none()) {
        let item = &task.item;
        let is_known = || item.input.as_ref().is_some_and(|input| inputs.contains(&printable(&input.origin)));
        let reason = match before.get(&name_of(Some(item))).map(|origin| (&origin.recipe, &origin.content)) {
            Some((Some(recipe), _)) if *recipe != plan.recipe => Reason::Recipe(recipe),
            Some((_, Some(content))) if *content != task.content => Reason::Input,
            None if item.values.is_empty() && is_known() => Reason::Name,
            _ => continue,
        };
        outdated.entry(reason).or_default().push(task);
    }
    let parts = Parts::of(&spec.program, plan);
    let mut reasons = Vec::new();
    for (reason, tasks) in outdated {
        let why = match reason {
            Reason::Recipe(recipe) => {
                let earlier = notes::read::<Parts>(run, &parts_of(run, recipe)).await;
                let changed = earlier.and_then(|earlier| some(parts.changed_since(&earlier).iter()));
                changed.unwrap_or_else(|| "the command or its environment".into()) + " changed"
            }
            Reason::Input => INPUT_CHANGED.into(),
            Reason::Name => "the results have other names now; --relative-to DIR keeps them fixed".into(),
        };
        reasons.push((why, tasks));
    }
    reasons
}
