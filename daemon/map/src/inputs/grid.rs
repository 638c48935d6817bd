//! Inputs times table rows times parameter values: what each task is about, and the name of its result.

use super::base::{self, Outside};
use super::files::{self, Finder};
use super::rows::{self, INPUT};
use super::table::{self, Row, Table};
use super::{companions, hints};
use crate::event::Events;
use crate::plan::{Command, Input, Item, Source, digest, repeated};
use crate::spec::{MAX_TASKS, Spec, Values};
use anyhow::{Context, Result, bail, ensure};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::file::{read_file, source_name};
use gaggle_client_base::volume::printable;
use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Characters of one value, and bytes of all, in a result's name.
const MAX_VALUE_CHARS: usize = 40;
const MAX_SUFFIX_BYTES: usize = 120;

/// Reads the lists and the table. Also returns the references.
pub(crate) async fn gather(finder: Finder<'_>) -> Result<(Command, Vec<Item>, Vec<Arc<Input>>)> {
    let Finder { spec, events, .. } = finder;
    let sources = &spec.sources;
    let read = |path: &PathBuf| table::parse(&read_file(path)?).with_context(|| source_name(path));
    let table = sources.table.as_ref().map(read).transpose()?;
    let table = table.unwrap_or_else(|| Table { columns: Vec::new(), rows: vec![Row::default()] });
    let mut files = sources.files.iter().map(|file| files::locate(file)).collect::<Result<Vec<_>>>()?;
    if let Some(list) = &sources.list {
        files.extend(files::read_list(list, |line| files::locate(line.as_ref()))?);
    }
    let command = command(spec, &table, !files.is_empty(), events).map_err(Usage)?;
    let columns = rows::locate(spec, &table)?;
    let references =
        spec.program.references.iter().map(|path| files::locate(path)).collect::<Result<Vec<_>>>()?;
    let has_inputs = !files.is_empty() || !columns.is_empty();
    ensure!(has_inputs || sources.companions.is_empty(), Usage("--companion needs input files".into()));
    ensure!(has_inputs || sources.base.is_none(), Usage("--relative-to needs input files".into()));
    finder
        .mount(
            files
                .iter()
                .chain(&references)
                .chain(columns.iter().flat_map(|(_, named)| named).map(|(_, named)| named)),
        )
        .await?;
    let references = finder.resolve(references).await?.into_iter().map(|(_, input)| input.into()).collect();
    let mut axes = vec![rows::items(finder, &table, &command, columns).await?];
    if !files.is_empty() {
        let item = |(_, input): (_, Input)| Item { input: Some(input.into()), ..Item::default() };
        let mut inputs = finder.resolve(files).await?;
        base::apply(sources.base.as_deref(), &mut inputs, Outside::Refused)?;
        axes.insert(0, inputs.into_iter().map(item).collect());
    }
    for param in &sources.params {
        let name = Arc::<str>::from(param.name.as_str());
        let values = match &param.values {
            Values::Given(values) => values.clone().into_iter(),
            Values::InFile(file) => files::read_list(file, |line| Ok(line.to_owned()))?.into_iter(),
        };
        let item = |value| Item { values: vec![(name.clone(), value)], ..Item::default() };
        axes.push(values.map(item).collect());
    }
    let mut items = product(axes, events)?;
    companions::add(finder, &mut items).await?;
    items.iter().try_for_each(|item| command.check(item)).map_err(Usage)?;
    hints::check(spec, &command, &items, events).map_err(Usage)?;
    Ok((command, items, references))
}

