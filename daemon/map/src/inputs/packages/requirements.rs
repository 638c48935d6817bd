//! pip's requirements files. uv checks the versions; this finds what cannot work on another machine.

use super::list::{List, PYPROJECT, is_among, place, place_of, read_text};
use super::logins;
use super::mirrors::UvIndex;
use crate::spec::Requirement;
use anyhow::{Context, Result, bail, ensure};
use std::path::Path;

/// Of files that include each other.
const MAX_DEPTH: usize = 16;
/// What `pip freeze` lists on Windows, on macOS, or by a bug of Debian's, and Linux has no build of.
const FOREIGN: &str = "pywin32 pypiwin32 pywinpty windows-curses wmi winrt-* twisted-iocpsupport tensorflow-intel \
    pyobjc* tensorflow-macos tensorflow-metal pkg-resources";
pub(super) const LOCAL: &str = "the nodes cannot install from a path on this computer; name the package and its version, as \
    `pip list --format=freeze` does, or pass your own code with --include";

#[derive(Clone, Copy)]
enum Role {
    Requirement,
    Constraint,
}

pub(super) fn read(list: &mut List<'_>, file: &Path, text: &str) -> Result<()> {
    read_lines(list, file, text, (Role::Requirement, 0))
}

/// One line of a list in another format.
pub(super) fn add(list: &mut List<'_>, file: &Path, line: &str, place: String) -> Result<()> {
    add_line(list, file, (line, &place), (Role::Requirement, 0)).context(place.clone())
}

/// The `[[tool.uv.index]]` entries of a file with this text.
pub(super) fn add_indexes(list: &mut List<'_>, file: &Path, text: &str, indexes: &[UvIndex]) -> Result<()> {
    indexes.iter().try_for_each(|index| {
        let option = if index.default { "--index-url" } else { "--extra-index-url" };
        add(list, file, &format!("{option} {}", index.url), place_of(file, text, &index.url))
    })
}

/// A requirement's normalized name, its extras, and the rest.
pub(super) fn split(text: &str) -> (String, &str, &str) {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c)).unwrap_or(text.len());
    let (name, rest) = text.split_at(end);
    let (extras, rest) =
        rest.trim().strip_prefix('[').and_then(|rest| rest.split_once(']')).unwrap_or(("", rest));
    (name.to_lowercase().replace(['_', '.'], "-"), extras, rest.trim())
}

fn read_lines(list: &mut List<'_>, file: &Path, text: &str, within: (Role, usize)) -> Result<()> {
    let mut lines = text.lines().map(without_comment).enumerate();
    while let Some((index, line)) = lines.next() {
        let mut line = line.to_owned();
        while line.ends_with('\\') {
            line.pop();
            line.extend(lines.next().map(|(_, next)| next));
        }
        let place = place(file, index);
        add_line(list, file, (&line, &place), within).context(place.clone())?;
    }
    Ok(())
}

fn without_comment(line: &str) -> &str {
    let starts = |at: &usize| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    line[..line.match_indices('#').map(|(at, _)| at).find(starts).unwrap_or(line.len())].trim_end()
}

/// Replaces each `${NAME}`, as pip does.
fn expand(list: &List<'_>, line: &str) -> Result<String> {
    let mut parts = line.split("${");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once('}').context("a ${ is not closed")?;
        expanded += &(list.variables)(name).with_context(|| format!("the variable {name} is not set"))?;
        expanded += rest;
    }
    Ok(expanded)
}

fn add_line(
    list: &mut List<'_>,
    file: &Path,
    (line, place): (&str, &str),
    (role, depth): (Role, usize),
) -> Result<()> {
    let line = Vec::from_iter(expand(list, line)?.split_whitespace().map(str::to_owned)).join(" ");
    let line = logins::strip(&line, &mut list.packages.logins);
    let (option, value) = match line.as_bytes() {
        [] => return Ok(()),
        [b'-', b'-', ..] => line.split_once([' ', '=']).unwrap_or((&line, "")),
        [b'-', letter, ..] if letter.is_ascii() => line.split_at(2),
        _ => return add_requirement(list, file, (&line, place), role),
    };
    let value = value.trim_matches([' ', '"', '\'']);
    let role = match option {
        "-r" | "--requirement" => role,
        "-c" | "--constraint" => Role::Constraint,
        // No task can edit it.
        "-e" | "--editable" => return add_requirement(list, file, (value, place), role),
        "-i" | "--index-url" | "--extra-index-url" | "-f" | "--find-links" => {
            ensure!(is_remote(value), LOCAL);
            list.packages.options.push(format!("{option} {value}"));
            return Ok(());
        }
        "--no-index" | "--no-binary" | "--only-binary" | "--pre" | "--trusted-host" => {
            list.packages.options.push(format!("{option} {value}").trim_end().into());
            return Ok(());
        }
        "--prefer-binary" => {
            bail!(
                "uv lacks {option}, and could choose other versions than pip; remove it, or write --only-binary :all:"
            )
        }
        "--require-hashes" => {
            list.warnings.push(format!("{option} has no effect"));
            return Ok(());
        }
        _ => bail!("the option {option} is not supported; remove it"),
    };
    ensure!(!value.contains("://"), "a list cannot be read from an address; download it, and name the file");
    ensure!(depth < MAX_DEPTH, "the lists include each other");
    let other = file.with_file_name(value.replace('\\', "/"));
    read_lines(list, &other, &read_text(&other)?, (role, depth + 1))
}

fn is_remote(text: &str) -> bool {
    text.contains("://") && !text.contains("file://")
}

fn add_requirement(list: &mut List<'_>, file: &Path, (text, place): (&str, &str), role: Role) -> Result<()> {
    let (name, extras, rest) = split(text);
    let own = file.with_file_name(PYPROJECT);
    if text.starts_with('.') && name == "-" && matches!(rest, "" | "/") && own != file && own.is_file() {
        list.projects.push((own, extras.into()));
        return Ok(());
    }
    if !is_remote(text) {
        let is_archive = [".whl", ".zip", ".tar.gz"].iter().any(|suffix| text.ends_with(suffix));
        let is_path = text.starts_with(['.', '/', '~']) || rest.starts_with(['/', '\\', ':']);
        ensure!(
            text != "@EXPLICIT",
            "this is a list of conda's; write it with `conda env export > environment.yml`"
        );
        ensure!(!(is_archive || is_path || rest.starts_with('@')), LOCAL);
        ensure!(
            !rest.starts_with('=') || rest.starts_with("=="),
            "pip writes a version as NAME==VERSION. For a list of conda's, use `conda env export > environment.yml`"
        );
        let is_valid = rest.is_empty()
            || rest.starts_with(['=', '<', '>', '!', '~', ';', '('])
            || rest.starts_with("--");
        ensure!(
            is_valid && !name.is_empty(),
            "{text:?} is no requirement; write one a line, as NAME or NAME==VERSION, or use `pip freeze`"
        );
    }
    match role {
        Role::Constraint => list.packages.constraints.push(text.into()),
        Role::Requirement if is_among(&name, FOREIGN) && !rest.contains(';') => list.foreign.push(name),
        Role::Requirement => {
            list.packages.pip.push(Requirement { name, text: text.into(), place: place.into() })
        }
    }
    Ok(())
}
