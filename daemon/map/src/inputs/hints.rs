//! Refuses a command line that could give a result which the user does not mean. Pure.

use crate::event::Events;
use crate::plan::layout::REDUCED;
use crate::plan::selection::{BYTES_PER_ARGUMENT, MAX_ARGUMENT_BYTES};
use crate::plan::{Command, Input, Item};
use crate::spec::{Spec, Values};
use gaggle_client_base::volume::printable;
use std::collections::HashMap;

pub(super) fn check(spec: &Spec, command: &Command, items: &[Item], events: &Events) -> Result<(), String> {
    too_many_arguments(command, items).into_iter().for_each(|warning| events.warn(warning));
    let refusal =
        dashed_range(spec).or_else(|| equal_names(command, items)).or_else(|| reduced_with_parts(items));
    refusal.map_or(Ok(()), Err)
}

fn dashed_range(spec: &Spec) -> Option<String> {
    spec.sources.params.iter().find_map(|param| {
        let Values::Given(values) = &param.values else { return None };
        let [value] = values.as_slice() else { return None };
        let (first, last) = value.split_once('-')?;
        let name = &param.name;
        let is_range = first.parse::<u64>().ok()? < last.parse::<u64>().ok()?;
        is_range.then(|| format!("--param {name}={value} is ambiguous; for a range, write {name}={first}..{last}, and for this one value use --params"))
    })
}

/// Only the reduce step sees the results of two tasks together.
fn equal_names(command: &Command, items: &[Item]) -> Option<String> {
    command.reduce.as_ref()?;
    let mut owners = HashMap::new();
    items.iter().find_map(|item| {
        let name = command.path_inside(&item.result);
        let other = owners.insert(name.clone(), item)?;
        Some(format!(
            "--reduce would see both {other} and {item} as {}; rename one, or pass \
             paths as arguments: sh -c 'program \"$1\"' sh {{input}}",
            printable(&name)
        ))
    })
}

fn reduced_with_parts(items: &[Item]) -> Option<String> {
    let is_reduced = |input: &&Input| input.name().to_string_lossy().split('.').next() == Some(REDUCED);
    let mut inputs = items.iter().filter_map(|item| item.input.as_deref());
    let reduced = inputs.clone().find(is_reduced)?;
    let directory = reduced.origin.parent()?;
    let part = inputs.find(|input| !is_reduced(input) && input.origin.starts_with(directory))?;
    Some(format!(
        "{reduced} looks like the --reduce of other inputs, such as {part}, which would count twice; leave it out, or rename it"
    ))
}

/// The shell's own commands, such as `for`, take any number.
fn too_many_arguments(command: &Command, items: &[Item]) -> Option<String> {
    let placeholder = command.selections().into_iter().find(|selection| !selection.is_file)?.placeholder;
    let bytes: usize = items.iter().map(|item| item.result.as_os_str().len() + BYTES_PER_ARGUMENT).sum();
    (bytes > MAX_ARGUMENT_BYTES).then(|| {
        format!(
            "{} results may be too many for a program's arguments; in --reduce, replace {placeholder} by a list, as in \
             'hadd {{output}} @{{inputs-file}}'",
            items.len()
        )
    })
}