fn command(spec: &Spec, table: &Table, has_files: bool, events: &Events) -> Result<Command, String> {
    let params = spec.sources.params.iter().map(|param| param.name.as_str());
    let has_column = table.columns.iter().any(|column| column == INPUT);
    if has_column && has_files {
        return Err("the table has the column \"input\", so name no other input files".into());
    }
    let columns = table.columns.iter().filter(|column| *column != INPUT).map(String::as_str);
    let names: Vec<_> = columns.clone().chain(params.clone()).collect();
    if let Some(name) = repeated([INPUT, "inputs", "output"].iter().chain(&names)) {
        return Err(format!("{{{name}}} has a meaning already; give the parameter or column another name"));
    }
    let input_columns = &spec.sources.input_columns;
    if let Some(name) = input_columns.iter().find(|name| !table.columns.contains(name)) {
        let all = printable(table.columns.join(", ").as_ref());
        return Err(format!("--input-column {name:?} is none of the table's columns ({all})"));
    }
    let near = table.columns.iter().find(|column| resembles(column, INPUT) && !has_column && !has_files);
    let command = Command::parse(spec, &names, has_column || has_files).map_err(|why| match near {
        Some(column) => {
            format!("{why}; if the table's column {column:?} has the input files, rename it to {INPUT:?}")
        }
        None => why,
    })?;
    if let Some(name) = params.clone().find(|name| !command.uses(name)) {
        return Err(format!("the command does not use {{{name}}}, so its tasks would all do the same"));
    }
    let (used, unused): (Vec<_>, Vec<_>) =
        columns.partition(|column| command.uses(column) || input_columns.iter().any(|name| name == column));
    let listed = printable(unused.join(", ").as_ref());
    // Without parameters, most braces belong to a script. With them, a name may be that of a forgotten one.
    let is_suspect = |name: &&str| {
        !names.is_empty() && *name != "print" || resembles(name, INPUT) || resembles(name, "output")
    };
    match command.unknown_placeholders(&names).find(is_suspect) {
        Some(name) => {
            let what = match (names.is_empty(), unused.is_empty()) {
                (true, _) => "neither {input} nor {output}".into(),
                (false, true) => "no parameter".into(),
                (false, false) => format!("none of the table's columns ({listed})"),
            };
            return Err(format!("{{{name}}} is {what}; if it is no placeholder, write {{ {name} }}"));
        }
        None if unused.is_empty() => {}
        None if !has_column && used.is_empty() => {
            let advice = "its first line must name them, for use as {NAME}";
            return Err(format!("the command uses none of the table's columns ({listed}); {advice}"));
        }
        None => events.note(format!("the command does not use these columns: {listed}")),
    }
    Ok(command)
}

fn resembles(typed: &str, name: &str) -> bool {
    strsim::osa_distance(&typed.to_lowercase(), name) <= 1
}

/// All combinations, the last axis varying fastest.
fn product(mut axes: Vec<Vec<Item>>, events: &Events) -> Result<Vec<Item>> {
    for axis in &mut axes {
        let mut seen = HashSet::new();
        axis.retain(|item| {
            let is_new =
                seen.insert((Vec::from_iter(item.inputs().map(Input::identity)), item.values.clone()));
            if !is_new {
                events.warn(format!("{item} is named more than once; it counts once"));
            }
            is_new
        });
    }
    let count = axes.iter().fold(1, |count: usize, axis| count.saturating_mul(axis.len()));
    let excess = format!("these are {count} tasks, and a run has at most {MAX_TASKS}");
    ensure!(count <= MAX_TASKS, Usage(excess + "; give each task more work"));
    let combine = |outer: &Item, inner: &Item| Item {
        input: outer.input.clone().or(inner.input.clone()),
        further: [outer.further.as_slice(), &inner.further].concat(),
        values: [outer.values.as_slice(), &inner.values].concat(),
        result: PathBuf::new(),
    };
    let mut items = axes.iter().fold(vec![Item::default()], |items, axis| {
        items.iter().flat_map(|outer| axis.iter().map(move |inner| combine(outer, inner))).collect()
    });
    let mut uses = HashMap::<PathBuf, usize>::new();
    items.iter().for_each(|item| *uses.entry(result_name(item, false)).or_default() += 1);
    let mut owners = HashMap::new();
    for item in &mut items {
        item.result = result_name(item, uses[&result_name(item, false)] > 1);
        if let Some(other) = owners.insert(item.result.clone(), item.to_string()) {
            let clash =
                format!("{other} and {item} would both give a result named {}", printable(&item.result));
            bail!(Usage(clash + "; run them separately"));
        }
    }
    refuse_nested(&items)?;
    Ok(items)
}

