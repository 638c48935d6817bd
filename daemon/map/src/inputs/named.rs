//! The files of the current directory that the command names, or that such a file names in turn. Without `--image`, tasks get them.

use super::includes;
use super::mentions::{self, Mention};
use crate::plan::{Input, Item, Source};
use crate::spec::Spec;
use gaggle_client_base::platform::{FileId, file_id};
use gaggle_client_base::volume::printable;
use gaggle_model::format::document::decode;
use indicatif::HumanBytes;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Of what one name in a file stands for. Each worker copies it.
const MAX_BYTES: u64 = 16 << 20;
const MAX_FILES: usize = 1000;
/// Of a Python package, which only links that lead in circles would exceed.
const MAX_PACKAGE_FILES: usize = 100_000;
/// A larger file is data, and names no others.
const MAX_READ_BYTES: u64 = 4 << 20;

/// Their paths are relative.
#[derive(Default)]
pub(crate) struct Named {
    pub of_tasks: BTreeSet<PathBuf>,
    /// Only the reduce step gets these, so an edit of them outdates no task.
    pub of_reduce: BTreeSet<PathBuf>,
}

/// A file that is named, and cannot be sent unasked. A task that fell back without it would give a wrong result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Withheld {
    #[error(
        "the command or one of its files names {0}, which is hidden and may be private. Pass --include {0} to send it, or \
         for a credential --secret {0}, and read it from /run/secrets. If no task reads it, move it away"
    )]
    Hidden(String),
    #[error(
        "the command or one of its files names {0}, which has over {size} or {MAX_FILES} files. Pass it, or the top directory \
         that has it, to --reference. If no task reads it, move it away",
        size = HumanBytes(MAX_BYTES)
    )]
    Large(String),
}

/// `directory` is the current one.
pub(crate) fn find(
    spec: &Spec,
    directory: &Path,
    inputs: (&[Item], &[Arc<Input>]),
) -> Result<Named, Withheld> {
    if spec.software.has_image {
        return Ok(Named::default());
    }
    let mut search = Search::new(spec, directory, inputs);
    let values = inputs.0.iter().flat_map(|item| &item.values).map(|(_, value)| value.as_str());
    let variables = spec.program.variables.values().flat_map(|value| str::from_utf8(value));
    for value in BTreeSet::from_iter(values.chain(variables)) {
        search.resolve(&Mention::File(value.into()), "".as_ref());
    }
    search.follow(&spec.program.command);
    let of_tasks = search.found.clone();
    search.follow(spec.program.reduce.as_slice());
    match search.withheld.into_values().next() {
        Some(withheld) => Err(withheld),
        None => Ok(Named { of_reduce: &search.found - &of_tasks, of_tasks }),
    }
}

struct Search<'a> {
    spec: &'a Spec,
    directory: &'a Path,
    /// The local inputs below it, and the directories above those.
    inputs: HashSet<PathBuf>,
    /// The top directory and the suffix of each such input. Files like these are other parts of the dataset.
    kinds: HashSet<(Option<OsString>, Option<OsString>)>,
    references: Vec<&'a Path>,
    /// What the run writes, and the secrets.
    excluded: Vec<FileId>,
    /// Where Python looks for modules.
    roots: BTreeSet<PathBuf>,
    /// With the files that `--include` provides.
    seen: HashSet<PathBuf>,
    unread: Vec<PathBuf>,
    /// With the directory of the file that has it.
    resolved: HashSet<(PathBuf, Mention)>,
    found: BTreeSet<PathBuf>,
    withheld: BTreeMap<PathBuf, Withheld>,
}

fn kind(path: &Path) -> (Option<OsString>, Option<OsString>) {
    (path.parent().and_then(|parent| parent.iter().next()).map(Into::into), path.extension().map(Into::into))
}

fn is_hidden(path: &Path) -> bool {
    path.iter().any(|name| name.as_encoded_bytes().starts_with(b".") || name == "__pycache__")
}

