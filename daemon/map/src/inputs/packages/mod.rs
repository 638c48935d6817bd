//! `--packages`: finding and reading the list of what is installed for the tasks.

mod conda;
mod list;
mod logins;
pub(crate) mod mirrors;
mod modules;
mod requirements;
mod script;
#[cfg(test)]
mod tests;

use super::includes;
use crate::event::Events;
use crate::spec::{Format, Packages, Program, Software};
use anyhow::{Context, Result, bail, ensure};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::volume::printable;
use list::{List, Variables, read_text};
use std::path::{Path, PathBuf};

/// Sets the program's packages: those of `--packages`, or without `--image` those in the header of its script.
pub(crate) fn attach(program: &mut Program, software: &Software, events: &Events) -> Result<()> {
    let scripts = local_scripts(program, program.command.iter().chain(&program.reduce));
    let file = match &software.packages {
        Some(file) => file.clone(),
        None if software.has_image => {
            let has_options = software.python.is_some() || software.lock.is_some() || software.updates_lock;
            let advice = "with --image, name the list or the script with --packages";
            ensure!(
                !has_options,
                Usage(format!("--python, --lock and --update-lock need packages; {advice}"))
            );
            return Ok(());
        }
        None => with_header(&scripts)?,
    };
    ensure!(
        program.command[0] != "uv" || software.has_image,
        Usage(
            "the packages are installed before the tasks start; write `python` in place of `uv run`".into()
        )
    );
    let mut packages = read(&file, &|name| std::env::var(name).ok(), events)?;
    if let Some(version) = &software.python {
        let refusal = format!("--python does not apply to {}; add python={version} to it", printable(&file));
        ensure!(packages.format != Format::Conda, Usage(refusal));
        let own = packages.python.map(|range| format!(",{range}")).unwrap_or_default();
        packages.python = Some(format!("=={version}.*{own}"));
    }
    program.packages = Some(packages);
    // No image can have the script.
    if !software.has_image {
        let needed = |mut scripts: Vec<PathBuf>| {
            scripts.retain(|script| script.file_name() == Some(script.as_ref()));
            let mut found = modules::with_imports(".".as_ref(), scripts);
            // An included file of that name comes first, wherever it is from.
            found.retain(|path| includes::source_of(program, path).is_none());
            found
        };
        let of_tasks = needed(local_scripts(program, program.command.iter()));
        let is_for_tasks = |path: &PathBuf| {
            of_tasks.contains(path)
                || program.include.iter().any(|given| includes::name_inside(given).starts_with(path))
        };
        let (mut found, of_reduce): (Vec<_>, _) = needed(scripts).into_iter().partition(is_for_tasks);
        program.include.append(&mut found);
        program.reduce_include = of_reduce;
    }
    Ok(())
}

/// The local Python files that these words name, as an included file or by their paths.
fn local_scripts<'a>(program: &Program, words: impl Iterator<Item = &'a String>) -> Vec<PathBuf> {
    let words = words.flat_map(|word| word.split_whitespace());
    let mut scripts = Vec::new();
    for word in
        words.filter(|word| word.ends_with(".py")).map(|word| Path::new(word.trim_start_matches("./")))
    {
        let found = includes::source_of(program, word)
            .into_iter()
            .chain([word.to_owned()])
            .find(|path| path.is_file());
        scripts.extend(found.filter(|path| !scripts.contains(path)));
    }
    scripts
}

/// The first is the one that the command runs.
fn with_header(scripts: &[PathBuf]) -> Result<PathBuf> {
    for script in scripts {
        if script::has_header(&read_text(script)?) {
            return Ok(script.clone());
        }
    }
    let header = scripts.first().map_or("a Python script".into(), |script| printable(script));
    bail!(Usage(format!(
        "say which software the tasks need: pass --packages requirements.txt or environment.yml, give {header} a \
         `# /// script` header, or pass --image NAME"
    )))
}

fn read(file: &Path, variables: Variables<'_>, events: &Events) -> Result<Packages> {
    let name = file.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let text = read_text(file)?;
    let format = match name.rsplit('.').next() {
        Some("yml" | "yaml") => Format::Conda,
        Some("py") => Format::Script,
        Some("toml" | "lock") => bail!(Usage(format!(
            "--packages cannot read {}; export it as a requirements.txt or an environment.yml, as with `uv export \
             --no-emit-project`. A lock of gaggle goes to --lock",
            printable(file)
        ))),
        _ if script::has_header(&text) => Format::Script,
        _ if text.lines().any(|line| line.trim_end() == "dependencies:") => Format::Conda,
        _ => Format::Requirements,
    };
    let mut list = List::new(Packages { file: file.into(), format, ..Packages::default() }, variables);
    let read = match format {
        Format::Requirements => requirements::read(&mut list, file, &text),
        Format::Conda => conda::read(&mut list, file, &text),
        Format::Script => script::read(&mut list, file, &text),
    };
    read.map_err(|error| Usage(format!("{error:#}"))).context("cannot read the packages")?;
    Ok(list.finish(events))
}
