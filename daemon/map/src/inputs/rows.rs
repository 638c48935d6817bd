//! The rows of `--params` as tasks.

use super::base::{self, Outside};
use super::files::{self, Finder, Named};
use super::table::{Row, Table};
use crate::plan::{Command, Further, Item};
use crate::spec::Spec;
use anyhow::{Context, Result, ensure};
use gaggle_client_base::file::source_name;
use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

/// The column that holds `{input}`.
pub(crate) const INPUT: &str = "input";

/// The index of a column that holds inputs, and what each of its cells names.
pub(crate) type Column = (usize, Vec<Named>);

fn line(spec: &Spec, row: &Row) -> String {
    format!("{}: line {}", source_name(spec.sources.table.as_deref().unwrap_or("".as_ref())), row.line)
}

fn holds_inputs(spec: &Spec, name: &String) -> bool {
    name == INPUT || spec.sources.input_columns.contains(name)
}

pub(crate) fn locate(spec: &Spec, table: &Table) -> Result<Vec<Column>> {
    let columns = table.columns.iter().enumerate().filter(|(_, name)| holds_inputs(spec, name));
    let columns = columns.map(|(index, name)| {
        let locate = |row: &Row| {
            ensure!(
                !row.cells[index].is_empty(),
                "the cell of {name:?} is empty; give such rows a table of their own"
            );
            files::locate(row.cells[index].as_ref())
        };
        let named = table.rows.iter().map(|row| locate(row).with_context(|| line(spec, row)));
        Ok((index, named.collect::<Result<_>>()?))
    });
    columns.collect()
}

/// The columns whose values are in the names of results: those that the command uses as text. If that leaves rows equal,
/// the other columns of text are added, and then those of further inputs.
fn naming(spec: &Spec, table: &Table, command: &Command) -> Vec<usize> {
    let columns = |is_wanted: &dyn Fn(&String) -> bool| {
        Vec::from_iter((0..table.columns.len()).filter(|index| is_wanted(&table.columns[*index])))
    };
    let input = columns(&|name| name == INPUT);
    let tells_apart = |columns: &Vec<usize>| {
        let cells =
            |row: &Row| Vec::from_iter(columns.iter().chain(&input).map(|index| row.cells[*index].clone()));
        let has_name = !columns.is_empty() || !input.is_empty() || spec.sources.input_columns.is_empty();
        has_name && table.rows.iter().map(cells).collect::<HashSet<_>>().len() == table.rows.len()
    };
    let used = columns(&|name| !holds_inputs(spec, name) && command.uses(name));
    let text = columns(&|name| !holds_inputs(spec, name));
    [used, text].into_iter().find(tells_apart).unwrap_or_else(|| columns(&|name| name != INPUT))
}

/// Whether it is a number only without a decimal comma or separators of thousands.
fn is_local_number(cell: &str) -> bool {
    let separators = [',', '\u{a0}', '\u{202f}'];
    cell.contains(separators) && cell.replace(separators, "").replace(' ', "").parse::<f64>().is_ok()
}

fn warn_of_cells(Finder { spec, events, .. }: Finder<'_>, table: &Table, command: &Command) {
    let columns = table.columns.iter().enumerate();
    for (index, name) in columns.filter(|(_, name)| !holds_inputs(spec, name) && command.uses(name)) {
        // Such as a row of units or totals.
        if let Some(row) = table.rows.iter().find(|row| row.cells[index].is_empty()) {
            events.warn(format!("{}: the cell of {name:?} is empty", line(spec, row)));
        }
        if let Some(row) = table.rows.iter().find(|row| is_local_number(&row.cells[index])) {
            let cell = &row.cells[index];
            events.warn(format!(
                "{}: {name:?} is passed on as {cell}, and most programs need a number such as 1234.5",
                line(spec, row)
            ));
        }
        if table.rows.iter().all(|row| Path::new(&row.cells[index]).is_file()) {
            events.warn(format!(
                "the files in the column {name:?} are not uploaded; for that, pass --input-column {name:?}"
            ));
        }
    }
}

/// An item for each row, or for each file that its `input` matches.
pub(crate) async fn items(
    finder: Finder<'_>,
    table: &Table,
    command: &Command,
    columns: Vec<Column>,
) -> Result<Vec<Item>> {
    warn_of_cells(finder, table, command);
    let name_of = |index: usize| Arc::<str>::from(table.columns[index].as_str());
    let naming: Vec<_> =
        naming(finder.spec, table, command).into_iter().map(|index| (index, name_of(index))).collect();
    let item = |row: &Row| Item {
        values: naming.iter().map(|(index, name)| (name.clone(), row.cells[*index].clone())).collect(),
        ..Item::default()
    };
    let mut items: Vec<_> = table.rows.iter().map(item).collect();
    let mut main = None;
    for (index, named) in columns {
        let mut inputs = finder.resolve(named).await?;
        let name = name_of(index);
        let outside = if &*name == INPUT { Outside::Refused } else { Outside::Bare };
        base::apply(finder.spec.sources.base.as_deref(), &mut inputs, outside)?;
        if &*name == INPUT {
            main = Some(inputs);
            continue;
        }
        for (row, input) in inputs {
            let is_first = items[row].in_column(&name).is_none();
            ensure!(
                is_first,
                "{}: the cell of {name:?} matches several files; name one",
                line(finder.spec, &table.rows[row])
            );
            items[row].further.push(Further { column: Some(name.clone()), input: input.into() });
        }
    }
    let Some(main) = main else { return Ok(items) };
    Ok(main
        .into_iter()
        .map(|(row, input)| Item { input: Some(input.into()), ..items[row].clone() })
        .collect())
}
