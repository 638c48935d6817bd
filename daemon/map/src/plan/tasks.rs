//! The tasks of a run. A task's key is a hash of everything that its result depends on.

use super::command::Command;
use super::digest::digest;
use super::image::Image;
use super::item::{Input, Item, Source};
use super::layout::{INPUTS, SMALL_BYTES, is_batch_key};
use crate::spec::Program;
use gaggle_base::platform::to_bytes;
use gaggle_base::served::Attributes;
use gaggle_client_base::volume::Local;
use gaggle_client_base::volume::serve::NamedFile;
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

pub(crate) struct Plan {
    pub command: Command,
    pub image: Image,
    /// The words before the command.
    pub entrypoint: Vec<String>,
    /// In the order of the inputs. Their keys are distinct.
    pub tasks: Vec<Task>,
    pub files: Files,
    /// A hash of what all keys have in common.
    pub recipe: String,
    /// The same without the image.
    portable_recipe: String,
    by_key: HashMap<String, usize>,
}

/// The local files of a run, as they were hashed.
#[derive(Default)]
pub(crate) struct Files {
    /// Of every uploaded input and every included file.
    pub versions: HashMap<PathBuf, Version>,
    /// Of every input that is read in place.
    pub in_place: HashMap<PathBuf, Attributes>,
    /// The hash of the working directory, and its files.
    pub includes: Option<(String, Vec<Local>)>,
}

pub(crate) struct Version {
    /// The hash of the content.
    pub content: String,
    pub size: u64,
    pub modified: SystemTime,
    pub is_executable: bool,
}

pub(crate) struct Task {
    pub item: Item,
    pub key: String,
    /// The key in release 0.2.0, which left out directories. A result under it counts if no other task has it too.
    pub old_key: Option<String>,
    /// The hash of the file's content, of its version in place, or of the address.
    pub content: String,
    /// The result's path as the container sees it.
    pub name: PathBuf,
}

impl Plan {
    pub(crate) fn new(program: &Program, command: Command, image: Image, hashed: (Vec<Item>, Files)) -> Self {
        let (items, files) = hashed;
        let entrypoint = image.entrypoint.clone().filter(|_| program.keep_entrypoint).unwrap_or_default();
        let mounts =
            program.mounts.iter().map(|it| digest([&it.host_path, &it.path, &it.is_writable.to_string()]));
        let mounts = digest(mounts.collect::<BTreeSet<_>>());
        let variables = digest(program.variables.iter().flat_map(|(name, value)| [name.as_bytes(), value]));
        let is_plain = entrypoint.is_empty() && program.variables.is_empty() && program.mounts.is_empty();
        let options =
            if is_plain { String::new() } else { digest([&digest(&entrypoint), &variables, &mounts]) };
        let included = files.includes.as_ref().map_or("", |(hash, _)| hash);
        let software = digest([image.id.as_str(), included]);
        let words = digest(&command.words);
        let recipe = digest([&software, &words, &options]);
        // --keep-entrypoint equals a command that begins with the entrypoint, unless that could hold a placeholder.
        let line = digest(entrypoint.iter().chain(&command.words));
        let literal = digest(entrypoint.iter().filter(|word| word.contains('{')));
        let portable_recipe = digest([included, &line, &literal, &digest([variables, mounts])]);
        let mut tasks = Vec::new();
        for item in items {
            let source = item.input.as_ref().map(|input| &input.source);
            let content = match source {
                Some(Source::File(path)) => match files.in_place.get(path) {
                    Some(file) => digest([b"in place", &file.version.0[..]]),
                    None => files.versions[path].content.clone(),
                },
                Some(Source::Address(address)) => digest(["address", address]),
                Some(Source::Volume(file)) => {
                    digest([file.volume.as_bytes(), &to_bytes(&file.path), file.content.as_bytes()])
                }
                None => String::new(),
            };
            let name = command.path_inside(&item.result);
            let hash = |rest: &[&[u8]]| {
                digest([software.as_bytes(), words.as_bytes(), content.as_bytes()].iter().chain(rest))
            };
            let key = hash(&[&to_bytes(&item.result), values(&item).as_bytes(), options.as_bytes()]);
            let old_key = (options.is_empty() && item.values.is_empty())
                .then(|| hash(&[&to_bytes(name.file_name().unwrap_or_default())]));
            tasks.push(Task { item, key, old_key, content, name });
        }
        let mut uses = HashMap::<Option<String>, usize>::new();
        tasks.iter().for_each(|task| *uses.entry(task.old_key.clone()).or_default() += 1);
        for task in tasks.iter_mut().filter(|task| uses[&task.old_key] > 1) {
            task.old_key = None;
        }
        let keys = tasks.iter().zip(0..).flat_map(|(task, at)| task.keys().map(move |key| (key.into(), at)));
        let by_key = keys.collect();
        Self { by_key, command, image, entrypoint, tasks, files, recipe, portable_recipe }
    }

