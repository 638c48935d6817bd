//! Why tasks run that had a result in the output directory.

use super::names::some;
use crate::output::notes;
use crate::output::origins::Record;
use crate::plan::Results;
use crate::plan::basis::name_of;
use crate::plan::layout::{BATCHES, PARTS};
use crate::plan::parts::Parts;
use crate::run::Run;
use anyhow::Result;
use gaggle_client_base::volume::printable;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Reason<'a> {
    /// With the earlier one.
    Recipe(&'a str),
    Input,
    Name,
}

/// `before` is what the earlier runs have recorded. This run's parts are kept for the next.
pub(crate) async fn explain(run: &Run<'_>, results: &RefCell<Results<'_>>, before: &Record) -> Result<()> {
    let Run { spec, plan, events, volume, .. } = run;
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
        outdated.entry(reason).or_default().push(item);
    }
    let note = |recipe: &str| volume.root.join(BATCHES).join(recipe).join(PARTS);
    let parts = Parts::of(&spec.program, plan);
    for (reason, items) in outdated {
        let why = match reason {
            Reason::Recipe(recipe) => {
                let earlier = notes::read::<Parts>(run, &note(recipe)).await;
                let changed = earlier.and_then(|earlier| some(parts.changed_since(&earlier).iter()));
                changed.unwrap_or_else(|| "the command or its environment".into()) + " changed"
            }
            Reason::Input => format!("the input changed ({})", some(items.iter()).unwrap_or_default()),
            Reason::Name => "the results have other names now; --relative-to DIR keeps them fixed".into(),
        };
        events.note(format!("{} outdated: {why}", plan.count(items.len())));
    }
    if before.values().all(|origin| origin.recipe.as_ref() != Some(&plan.recipe)) {
        notes::write(run, &note(&plan.recipe), &parts).await?;
    }
    Ok(())
}