/// Such inputs come of a pattern like `data/**`, and the result of one would lie in that of the other.
fn refuse_nested(items: &[Item]) -> Result<()> {
    let inputs = items
        .iter()
        .filter_map(|item| item.input.as_deref())
        .filter(|input| !matches!(input.source, Source::Address(_)));
    let by_origin: HashMap<_, _> = inputs.clone().map(|input| (input.origin.as_path(), input)).collect();
    for input in inputs {
        if let Some(outer) = input.origin.ancestors().skip(1).find_map(|path| by_origin.get(path)) {
            bail!(Usage(format!(
                "{input} lies in {outer}, which is an input too; name the directory or its files"
            )));
        }
    }
    Ok(())
}

/// `a.root` and `seed=1` give `a_seed-1.root`. A hash stands for what a file name cannot show.
fn result_name(item: &Item, is_ambiguous: bool) -> PathBuf {
    let file = item.input.as_ref().map_or(Path::new(""), |input| &input.relative);
    if item.values.is_empty() {
        return file.into();
    }
    let is_kept = |c: char| c.is_alphanumeric() || "_.+-".contains(c);
    let shown =
        |text: &str| text.replace(|c| !is_kept(c), "_").chars().take(MAX_VALUE_CHARS).collect::<String>();
    let join = |show: &dyn Fn(&str) -> String| {
        let parts = item.values.iter().map(|(name, value)| format!("{}-{}", shown(name), show(value)));
        parts.collect::<Vec<_>>().join("_")
    };
    let mut suffix = join(&shown);
    suffix.truncate(suffix.floor_char_boundary(MAX_SUFFIX_BYTES));
    if is_ambiguous || suffix != join(&str::to_owned) {
        suffix += &format!("_{:.8}", digest(item.values.iter().map(|(_, value)| value)));
    }
    let stem = file.file_stem().map(|stem| [stem, "_".as_ref()]);
    let extension = file.extension().map(|extension| [".".as_ref(), extension]);
    let name = stem.into_iter().flatten().chain([suffix.as_ref()]).chain(extension.into_iter().flatten());
    file.with_file_name(name.collect::<OsString>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::silent;

    fn axis(name: &str, values: &[&str]) -> Vec<Item> {
        values
            .iter()
            .map(|value| Item { values: vec![(name.into(), (*value).into())], ..Item::default() })
            .collect()
    }

    fn results(axes: Vec<Vec<Item>>) -> Vec<String> {
        product(axes, &silent()).unwrap().iter().map(|item| item.result.display().to_string()).collect()
    }

    #[test]
    fn results_are_named_after_their_file_and_values() {
        assert_eq!(
            results(vec![axis("mass", &["1.5", "-2"]), axis("seed", &["01", "2", "01"])]),
            ["mass-1.5_seed-01", "mass-1.5_seed-2", "mass--2_seed-01", "mass--2_seed-2"]
        );
        let files::Named::Input(mut input) = files::locate("root://h/a.root".as_ref()).unwrap() else {
            panic!()
        };
        input.relative = "mc/a.root".into();
        let files = vec![Item { input: Some(input.into()), ..Item::default() }];
        assert_eq!(results(vec![files, axis("first", &["0"])]), ["mc/a_first-0.root"]);
    }

    #[test]
    fn any_values_give_distinct_plain_names() {
        let long = "é".repeat(300);
        let hard = ["a b", "a_b", "a/b", "../..", "", "1_y-2", "1", "2_y-1", &long, &long[2..]];
        let names = results(vec![axis("x", &hard), axis("y", &hard)]);
        assert_eq!(names.iter().collect::<HashSet<_>>().len(), hard.len() * hard.len());
        assert!(
            names.iter().all(|name| name.starts_with("x-") && !name.contains(['/', ' ']) && name.len() < 140)
        );
    }

    #[test]
    fn a_grid_that_is_too_large_is_refused_before_it_is_built() {
        let values: Vec<_> = (0..1000).map(|value| value.to_string()).collect();
        let wide = axis("x", &values.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(product(vec![wide; 9], &silent()).unwrap_err().to_string().contains("at most 100000"));
    }
}
