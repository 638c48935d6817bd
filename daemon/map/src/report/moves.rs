//! What a run has moved aside in a local directory, and what it has left there.

use super::names::some;
use crate::event::Events;
use crate::output::aside::Aside;
use gaggle_client_base::volume::printable;
use std::path::Path;

/// Names the files that were moved since the last call.
pub(crate) fn report(aside: &Aside, events: &Events) {
    for (to, were_unchanged, mut paths) in aside.take_moved() {
        paths.sort();
        let names = some(paths.iter().map(|path| printable(path))).unwrap_or_default();
        let to = printable(&to);
        match were_unchanged {
            true => events.note(format!("outdated results were moved to {to}: {names}")),
            false => {
                events.warn(format!("files that were edited, or are no results, were moved to {to}: {names}"))
            }
        }
    }
}

pub(crate) fn report_others(count: usize, output: &Path, events: &Events) {
    if count > 0 {
        let results = if count == 1 { "result" } else { "results" };
        events.note(format!("{} also has {count} {results} of other inputs or values", printable(output)));
    }
}
