//! What a task is about: an input, values of parameters, or both.

use super::digest::digest;
use gaggle_client_base::volume::{Local, below, printable};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Characters of one value in messages.
const MAX_SHOWN_CHARS: usize = 80;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Source {
    /// A local file or directory.
    File(PathBuf),
    /// The container reads it itself.
    Address(String),
    Volume(VolumeFile),
}

/// A file or directory that is in a volume already.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct VolumeFile {
    pub volume: String,
    pub path: PathBuf,
    /// A hash that changes when its content does.
    pub content: String,
}

pub(crate) struct Input {
    pub source: Source,
    /// Its whole path, without an address's credentials and query, which may be secret.
    pub origin: PathBuf,
    /// Its path below the directory that all inputs share. The result gets the same below `--output`.
    pub relative: PathBuf,
    /// Set for a local directory: itself, and all files and directories below it.
    pub tree: Option<Vec<Local>>,
}

impl Input {
    pub(crate) fn new(source: Source, origin: PathBuf) -> Self {
        Self { source, relative: origin.clone(), origin, tree: None }
    }

    /// Its local regular files: the path of each as it was given, and the absolute one.
    pub(crate) fn local_files(&self) -> Vec<(&Path, PathBuf)> {
        match (&self.source, &self.tree) {
            (_, Some(tree)) => {
                let files = tree.iter().filter(|file| file.metadata.is_file());
                files.map(|file| (&*file.source, below(&self.origin, &file.relative))).collect()
            }
            (Source::File(path), None) => vec![(path, self.origin.clone())],
            _ => Vec::new(),
        }
    }

    pub(crate) fn is_local(&self) -> bool {
        matches!(self.source, Source::File(_))
    }

    pub(crate) fn in_volume(&self) -> Option<&VolumeFile> {
        if let Source::Volume(file) = &self.source { Some(file) } else { None }
    }

    /// The last part of its path.
    pub(crate) fn name(&self) -> &Path {
        Path::new(self.origin.file_name().unwrap_or_default())
    }

    /// The same however the input was spelt.
    pub(crate) fn identity(&self) -> Source {
        match &self.source {
            Source::File(_) => Source::File(self.origin.clone()),
            other => other.clone(),
        }
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Source::File(path) => f.write_str(&printable(path)),
            Source::Address(_) => f.write_str(&printable(&self.relative)),
            Source::Volume(file) => write!(f, "{}:{}", file.volume, printable(&file.path)),
        }
    }
}

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An input of a task besides its `{input}`.
#[derive(Clone, Debug)]
pub(crate) struct Further {
    /// The column that names it. `None` for a companion.
    pub column: Option<Arc<str>>,
    pub input: Arc<Input>,
}

/// One point of the grid.
#[derive(Clone, Debug, Default)]
pub(crate) struct Item {
    pub input: Option<Arc<Input>>,
    pub further: Vec<Further>,
    /// The parameters that the command uses or that tell tasks apart, with their values.
    pub values: Vec<(Arc<str>, String)>,
    /// Below `--output`.
    pub result: PathBuf,
}

impl Item {
    pub(crate) fn inputs(&self) -> impl Iterator<Item = &Input> + Clone {
        self.input.iter().chain(self.further.iter().map(|further| &further.input)).map(|input| &**input)
    }

    pub(crate) fn in_column(&self, name: &str) -> Option<&Input> {
        self.further
            .iter()
            .find(|further| further.column.as_deref() == Some(name))
            .map(|further| &*further.input)
    }

    pub(crate) fn value(&self, name: &str) -> &str {
        self.values.iter().find(|(own, _)| **own == *name).map_or("", |(_, value)| value)
    }

    pub(crate) fn values_digest(&self) -> String {
        digest(self.values.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]))
    }

    /// As [`fmt::Display`], without the directories that all inputs share.
    pub(crate) fn title(&self) -> String {
        self.after(self.input.as_ref().map(|input| printable(&input.relative)))
    }

    fn after(&self, input: Option<String>) -> String {
        let values = self.values.iter().map(|(name, value)| {
            printable(format!("{name}={}", console::truncate_str(value, MAX_SHOWN_CHARS, "…")).as_ref())
        });
        input.into_iter().chain(values).collect::<Vec<_>>().join(" ")
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.after(self.input.as_ref().map(ToString::to_string)))
    }
}
