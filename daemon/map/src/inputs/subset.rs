//! `--first` and `--shell`: some of the tasks, under the names that they have among all.

use super::files::{self, Named};
use crate::event::Events;
use crate::plan::{Command, Item};
use crate::spec::Sources;
use anyhow::Result;
use gaggle_client_base::failure::Usage;

pub(crate) fn narrow(
    sources: &Sources,
    command: &mut Command,
    items: &mut Vec<Item>,
    events: &Events,
) -> Result<()> {
    let total = items.len();
    if let Some(name) = &sources.shell {
        let unknown =
            || Usage(format!("--shell {name:?} names no task; the first one is {:?}", items[0].to_string()));
        let index = find(items, name).ok_or_else(unknown)?;
        *items = vec![items.swap_remove(index)];
    } else if let Some(count) = sources.first.map(|count| count as usize).filter(|count| *count < total) {
        items.truncate(count);
        // A reduced result of a part could be taken for that of the whole.
        let reduce = command.reduce.take().map_or("", |_| ", without --reduce");
        events.note(format!("trying {count} of {total} tasks{reduce}"));
    }
    Ok(())
}

/// The task of this name, or else the first with this input.
fn find(items: &[Item], name: &str) -> Option<usize> {
    let is_named =
        |item: &Item| item.to_string() == name || item.title() == name || item.result.as_os_str() == name;
    items.iter().position(is_named).or_else(|| {
        let Named::Input(given) = files::locate(name.as_ref()).ok()? else { return None };
        items.iter().position(|item| item.inputs().any(|input| input.identity() == given.identity()))
    })
}
