//! The inputs of a run, from the command line and from a list, and the names of their results.

use super::includes;
use crate::event::Events;
use crate::plan::{Input, Source, VolumeFile};
use crate::spec::Spec;
use crate::store::{Location, Store, contents};
use anyhow::{Context, Result, anyhow, ensure};
use gaggle_base::listing::{Entry, Kind};
use gaggle_base::platform::to_path;
use gaggle_client_base::file::{read_file, source_name};
use gaggle_client_base::volume::{below, path_of, printable};
use gaggle_model::format::document;
use gaggle_sched::storage::is_valid_handle;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::mem::discriminant;
use std::path::{Component, Path, PathBuf};

/// The store for inputs of the form `VOLUME:PATH`, or why there is none.
pub(crate) type Volumes<'a> = Result<&'a dyn Store, &'a str>;

/// An argument, a line or a cell that names inputs.
#[derive(Debug)]
pub(crate) enum Named {
    Input(Input),
    InVolume { volume: String, pattern: PathBuf },
}

/// Finds what the user has named.
#[derive(Clone, Copy)]
pub(crate) struct Finder<'a> {
    pub spec: &'a Spec,
    pub volumes: Volumes<'a>,
    pub events: &'a Events,
}

impl Finder<'_> {
    /// Must come once, with all that will be resolved.
    pub(crate) async fn mount(self, named: impl Iterator<Item = &Named>) -> Result<()> {
        let names = named.filter_map(|named| match named {
            Named::InVolume { volume, .. } => Some(volume.as_str()),
            Named::Input(_) => None,
        });
        let names: BTreeSet<_> = names.collect();
        match self.volumes {
            Ok(store) if !names.is_empty() => store.mount(names).await,
            _ => Ok(()),
        }
    }

    /// The inputs with their relative paths, each after the index of what names it.
    pub(crate) async fn resolve(self, named: Vec<Named>) -> Result<Vec<(usize, Input)>> {
        let mut inputs = Vec::new();
        for (index, named) in named.into_iter().enumerate() {
            match named {
                Named::Input(input) => inputs.push((index, self.with_tree(input)?)),
                Named::InVolume { volume, pattern } => {
                    let found = in_volume(self.volumes, &volume, &pattern).await;
                    let found =
                        found.with_context(|| format!("cannot read {volume}:{}", printable(&pattern)))?;
                    inputs.extend(found.into_iter().map(|input| (index, input)));
                }
            }
        }
        shorten(inputs.iter_mut().map(|(_, input)| input).collect());
        let has_one_root = inputs.iter().all(|(_, input)| input.relative.is_relative());
        ensure!(has_one_root, "the input files are on several drives; copy them to one");
        Ok(inputs)
    }

    /// Lists a local directory.
    pub(crate) fn with_tree(self, mut input: Input) -> Result<Input> {
        if let Source::File(path) = &input.source
            && path.is_dir()
        {
            input.tree = Some(includes::tree(self.spec, path, self.events)?);
        }
        Ok(input)
    }
}

/// The file of that name, or else those that match it as a shell's pattern, sorted.
async fn in_volume(volumes: Volumes<'_>, volume: &str, pattern: &Path) -> Result<Vec<Input>> {
    let stays_inside = pattern.iter().all(|name| name != "..");
    ensure!(stays_inside, "a path in a volume cannot contain \"..\": start from its root");
    let store = volumes.map_err(|why| anyhow!("{why}"))?;
    let root = Location::root(volume);
    let mut directory = pattern.to_owned();
    let mut entries = store.list(&root.join(pattern), 0).await?;
    if entries.is_empty() {
        directory =
            pattern.iter().take_while(|name| !name.to_string_lossy().contains(['*', '?', '['])).collect();
        let rest = pattern.strip_prefix(&directory)?;
        let glob = glob::Pattern::new(&rest.to_string_lossy())?;
        let mut options = glob::MatchOptions::new();
        options.require_literal_separator = true;
        options.require_literal_leading_dot = true;
        let depth =
            if rest.iter().any(|name| name == "**") { u32::MAX } else { rest.iter().count().try_into()? };
        entries = store.list(&root.join(&directory), depth).await?;
        let matches = |path: &str| glob.matches_with(&path_of(path).to_string_lossy(), options);
        entries.retain(|entry| !entry.path.is_empty() && matches(&entry.path));
        ensure!(
            !entries.is_empty(),
            "no file matches; a path begins at the root of the claim or volume. On gaggle, see `gaggle volume ls {}`",
            root.join(&directory)
        );
        entries.sort_by(|a, b| a.path.cmp(&b.path));
    }
    of_entries(store, &root.join(&directory), &entries).await
}

/// The inputs for entries that were listed at this path.
pub(crate) async fn of_entries(store: &dyn Store, at: &Location, entries: &[Entry]) -> Result<Vec<Input>> {
    let Location { volume, path: directory } = at;
    let versions = contents(store, at, entries).await?;
    let inputs = entries.iter().zip(versions).map(|(entry, content)| {
        let path = below(directory, &path_of(&entry.path));
        let shown = format!("{volume}:{}", printable(&path));
        ensure!(
            matches!(entry.kind, Kind::File | Kind::Directory),
            "{shown} is not a regular file or directory"
        );
        let origin = below(volume.as_ref(), &path);
        Ok(Input::new(Source::Volume(VolumeFile { volume: volume.into(), path, content }), origin))
    });
    inputs.collect()
}

