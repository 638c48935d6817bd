//! What the readers of all formats collect.

use crate::event::Events;
use crate::spec::Packages;
use anyhow::{Context, Result, anyhow};
use gaggle_client_base::file::read_file;
use gaggle_client_base::volume::printable;
use gaggle_model::format::document::decode;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};

pub(super) const PYPROJECT: &str = "pyproject.toml";

/// Looks up a variable of the user's.
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) struct List<'a> {
    pub packages: Packages,
    pub variables: Variables<'a>,
    /// The packages that are left out, because they are not for Linux.
    pub foreign: Vec<String>,
    pub warnings: Vec<String>,
    /// The [`PYPROJECT`] files that lines such as `-e .` stand for, each with its extras, separated by commas.
    pub projects: Vec<(PathBuf, String)>,
}

impl<'a> List<'a> {
    pub(super) fn new(packages: Packages, variables: Variables<'a>) -> Self {
        Self { packages, variables, foreign: Vec::new(), warnings: Vec::new(), projects: Vec::new() }
    }

    pub(super) fn finish(self, events: &Events) -> Packages {
        let file = printable(&self.packages.file);
        self.warnings.iter().for_each(|warning| events.warn(format!("{file}: {warning}")));
        if !self.foreign.is_empty() {
            events.warn(format!(
                "{file}: left out, since they belong to another system: {}",
                self.foreign.join(", ")
            ));
        }
        self.packages
    }
}

/// With Unix line ends.
pub(super) fn read_text(file: &Path) -> Result<String> {
    let bytes = read_file(file)?;
    let text = decode(&bytes).map_err(anyhow::Error::msg).with_context(|| printable(file))?;
    Ok(text.as_str().replace("\r\n", "\n").replace('\r', "\n"))
}

/// `first` is the index of the text's first line in the file.
pub(super) fn parse_toml<T: DeserializeOwned>(file: &Path, text: &str, first: usize) -> Result<T> {
    toml::from_str(text).map_err(|error| {
        let line = error.span().map_or(0, |span| text[..span.start].matches('\n').count());
        anyhow!("{}: {}", place(file, first + line), error.message())
    })
}

/// `FILE:LINE`.
pub(super) fn place(file: &Path, index: usize) -> String {
    format!("{}:{}", printable(file), index + 1)
}

/// The place of a value that a YAML or TOML parser has returned without it.
pub(super) fn place_of(file: &Path, text: &str, value: &str) -> String {
    let is_item = |line: &str| {
        line.split(" #").next().is_some_and(|line| line.trim_matches([' ', '-', '"', '\'']) == value)
    };
    let quoted = format!("\"{value}\"");
    let index = text.lines().position(|line| is_item(line) || line.contains(&quoted));
    let index = index.or_else(|| text.lines().position(|line| line.contains(value)));
    index.map_or_else(|| printable(file), |index| place(file, index))
}

/// Whether a name is among these, which are separated by spaces. `*` at the end of one stands for any rest.
pub(super) fn is_among(name: &str, patterns: &str) -> bool {
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(name == pattern, |start| name.starts_with(start));
    patterns.split_whitespace().any(matches)
}
