//! Finding and reading the list of what is installed for the tasks.

mod conda;
mod list;
mod logins;
pub(crate) mod mirrors;
mod pixi;
mod project;
mod pyproject;
mod requirements;
mod script;
mod source;
#[cfg(test)]
mod tests;

use super::includes;
use crate::event::Events;
use crate::spec::{Format, Packages, Program, Software};
use anyhow::{Context, Result, bail, ensure};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::volume::printable;
use gaggle_worker::paths::WORK;
use list::{List, Variables, read_text};
use std::path::{Path, PathBuf};

/// Sets the program's packages: those of `--packages`, or without `--image` those in the header of its script or of the project
/// in the current directory.
pub(crate) fn attach(program: &mut Program, software: &Software, events: &Events) -> Result<()> {
    let scripts = local_scripts(program, program.command.iter().chain(&program.reduce));
    let (file, is_found) = match &software.packages {
        Some(file) => (file.clone(), false),
        None if software.has_image => {
            let has_options = software.python.is_some() || software.lock.is_some() || software.updates_lock;
            let advice = "with --image, name the list or the script with --packages";
            ensure!(
                !has_options,
                Usage(format!("--python, --lock and --update-lock need packages; {advice}"))
            );
            return Ok(());
        }
        None => match with_header(&scripts)? {
            Some(script) => (script, false),
            None => (project::find_list("".as_ref(), events).ok_or_else(|| no_software(&scripts))?, true),
        },
    };
    ensure!(
        program.command[0] != "uv" || software.has_image,
        Usage(
            "the packages are installed before the tasks start; write `python` in place of `uv run`".into()
        )
    );
    let mut packages = read(&file, &|name| std::env::var(name).ok(), events)?;
    let has_conda = matches!(packages.format, Format::Conda | Format::Pixi);
    let mut python = software.python.clone();
    if let Some(version) = python.as_ref().filter(|_| has_conda) {
        bail!(Usage(format!("--python does not apply to {}; add python={version} to it", printable(&file))));
    }
    if is_found || packages.format == Format::Pyproject {
        let directory = file.parent().unwrap_or(&file);
        packages.source_root = packages.source_root.or_else(|| pyproject::source_root(directory));
        python = python.or_else(|| project::python(directory).filter(|_| !has_conda));
    }
    if let Some(version) = python {
        let own = packages.python.map(|range| format!(",{range}")).unwrap_or_default();
        packages.python = Some(format!("=={version}.*{own}"));
    }
    // An image has its own files, and its own `PYTHONPATH`.
    packages.source_root =
        packages.source_root.filter(|_| !software.has_image).and_then(|it| includes::inside(&it));
    if let Some(root) = &packages.source_root {
        let path = root.iter().fold(WORK.to_owned(), |path, name| format!("{path}/{}", name.display()));
        packages.variables.insert(0, format!("PYTHONPATH={path}"));
    }
    program.packages = Some(packages);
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
fn with_header(scripts: &[PathBuf]) -> Result<Option<PathBuf>> {
    for script in scripts {
        if script::has_header(&read_text(script)?) {
            return Ok(Some(script.clone()));
        }
    }
    Ok(None)
}

fn no_software(scripts: &[PathBuf]) -> Usage {
    let header = scripts.first().map_or("a Python script".into(), |script| printable(script));
    Usage(format!(
        "say which software the tasks need: run this in a directory with a pyproject.toml, environment.yml, pixi.toml or \
         requirements.txt, pass --packages requirements.txt for a list elsewhere, give {header} a `# /// script` header, or pass \
         --image NAME"
    ))
}

fn read(file: &Path, variables: Variables<'_>, events: &Events) -> Result<Packages> {
    let name = file.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let text = read_text(file)?;
    let format = match name.rsplit('.').next() {
        Some("yml" | "yaml") => Format::Conda,
        Some("py") => Format::Script,
        Some("toml") if name.starts_with("pixi") => Format::Pixi,
        Some("toml") => Format::Pyproject,
        Some("lock") => bail!(Usage(format!(
            "--packages cannot read {}; name the pyproject.toml, pixi.toml or environment.yml that it belongs to. A lock of \
             gaggle goes to --lock",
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
        Format::Pyproject => pyproject::read(&mut list, file, &text),
        Format::Pixi => pixi::read(&mut list, file, &text),
    };
    let read = read.and_then(|()| pyproject::add_named(&mut list));
    read.map_err(|error| Usage(format!("{error:#}"))).context("cannot read the packages")?;
    Ok(list.finish(events))
}