/// Reads a file with one entry a line.
pub(crate) fn read_list<T>(list: &Path, parse: impl Fn(&str) -> Result<T>) -> Result<Vec<T>> {
    let name = source_name(list);
    let listed = parse_list(&read_file(list)?, parse).with_context(|| name.clone())?;
    ensure!(!listed.is_empty(), "{name} lists no input");
    Ok(listed)
}

fn parse_list<T>(bytes: &[u8], parse: impl Fn(&str) -> Result<T>) -> Result<Vec<T>> {
    let text = document::decode(bytes).map_err(|why| anyhow!(why))?;
    let unified = text.as_str().replace("\r\n", "\n");
    let lines = unified.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}').trim()).zip(1..);
    let entries =
        lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')).map(|(line, number)| {
            ensure!(!text.is_damaged(line), "line {number}: not valid UTF-8; save the list as UTF-8");
            // A spreadsheet puts cells in quotes.
            let unquoted = line.strip_prefix('"').and_then(|line| line.strip_suffix('"'));
            let line = unquoted.filter(|inner| !inner.contains('"')).unwrap_or(line);
            parse(line).with_context(|| format!("line {number}"))
        });
    entries.collect()
}

/// A local file wins over a volume's file of the same spelling.
pub(crate) fn locate(given: &Path) -> Result<Named> {
    let text = given.to_str().unwrap_or_default();
    if text.contains("://") {
        let path = path_of_address(text).context(
            "not one address such as root://host//path/a.root; write one a line, and a space as %20",
        )?;
        return Ok(Named::Input(Input::new(Source::Address(text.into()), path)));
    }
    let in_volume = text.split_once(':').filter(|(volume, _)| is_valid_handle(volume) && !given.exists());
    if let Some((volume, path)) = in_volume {
        let is_step = |step: &Component<'_>| !matches!(step, Component::RootDir | Component::CurDir);
        let pattern = Path::new(path).components().filter(is_step).collect();
        return Ok(Named::InVolume { volume: volume.into(), pattern });
    }
    let shown = printable(given);
    let is_value = text.parse::<f64>().is_ok() || text.contains([' ', '\t', ',']);
    let hint = if is_value { " (for values, use --param or --params)" } else { "" };
    let unreadable = || format!("cannot read {shown}{hint}");
    let metadata = std::fs::metadata(given).with_context(unreadable)?;
    ensure!(
        metadata.is_file() || metadata.is_dir(),
        "{shown} is not a regular file; save its content to one first"
    );
    let origin = match given.file_name() {
        // A link keeps its own name.
        Some(name) => Path::new(".")
            .join(given.parent().unwrap_or(given))
            .canonicalize()
            .map(|directory| directory.join(name)),
        None => given.canonicalize(),
    };
    let origin = origin.with_context(unreadable)?;
    ensure!(origin.file_name().is_some(), "{shown} is the root directory; name one below it");
    Ok(Named::Input(Input::new(Source::File(given.into()), origin)))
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
    let path: PathBuf =
        names.filter(|name| !matches!(*name, "" | "." | "..")).map(|name| to_path(name.as_bytes())).collect();
    (is_scheme && is_whole && path.file_name().is_some()).then_some(path)
}

/// Drops the directories that all inputs of one kind share.
fn shorten(mut inputs: Vec<&mut Input>) {
    for kind in inputs.iter().map(|input| discriminant(&input.source)).collect::<HashSet<_>>() {
        let mut group: Vec<_> =
            inputs.iter_mut().filter(|input| discriminant(&input.source) == kind).collect();
        let Some(first) = group.first().map(|input| input.relative.clone()) else { continue };
        let parents = group.iter().map(|input| input.relative.parent());
        let is_shared = |dir: &&Path| parents.clone().all(|own| own.is_some_and(|own| own.starts_with(dir)));
        let shared = first.ancestors().find(is_shared).unwrap_or(Path::new(""));
        for input in &mut group {
            input.relative = input.relative.components().skip(shared.components().count()).collect();
        }
    }
    tell_addresses_apart(inputs);
}

/// Addresses with equal relative paths, such as those that differ in their query, get a hash before their name.
pub(super) fn tell_addresses_apart(inputs: Vec<&mut Input>) {
    let mut uses = HashMap::<PathBuf, HashSet<Source>>::new();
    for input in &inputs {
        uses.entry(input.relative.clone()).or_default().insert(input.identity());
    }
    for input in inputs.into_iter().filter(|input| uses[&input.relative].len() > 1) {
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
        let mut inputs = parse_list(list.as_ref(), |line| match locate(line.as_ref())? {
            Named::Input(input) => Ok(input),
            other => panic!("{other:?}"),
        })?;
        shorten(inputs.iter_mut().collect());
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
