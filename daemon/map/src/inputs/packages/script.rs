//! The header of a Python script, as PEP 723 defines it.

use super::list::{List, parse_toml, place, place_of};
use super::mirrors::UvIndex;
use super::requirements;
use anyhow::{Context, Result, bail};
use gaggle_client_base::volume::printable;
use serde::Deserialize;
use std::path::Path;

const START: &str = "# /// script";
const END: &str = "# ///";

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Header {
    #[serde(default)]
    dependencies: Vec<String>,
    requires_python: Option<String>,
    #[serde(default)]
    tool: Tools,
}

#[derive(Default, Deserialize)]
struct Tools {
    #[serde(default)]
    uv: Uv,
}

/// Any other setting would change what is installed.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Uv {
    #[serde(default)]
    index: Vec<UvIndex>,
}

fn start(text: &str) -> Option<usize> {
    text.lines().position(|line| line.trim_end() == START)
}

pub(super) fn has_header(text: &str) -> bool {
    start(text).is_some()
}

pub(super) fn read(list: &mut List<'_>, file: &Path, text: &str) -> Result<()> {
    let Some(start) = start(text) else {
        bail!("{0} has no `{START}` header; add one, as with `uv add --script {0} numpy`", printable(file));
    };
    let comments: Vec<_> =
        text.lines().skip(start + 1).map(str::trim_end).take_while(|line| line.starts_with('#')).collect();
    let end = comments.iter().rposition(|line| *line == END);
    let end =
        end.with_context(|| format!("{}: the header lacks its last line, `{END}`", place(file, start)))?;
    let toml = Vec::from_iter(comments[..end].iter().map(|line| &line[1..])).join("\n");
    let header: Header = parse_toml(file, &toml, start + 1)?;
    list.packages.python = header.requires_python.map(|range| range.replace(' ', ""));
    requirements::add_indexes(list, file, text, &header.tool.uv.index)?;
    header
        .dependencies
        .iter()
        .try_for_each(|line| requirements::add(list, file, line, place_of(file, text, line)))
}
