//! The inputs of a run, from the command line and from a list, and the names of their results.

use crate::manifests::{read_file, source_name};
use crate::volume::printable;
use anyhow::{Context, Result, anyhow, bail, ensure};
use gaggle_model::format::document;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Source {
    File(PathBuf),
    /// The container reads it itself.
    Address(String),
}

#[derive(Debug)]
pub struct Input {
    pub source: Source,
    /// Its path below the directory that all inputs share. The result gets the same below `--output`.
    pub relative: PathBuf,
}

/// Without an address's credentials and query, which may be secret.
impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&printable(match &self.source {
            Source::File(path) => path,
            Source::Address(_) => &self.relative,
        }))
    }
}

pub fn gather(files: &[PathBuf], list: Option<&Path>) -> Result<Vec<Input>> {
    let mut inputs = files.iter().map(|file| locate(file)).collect::<Result<Vec<_>>>()?;
    if let Some(list) = list {
        let name = source_name(list);
        let listed = parse_list(&read_file(list)?).with_context(|| name.clone())?;
        ensure!(!listed.is_empty(), "{name} lists no input");
        inputs.extend(listed);
    }
    let mut seen = HashSet::new();
    inputs.retain(|input| {
        let identity = match &input.source {
            Source::File(_) => Source::File(input.relative.clone()),
            address => address.clone(),
        };
        let is_new = seen.insert(identity);
        if !is_new {
            eprintln!("Warning: {input} is named more than once; it counts once");
        }
        is_new
    });
    shorten(&mut inputs);
    Ok(inputs)
}

fn parse_list(bytes: &[u8]) -> Result<Vec<Input>> {
    let text = document::decode(bytes).map_err(|why| anyhow!(why))?;
    let unified = text.as_str().replace("\r\n", "\n");
    let lines = unified.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}').trim()).zip(1..);
    let inputs =
        lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')).map(|(line, number)| {
            ensure!(!text.is_damaged(line), "line {number}: not valid UTF-8; save the list as UTF-8");
            // A spreadsheet puts cells in quotes.
            let unquoted = line.strip_prefix('"').and_then(|line| line.strip_suffix('"'));
            let line = unquoted.filter(|inner| !inner.contains('"')).unwrap_or(line);
            locate(Path::new(line)).with_context(|| format!("line {number}"))
        });
    inputs.collect()
}

/// An input with its whole path as `relative`.
fn locate(given: &Path) -> Result<Input> {
    if let Some(address) = given.to_str().filter(|text| text.contains("://")) {
        let relative = path_of_address(address).context(
            "not one address such as root://host//path/a.root; write one a line, and a space as %20",
        )?;
        return Ok(Input { source: Source::Address(address.into()), relative });
    }
    let (shown, unreadable) = (printable(given), || format!("cannot read {}", printable(given)));
    let metadata = std::fs::metadata(given).with_context(unreadable)?;
    if metadata.is_dir() {
        bail!("{shown} is a directory; name its files, as in {}", printable(&given.join("*")));
    }
    ensure!(metadata.is_file(), "{shown} is not a regular file; save its content to one first");
    // A link keeps its own name.
    let directory =
        Path::new(".").join(given.parent().unwrap_or(given)).canonicalize().with_context(unreadable)?;
    Ok(Input {
        source: Source::File(given.into()),
        relative: directory.join(given.file_name().unwrap_or_default()),
    })
}

fn path_of_address(address: &str) -> Option<PathBuf> {
    let (scheme, rest) = address.split_once("://")?;
    let is_scheme = !scheme.is_empty() && scheme.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
    let is_whole = !rest.contains(|c: char| c.is_whitespace() || c.is_control() || c == '"')
        && !rest.ends_with([',', ';'])
        && rest.split([',', ';']).skip(1).all(|cell| !cell.contains("://"));
    let rest = rest.split(['?', '#']).next()?;
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let names = authority.rsplit('@').take(1).chain(path.split('/'));
    let path: PathBuf = names.filter(|name| !matches!(*name, "" | "." | "..")).collect();
    (is_scheme && is_whole && path.file_name().is_some()).then_some(path)
}

/// Drops the directories that all files share, and those that all addresses share. Addresses that are then equal, such as
/// those that differ in their query, get a hash before their name.
fn shorten(inputs: &mut [Input]) {
    let is_file = |input: &Input| matches!(input.source, Source::File(_));
    for files in [true, false] {
        let mut group: Vec<_> = inputs.iter_mut().filter(|input| is_file(input) == files).collect();
        let Some(first) = group.first().map(|input| input.relative.clone()) else { continue };
        let is_shared = |dir: &&Path| {
            group.iter().all(|input| input.relative.parent().is_some_and(|own| own.starts_with(dir)))
        };
        let shared = first.ancestors().find(is_shared).unwrap_or(Path::new(""));
        for input in &mut group {
            input.relative = input.relative.components().skip(shared.components().count()).collect();
        }
    }
    let mut uses = HashMap::<PathBuf, usize>::new();
    inputs.iter().for_each(|input| *uses.entry(input.relative.clone()).or_default() += 1);
    for input in inputs.iter_mut().filter(|input| uses[&input.relative] > 1) {
        if let Source::Address(address) = &input.source {
            let name = input.relative.file_name().unwrap_or_default().to_string_lossy();
            let name = format!("{:.8}-{name}", blake3::hash(address.as_bytes()).to_hex().as_str());
            input.relative.set_file_name(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: impl AsRef<[u8]>) -> Result<Vec<String>> {
        let mut inputs = parse_list(list.as_ref())?;
        shorten(&mut inputs);
        Ok(inputs.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn a_list_is_read_however_it_was_saved() {
        let list = "# 2012\nroot://eos//cms/B/a.root\n\n  \"root://eos//cms/C/a.root\"\t\n";
        let utf16: Vec<u8> = format!("\u{feff}{list}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [
            list.into(),
            format!("\u{feff}{list}").replace('\n', "\r\n").into(),
            list.replace('\n', "\r").into(),
            utf16,
        ] {
            assert_eq!(names(&bytes).unwrap(), ["B/a.root", "C/a.root"]);
        }
    }

    #[test]
    fn results_of_addresses_are_distinct_and_stay_inside() {
        assert_eq!(names("https://u:secret@a/../../x?token=1\nhttps://b/x").unwrap(), ["a/x", "b/x"]);
        let by_query = names("https://a/get?id=1\nhttps://a/get?id=2").unwrap();
        assert!(by_query[0] != by_query[1] && by_query[0].ends_with("-get"), "{by_query:?}");
    }

    #[test]
    fn a_line_that_is_not_one_input_is_named() {
        for line in
            ["url", "root://a/b 12", "1,root://a/b", "root://a/b;", "root://a/b,root://a/c", "https://"]
        {
            let told = format!("{:#}", names(format!("root://a/a\n{line}")).unwrap_err());
            assert!(told.starts_with("line 2: "), "{told}");
        }
    }
}