    /// A key without the image, and so the same on every cluster.
    pub(crate) fn portable_key(&self, task: &Task) -> String {
        let names = digest([to_bytes(&task.item.result), to_bytes(&task.name)]);
        digest([&self.portable_recipe, &task.content, &names, &values(&task.item)])
    }

    /// By either of its keys.
    pub(crate) fn task(&self, key: &str) -> Option<&Task> {
        self.by_key.get(key).map(|index| &self.tasks[*index])
    }

    /// The task, batch or reduce step of a key, for messages.
    pub(crate) fn describe(&self, key: &str) -> String {
        match self.task(key) {
            Some(task) => task.item.to_string(),
            None if is_batch_key(key) => key.into(),
            None => "--reduce".into(),
        }
    }

    /// A task's local input, and where in the volume it is uploaded to.
    pub(crate) fn upload_of<'a>(&self, task: &'a Task) -> Option<(&'a Path, PathBuf)> {
        let input = task.item.input.as_ref()?;
        let Source::File(path) = &input.source else { return None };
        let is_uploaded = !self.files.in_place.contains_key(path);
        is_uploaded.then(|| (&**path, Path::new(INPUTS).join(self.place_of(task, input))))
    }

    /// A task's local input, if it is read in place.
    pub(crate) fn in_place(&self, task: &Task) -> Option<NamedFile> {
        let input = task.item.input.as_ref()?;
        let Source::File(path) = &input.source else { return None };
        let attributes = *self.files.in_place.get(path)?;
        Some(NamedFile { path: self.place_of(task, input), source: input.origin.clone(), attributes })
    }

    fn place_of(&self, task: &Task, input: &Input) -> PathBuf {
        Path::new(&task.content).join(self.command.path_inside(&input.relative))
    }

    /// The local input of a task, if it travels in the script of a batch. That would drop an executable bit.
    pub(crate) fn packed_input<'a>(&'a self, task: &'a Task) -> Option<(&'a Path, &'a Version)> {
        let (path, _) = self.upload_of(task)?;
        let version = &self.files.versions[path];
        (version.size <= SMALL_BYTES && !version.is_executable).then_some((path, version))
    }

    /// "1 file", "2 files", or "2 tasks" if there are parameters.
    pub(crate) fn count(&self, count: usize) -> String {
        let noun = if self.tasks.iter().all(|task| task.item.values.is_empty()) { "file" } else { "task" };
        format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
    }
}

fn values(item: &Item) -> String {
    digest(item.values.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]))
}

impl Task {
    pub(crate) fn source(&self) -> Option<&Source> {
        Some(&self.item.input.as_ref()?.source)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        [self.key.as_str()].into_iter().chain(self.old_key.as_deref())
    }

    /// Where its files are in the output directory of the result with that key.
    pub(crate) fn directory(&self, key: &str) -> &Path {
        self.name.parent().filter(|_| key == self.key).unwrap_or(Path::new(""))
    }
}