impl<'a> Search<'a> {
    fn new(spec: &'a Spec, directory: &'a Path, (items, references): (&'a [Item], &'a [Arc<Input>])) -> Self {
        let top = directory.canonicalize().unwrap_or_default();
        let local = items.iter().flat_map(Item::inputs).filter_map(|input| match &input.source {
            Source::File(given) => {
                includes::inside(given).or_else(|| Some(input.origin.strip_prefix(&top).ok()?.into()))
            }
            _ => None,
        });
        let local = Vec::from_iter(local);
        let own = spec.program.secrets.iter().map(|secret| &secret.file).chain(spec.destinations());
        let source_root = spec.program.packages.as_ref().and_then(|packages| packages.source_root.clone());
        Self {
            spec,
            directory,
            kinds: local.iter().map(|path| kind(path)).collect(),
            inputs: local.iter().flat_map(|path| path.ancestors()).map(Into::into).collect(),
            references: references.iter().map(|input| input.name()).collect(),
            excluded: own.filter_map(|path| file_id(path).ok()).collect(),
            roots: source_root.into_iter().chain([PathBuf::new()]).collect(),
            seen: HashSet::new(),
            unread: Vec::new(),
            resolved: HashSet::new(),
            found: BTreeSet::new(),
            withheld: BTreeMap::new(),
        }
    }

    /// Where the file is that a task would have at this path.
    fn local(&self, path: &Path) -> PathBuf {
        includes::source_of(&self.spec.program, path).unwrap_or_else(|| self.directory.join(path))
    }

    fn follow(&mut self, command: &[String]) {
        for mention in mentions::in_command(command) {
            // What the command itself names is sent whatever its size.
            if let Mention::File(text) | Mention::Path(text) = &mention
                && let Some(path) = includes::inside(text.as_ref()).filter(|path| self.local(path).is_file())
                && !is_hidden(&path)
            {
                self.roots.extend(path.parent().map(Into::into));
                self.add(path);
            }
            self.resolve(&mention, "".as_ref());
        }
        while let Some(path) = self.unread.pop() {
            let local = self.local(&path);
            // A file that cannot be read is reported when it is hashed.
            let is_small = local.metadata().is_ok_and(|file| file.len() <= MAX_READ_BYTES);
            let bytes = if is_small { fs::read(local).unwrap_or_default() } else { Vec::new() };
            let Some(text) = decode(&bytes).ok().filter(|text| !text.as_str().contains('\0')) else {
                continue;
            };
            let beside = path.parent().unwrap_or(&path);
            for mention in mentions::in_file(&path, text.as_str()) {
                if self.resolved.insert((beside.into(), mention.clone())) {
                    self.resolve(&mention, beside);
                }
            }
        }
    }

    /// A name may be relative to the working directory, or to `beside`, which has the file that it is from.
    fn resolve(&mut self, mention: &Mention, beside: &Path) {
        let paths = |text: &str| {
            BTreeSet::from_iter([text.into(), beside.join(text)].iter().filter_map(|it| includes::inside(it)))
        };
        match mention {
            Mention::Module(name) => {
                let roots = Vec::from_iter(self.roots.iter().cloned().chain([beside.into()]));
                roots.iter().for_each(|root| self.import(root, name));
            }
            Mention::File(text) | Mention::Path(text) => {
                let mut paths = paths(text);
                paths.retain(|path| path.file_name().is_some() && !self.inputs.contains(path));
                for path in paths {
                    match self.local(&path).metadata() {
                        Ok(file) if file.is_file() && (kind(&path).0.is_none() || !self.is_data(&path)) => {
                            self.add_few(&path, Some(vec![path.clone()]));
                        }
                        Ok(file)
                            if file.is_dir() && matches!(mention, Mention::Path(_)) && !is_hidden(&path) =>
                        {
                            self.add_few(&path, self.below(&path, MAX_FILES));
                        }
                        _ => {}
                    }
                }
            }
            Mention::Pattern(text) => {
                paths(text).iter().for_each(|pattern| self.add_few(pattern, self.matching(pattern)));
            }
        }
    }

    fn is_data(&self, path: &Path) -> bool {
        self.kinds.contains(&kind(path))
    }

