//! What may be wrong with results whose commands have succeeded. Only the user can know, so each kind is said once.

use super::names::some;
use crate::event::Events;
use crate::plan::{Mark, Results, Step, Stored, files};
use gaggle_base::listing;

/// Also of the results that were up to date.
pub(super) fn report(results: &Results<'_>, events: &Events) {
    let plan = results.plan;
    let all = plan.tasks.iter().filter_map(|task| results.of(task)).chain(results.reduced());
    let marked = |mark| {
        let marked = all.clone().filter(|stored| results.facts(stored).is_some_and(|facts| facts.has(mark)));
        some(marked.map(|stored| plan.describe(&stored.key)))
    };
    if let Some(names) = marked(Mark::WroteErrors) {
        events.note(format!("{names} succeeded, but wrote to standard error; --logs DIR saves the logs"));
    }
    if let Some(names) = marked(Mark::LostProcess) {
        events.warn(format!(
            "{names} succeeded, but lost a process for lack of memory; if the result needs it, pass --force and more --memory"
        ));
    }
    if let Some(names) = marked(Mark::FoundFiles) {
        events.warn(format!(
            "{names} ran in a batch whose earlier tasks had left files, as in the working directory or /tmp; if the \
             command reads those, repeat it without --batch. --clean-workdir clears the working directory"
        ));
    }
    report_contents(results, events);
}

fn report_contents(results: &Results<'_>, events: &Events) {
    let done = results.plan.tasks.iter().filter_map(|task| Some((task, results.of(task)?)));
    let is_empty = |task, stored: &Stored| {
        files(task, stored).all(|(entry, _)| entry.kind == listing::Kind::Directory || entry.size == 0)
    };
    let advice = ". Standard output is the result; a program that writes a file must write it to {output}";
    let advice = |step| if results.plan.command.writes_output(step) { "" } else { advice };
    let empty = done.filter(|(task, stored)| is_empty(Some(task), stored));
    if let Some(names) = some(empty.map(|(task, _)| &task.item)) {
        events.warn(format!("an empty result for {names}{}", advice(Step::Map)));
    }
    if results.reduced().is_some_and(|stored| is_empty(None, stored)) {
        events.warn(format!("an empty result for --reduce{}", advice(Step::Reduce)));
    }
}
