//! Where the inputs and references of a task are kept.

use super::digest::digest;
use super::files::Version;
use super::item::{Input, Source, VolumeFile};
use super::layout::{COMPLETE, SMALL_BYTES};
use super::tasks::{Plan, Task};
use gaggle_base::platform::to_bytes;
use gaggle_base::served::Attributes;
use gaggle_client_base::volume::below;
use gaggle_client_base::volume::serve::NamedFile;
use std::path::{Path, PathBuf};

/// A local input or reference.
pub(crate) struct Placed<'a> {
    pub input: &'a Input,
    /// As it was given.
    pub source: &'a Path,
    /// Below the directory of the inputs, of the references, or of what is read in place. It begins with `hash`.
    pub path: PathBuf,
    /// Of all that lies below it.
    pub hash: String,
}

impl Placed<'_> {
    /// For a directory, the file that shows that it has been uploaded. Equal directories share their `hash`.
    pub(crate) fn marker(&self) -> Option<PathBuf> {
        let name = || format!("{COMPLETE}{}", digest([to_bytes(&self.path)]));
        self.input.tree.is_some().then(|| Path::new(&self.hash).join(name()))
    }
}

impl Plan {
    /// `None` unless the input is local. Those of a task that share a directory here also share one in the container.
    pub(crate) fn place<'a>(&self, task: &'a Task, input: &'a Input) -> Option<Placed<'a>> {
        let Source::File(source) = &input.source else { return None };
        let beside = task
            .item
            .inputs()
            .filter(|other| other.is_local() && other.origin.parent() == input.origin.parent());
        let beside: Vec<_> = beside.collect();
        let hash = match beside[..] {
            [only] => self.files.content(only),
            _ => digest(
                beside
                    .iter()
                    .flat_map(|it| [to_bytes(it.name()).into_owned(), self.files.content(it).into()]),
            ),
        };
        let inside = self.command.path_inside(&beside[0].relative.with_file_name(input.name()));
        Some(Placed { input, source, path: Path::new(&hash).join(inside), hash })
    }

    /// `None` unless the reference is local.
    pub(crate) fn place_reference<'a>(&self, input: &'a Input) -> Option<Placed<'a>> {
        let Source::File(source) = &input.source else { return None };
        let hash = self.files.content(input);
        Some(Placed { input, source, path: Path::new(&hash).join(input.name()), hash })
    }

    fn places<'a>(&self, task: &'a Task) -> impl Iterator<Item = Placed<'a>> {
        task.item.inputs().filter_map(|input| self.place(task, input))
    }

    fn reference_places(&self) -> impl Iterator<Item = Placed<'_>> {
        self.files.references.iter().filter_map(|input| self.place_reference(input))
    }

    pub(crate) fn reads_in_place(&self) -> bool {
        self.files.in_place.is_some()
    }

    /// A task's inputs that are uploaded.
    pub(crate) fn uploads<'a>(&self, task: &'a Task) -> impl Iterator<Item = Placed<'a>> {
        self.places(task).filter(|_| !self.reads_in_place())
    }

    pub(crate) fn uploaded_bytes(&self, task: &Task) -> u64 {
        self.uploads(task).map(|placed| self.bytes_of(&placed)).sum()
    }

    /// Of an input or reference that is uploaded.
    pub(crate) fn bytes_of(&self, placed: &Placed<'_>) -> u64 {
        let size = |source: &Path| self.files.versions.get(source).map_or(0, |file| file.size);
        match &placed.input.tree {
            Some(tree) => tree.iter().map(|file| size(&file.source)).sum(),
            None => size(placed.source),
        }
    }

    /// Of a task's inputs that are uploaded or read in place.
    pub(crate) fn local_bytes(&self, task: &Task) -> u64 {
        let in_place = self.in_place(Some(task)).into_iter().map(|file| file.attributes.size);
        in_place.fold(self.uploaded_bytes(task), u64::saturating_add)
    }

    pub(crate) fn uploaded_references(&self) -> impl Iterator<Item = Placed<'_>> {
        self.reference_places().filter(|_| !self.reads_in_place())
    }

    /// What a task reads in place of its own inputs. For `None`, what all tasks read in place.
    pub(crate) fn in_place(&self, task: Option<&Task>) -> Vec<NamedFile> {
        let Some(stamps) = &self.files.in_place else { return Vec::new() };
        let places: Vec<_> =
            task.map_or_else(|| self.reference_places().collect(), |task| self.places(task).collect());
        let mut files = Vec::new();
        for Placed { input, source, path, .. } in places {
            let named = |relative: &Path, source: &Path| NamedFile {
                path: below(&path, relative),
                source: below(&input.origin, relative),
                attributes: stamps.get(source).copied().unwrap_or_else(Attributes::directory),
            };
            match &input.tree {
                Some(tree) => files.extend(tree.iter().map(|file| named(&file.relative, &file.source))),
                None => files.push(named("".as_ref(), source)),
            }
        }
        files
    }

    /// A task's own inputs that are in a volume. For `None`, the references that are.
    pub(crate) fn in_volumes<'a>(&'a self, task: Option<&'a Task>) -> impl Iterator<Item = &'a VolumeFile> {
        let references = self.files.references.iter().filter(move |_| task.is_none()).map(|input| &**input);
        task.into_iter().flat_map(|task| task.item.inputs()).chain(references).filter_map(Input::in_volume)
    }

    /// All inputs and references that are in a volume.
    pub(crate) fn all_in_volumes(&self) -> impl Iterator<Item = &VolumeFile> {
        self.tasks.iter().map(Some).chain([None]).flat_map(|task| self.in_volumes(task))
    }

    /// Whether the task reads a file that is not a copy, and so can change while it runs.
    pub(crate) fn may_change(&self, task: &Task) -> bool {
        let mut inputs = task.item.inputs().chain(self.files.references.iter().map(|input| &**input));
        inputs.any(|input| input.in_volume().is_some() || input.is_local() && self.reads_in_place())
    }

    /// A task's only input, if it travels in the task list. That would drop an executable bit.
    pub(crate) fn packed_input<'a>(&'a self, task: &'a Task) -> Option<(&'a Path, &'a Version)> {
        let source = self.uploads(task).next().filter(|_| task.item.further.is_empty())?.source;
        let version = self.files.versions.get(source)?;
        (version.size <= SMALL_BYTES && !version.is_executable).then_some((source, version))
    }
}