    /// Whether the path needs no file of this search, or must get none.
    fn is_left_out(&self, path: &Path) -> bool {
        let mut above = path.ancestors().filter(|path| path.file_name().is_some());
        self.references.iter().any(|name| path.starts_with(name))
            || above
                .any(|path| file_id(&self.directory.join(path)).is_ok_and(|id| self.excluded.contains(&id)))
    }

    /// A package is sent whole, since it may load its modules and its data by computed names.
    fn import(&mut self, root: &Path, name: &str) {
        let mut path = root.to_owned();
        for part in name.split('.').filter(|part| !part.is_empty()) {
            path.push(part);
            if self.local(&path.join("__init__.py")).is_file() {
                if !self.seen.contains(&path) {
                    self.below(&path, MAX_PACKAGE_FILES)
                        .into_iter()
                        .flatten()
                        .for_each(|file| self.add(file));
                    self.seen.insert(path);
                }
                return;
            }
            let module = path.with_extension("py");
            if self.local(&module).is_file() {
                return self.add(module);
            }
        }
        // For `python -m`.
        let main = path.join("__main__.py");
        if self.local(&main).is_file() {
            self.add(main);
        }
    }

    /// The files that are not hidden. `None` if the directory has over `limit` entries.
    fn below(&self, directory: &Path, limit: usize) -> Option<Vec<PathBuf>> {
        let mut paths = vec![directory.to_owned()];
        let mut files = Vec::new();
        let mut count = 0;
        while let Some(path) = paths.pop() {
            let local = self.local(&path);
            if local.is_file() {
                files.push(path);
            } else if !self.is_left_out(&path) {
                let inner =
                    fs::read_dir(local).into_iter().flatten().flatten().map(|it| path.join(it.file_name()));
                let before = paths.len();
                paths.extend(inner.filter(|path| !is_hidden(path)).take(limit + 1));
                count += paths.len() - before;
            }
            if count > limit {
                return None;
            }
        }
        Some(files)
    }

    /// `None` if there are too many.
    fn matching(&self, pattern: &Path) -> Option<Vec<PathBuf>> {
        let top = glob::Pattern::escape(&self.directory.to_string_lossy());
        // `**` would walk a dataset or a virtual environment.
        let pattern = format!("{top}/{}", pattern.to_string_lossy().replace("**", "*"));
        let found = glob::glob(&pattern).into_iter().flatten().flatten().filter(|path| path.is_file());
        let found =
            found.filter_map(|path| includes::inside(path.strip_prefix(self.directory).unwrap_or(&path)));
        let found = found.filter(|path| !is_hidden(path) && !self.is_data(path) && !self.is_left_out(path));
        Some(Vec::from_iter(found.take(MAX_FILES + 1))).filter(|files| files.len() <= MAX_FILES)
    }

    /// Sends the files that one name stands for, or notes why not.
    fn add_few(&mut self, name: &Path, files: Option<Vec<PathBuf>>) {
        if self.seen.contains(name) || self.is_left_out(name) {
            return;
        }
        let is_included = includes::source_of(&self.spec.program, name).is_some();
        let size = |path: &PathBuf| self.local(path).metadata().map_or(0, |file| file.len());
        let why = match files.filter(|files| files.iter().map(size).sum::<u64>() <= MAX_BYTES) {
            Some(files) if is_included || !is_hidden(name) || files.is_empty() => {
                return files.into_iter().for_each(|file| self.add(file));
            }
            Some(_) => Withheld::Hidden(printable(name)),
            None if is_included => return,
            None => Withheld::Large(printable(name)),
        };
        self.withheld.insert(name.into(), why);
    }

    fn add(&mut self, path: PathBuf) {
        if self.is_left_out(&path) || !self.seen.insert(path.clone()) {
            return;
        }
        self.withheld.remove(&path);
        self.unread.push(path.clone());
        if includes::source_of(&self.spec.program, &path).is_none() {
            self.found.insert(path);
        }
    }
}

#[cfg(test)]
mod tests;
