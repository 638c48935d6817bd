//! The rows of `--params` as tasks.

use super::base::{self, Outside};
use super::files::{self, Finder, Named};
use super::table::{Row, Table};
use crate::plan::{Command, Further, Item};
use crate::spec::Spec;
use anyhow::{Context, Result, ensure};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::file::source_name;
use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

/// The column that holds `{input}`.
pub(crate) const INPUT: &str = "input";

/// The index of a column that holds inputs, and what its cells name, each after the index of its row.
pub(crate) type Column = (usize, Vec<(usize, Named)>);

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
                "the cell of {name:?} is empty; name its file, or remove the row"
            );
            files::locate(row.cells[index].as_ref())
        };
        // A row may lack a further input, as a single-end sample lacks its second file.
        let has_other = |row: &Row| {
            table
                .columns
                .iter()
                .zip(&row.cells)
                .any(|(name, cell)| holds_inputs(spec, name) && !cell.is_empty())
        };
        let rows = table.rows.iter().enumerate();
        let rows = rows.filter(|(_, row)| name == INPUT || !row.cells[index].is_empty() || !has_other(row));
        let named = rows.map(|(at, row)| anyhow::Ok((at, locate(row).with_context(|| line(spec, row))?)));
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

/// Whether it reads as a number with a decimal comma, or with separators of thousands. `1,2,3` does not.
fn is_local_number(cell: &str) -> bool {
    let separators = [',', '\u{a0}', '\u{202f}'];
    let are_thousands =
        cell.split(',').skip(1).all(|group| group.split('.').next().is_some_and(|it| it.len() == 3));
    cell.contains(separators)
        && (cell.matches(',').count() < 2 || are_thousands)
        && cell.replace(separators, "").replace(' ', "").parse::<f64>().is_ok()
}

/// Refuses cells that a program could take for another number, or for none.
fn check_cells(Finder { spec, events, .. }: Finder<'_>, table: &Table, command: &Command) -> Result<()> {
    let columns = table.columns.iter().enumerate();
    for (index, name) in columns.filter(|(_, name)| !holds_inputs(spec, name) && command.uses(name)) {
        let filled = table.rows.iter().map(|row| &row.cells[index]).filter(|cell| !cell.is_empty());
        // A column with other text holds names or lists.
        if filled.clone().count() > 0
            && filled.clone().all(|cell| cell.parse::<f64>().is_ok() || is_local_number(cell))
        {
            for row in &table.rows {
                let (cell, line) = (&row.cells[index], || line(spec, row));
                let advice = "fill it in, or remove the row";
                ensure!(
                    !cell.is_empty(),
                    Usage(format!("{}: the number in {name:?} is missing; {advice}", line()))
                );
                let advice = "write a number as 1234.5, and a list with another separator";
                ensure!(
                    !is_local_number(cell),
                    Usage(format!("{}: {cell} in {name:?} is ambiguous; {advice}", line()))
                );
            }
        }
        if table.rows.iter().all(|row| Path::new(&row.cells[index]).is_file()) {
            events.warn(format!(
                "the files in the column {name:?} are not uploaded; for that, pass --input-column {name:?}"
            ));
        }
    }
    Ok(())
}

/// An item for each row, or for each file that its `input` matches.
pub(crate) async fn items(
    finder: Finder<'_>,
    table: &Table,
    command: &Command,
    columns: Vec<Column>,
) -> Result<Vec<Item>> {
    check_cells(finder, table, command)?;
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
        let (rows, named): (Vec<_>, _) = named.into_iter().unzip();
        let mut inputs = finder.resolve(named).await?;
        inputs.iter_mut().for_each(|(at, _)| *at = rows[*at]);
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
