//! What a downloaded result was made from, and whether a later command supersedes it.

use super::digest::digest;
use super::image::Identity;
use super::item::{Input, Item, Source};
use super::tasks::{Plan, Task};
use crate::spec::Program;
use gaggle_base::listing::escape;
use gaggle_base::platform::to_bytes;
use gaggle_client_base::volume::{Local, path_of, printable};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::fmt;
use std::path::Path;
use std::time::SystemTime;

/// The name under which the result of the reduce step is recorded. No task has it.
pub(crate) const REDUCE_NAME: &str = "";

/// The name under which a task's result is recorded, or with `None` that of the reduce step.
pub(crate) fn name_of(item: Option<&Item>) -> String {
    item.map_or(REDUCE_NAME.into(), |item| text(&item.result))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Basis {
    /// The task's `{input}` comes first.
    pub inputs: Vec<Seen>,
    /// A hash of the parameters.
    pub values: String,
    /// [`Task::content`]. For the reduce step, a hash of the results that it has combined.
    pub content: String,
    /// A hash of the command as it was typed.
    pub line: String,
    /// [`Plan::portable_recipe`].
    pub recipe: String,
    /// Set once a later command has superseded it.
    pub is_superseded: bool,
}

/// An input, in the version that a task has read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seen {
    pub place: Place,
    /// Of a local input its [`stamp`], and of one in a volume its content. `None` if that is unknown.
    pub version: Option<String>,
    /// The content of an uploaded file, which tells an edit from a `touch`.
    pub hash: Option<String>,
}

/// Where an input is. Paths are escaped.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Place {
    Local(String),
    Volume {
        name: String,
        path: String,
    },
    /// Without credentials and query.
    Address(String),
}

impl Place {
    pub(crate) fn of(input: &Input) -> Self {
        match &input.source {
            Source::File(_) => Self::Local(text(&input.origin)),
            Source::Volume(file) => Self::Volume { name: file.volume.clone(), path: text(&file.path) },
            Source::Address(_) => Self::Address(text(&input.origin)),
        }
    }

    /// That of the item's first input.
    pub(crate) fn of_item(item: &Item) -> Option<Self> {
        item.inputs().next().map(Self::of)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(path) | Self::Address(path) => f.write_str(&printable(&path_of(path))),
            Self::Volume { name, path } => write!(f, "{name}:{}", printable(&path_of(path))),
        }
    }
}

impl Basis {
    pub(crate) fn of_task(program: &Program, plan: &Plan, task: &Task) -> Self {
        Self {
            inputs: task.item.inputs().map(|input| seen(plan, input)).collect(),
            values: task.item.values_digest(),
            content: task.content.clone(),
            ..Self::of_command(program, plan)
        }
    }

    /// What all tasks of the command have in common.
    pub(crate) fn of_command(program: &Program, plan: &Plan) -> Self {
        let variables = program.variables.iter().flat_map(|(name, value)| [name.as_bytes(), value]);
        let line = digest([digest(&program.command), digest(variables)]);
        Self { line, recipe: plan.portable_recipe.clone(), ..Self::default() }
    }

    /// `parts` are the names of the combined results, each with the submission that has produced it.
    pub(crate) fn of_reduce(line: &str, mut parts: Vec<[String; 2]>) -> Self {
        parts.sort();
        Self { content: digest(parts.concat()), line: digest([line]), ..Self::default() }
    }

    pub(crate) fn place(&self) -> Option<&Place> {
        self.inputs.first().map(|seen| &seen.place)
    }
}

fn seen(plan: &Plan, input: &Input) -> Seen {
    let uploaded = if let Source::File(path) = &input.source { plan.files.versions.get(path) } else { None };
    let version = match (input.in_volume(), &input.tree, uploaded) {
        (Some(file), ..) => Some(file.content.clone()),
        (_, Some(tree), _) => Some(stamp_of_tree(tree)),
        (.., Some(file)) => Some(stamp(file.size, Some(file.modified))),
        _ => None,
    };
    Seen { place: Place::of(input), version, hash: uploaded.map(|file| file.content.clone()) }
}

/// A version of a local file that needs no reading.
pub(crate) fn stamp(size: u64, modified: Option<SystemTime>) -> String {
    let time = modified.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    format!("{size} {}", time.unwrap_or_default().as_nanos())
}

/// As [`stamp`], for all files of a directory.
pub(crate) fn stamp_of_tree(tree: &[Local]) -> String {
    let files = tree.iter().filter(|file| file.metadata.is_file());
    digest(
        files.flat_map(|file| {
            [text(&file.relative), stamp(file.metadata.len(), file.metadata.modified().ok())]
        }),
    )
}

fn text(path: &Path) -> String {
    escape(&to_bytes(path))
}

/// All tasks that a command line names, also those that `--first` leaves out.
#[derive(Default)]
pub(crate) struct Scope {
    names: HashSet<String>,
    places: HashSet<Place>,
    tasks: HashSet<(Option<Place>, String)>,
}

/// A result in the output directory.
#[derive(Clone, Copy)]
pub(crate) struct Earlier<'a> {
    pub name: &'a str,
    pub basis: &'a Basis,
    pub image: &'a Identity,
}

impl Scope {
    pub(crate) fn new(items: &[Item]) -> Self {
        Self {
            names: items.iter().map(|item| name_of(Some(item))).collect(),
            places: items.iter().filter_map(Place::of_item).collect(),
            tasks: items.iter().map(|item| (Place::of_item(item), item.values_digest())).collect(),
        }
    }

    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    pub(crate) fn has_place(&self, place: &Place) -> bool {
        self.places.contains(place)
    }

    /// The names of the results that this command supersedes. `own` and `image` describe the command.
    ///
    /// A result is superseded if its task has another name now, or if this command replaces the one that made it. It does
    /// so if it is the same line with other software, or if it has an input of the other. A different line over different
    /// inputs is another dataset's, and stays.
    pub(crate) fn superseded<'a>(&self, own: &Basis, image: &Identity, all: &[Earlier<'a>]) -> Vec<&'a str> {
        let is_other =
            |it: &Earlier<'_>| it.basis.recipe != own.recipe || image != it.image && !image.is_same(it.image);
        let overlaps =
            |it: &Earlier<'_>| it.basis.place().map_or(self.has_name(it.name), |place| self.has_place(place));
        let replaced = all.iter().filter(|it| is_other(it) && (it.basis.line == own.line || overlaps(it)));
        let replaced: HashSet<_> = replaced.map(|it| (&it.basis.recipe, it.image)).collect();
        let is_renamed = |Earlier { name, basis, .. }: &Earlier<'_>| {
            !self.has_name(name) && self.tasks.contains(&(basis.place().cloned(), basis.values.clone()))
        };
        let superseded =
            all.iter().filter(|it| replaced.contains(&(&it.basis.recipe, it.image)) || is_renamed(it));
        superseded.map(|it| it.name).collect()
    }
}
