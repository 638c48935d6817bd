//! The tasks of a run. A task's key is a hash of everything that its result depends on.

use super::command::Command;
use super::digest::digest;
use super::files::Files;
use super::image::Image;
use super::item::{Further, Item};
use super::layout::is_container_key;
use crate::spec::Program;
use gaggle_base::platform::to_bytes;
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

pub(crate) struct Plan {
    pub command: Command,
    pub image: Image,
    /// The words before the command.
    pub entrypoint: Vec<String>,
    /// In the order of the inputs. Their keys are distinct.
    pub tasks: Vec<Task>,
    pub files: Files,
    /// Where the containers have directories of their nodes.
    pub mounts: Vec<String>,
    /// A hash of what all keys have in common.
    pub recipe: String,
    /// The same without the image.
    pub portable_recipe: String,
    by_key: HashMap<String, usize>,
}

pub(crate) struct Task {
    pub item: Item,
    pub key: String,
    /// The key in release 0.2.0, which hid directories from the command. So only a task without one has it, unless it is shared.
    pub old_key: Option<String>,
    /// A hash of all its inputs.
    pub content: String,
    /// The result's path as the container sees it.
    pub name: PathBuf,
}

impl Plan {
    pub(crate) fn new(program: &Program, command: Command, image: Image, hashed: (Vec<Item>, Files)) -> Self {
        let (items, mut files) = hashed;
        items.iter().flat_map(Item::inputs).for_each(|input| files.add_directory(input));
        add_references(&mut files);
        let entrypoint = image.words_before(program);
        let mounts =
            program.mounts.iter().map(|it| digest([&it.host_path, &it.path, &it.is_writable.to_string()]));
        let mounts = digest(mounts.collect::<BTreeSet<_>>());
        let variables = program.variables.iter().flat_map(|(name, value)| [name.as_bytes(), value]);
        let variables = digest(variables.chain(program.zone.iter().map(|zone| zone.id.as_bytes())));
        let is_plain = entrypoint.is_empty() && program.variables.is_empty() && program.mounts.is_empty();
        let options =
            if is_plain { String::new() } else { digest([&digest(&entrypoint), &variables, &mounts]) };
        let included = files.includes.as_ref().map_or("", |(hash, _)| hash);
        let software = digest([image.id.as_str(), included]);
        let words = digest(command.key_words());
        let recipe = digest([&software, &words, &options]);
        // An entrypoint equals a command that begins with it, unless it could hold a placeholder.
        let line = digest(entrypoint.iter().map(String::as_str).chain(command.key_words()));
        let literal = digest(entrypoint.iter().filter(|word| word.contains('{')));
        let portable_recipe = digest([included, &line, &literal, &digest([variables, mounts])]);
        let mut tasks = Vec::new();
        for item in items {
            let content = content(&files, &item);
            let name = command.path_inside(&item.result);
            let hash = |rest: &[&[u8]]| {
                digest([software.as_bytes(), words.as_bytes(), content.as_bytes()].iter().chain(rest))
            };
            let key = hash(&[&to_bytes(&item.result), item.values_digest().as_bytes(), options.as_bytes()]);
            let old_key = (options.is_empty() && item.values.is_empty() && name.iter().count() == 1)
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
        let mounts = program.mounts.iter().map(|mount| mount.path.clone()).collect();
        Self { by_key, command, image, entrypoint, tasks, files, mounts, recipe, portable_recipe }
    }

    /// A key without the image, and so the same on every cluster.
    pub(crate) fn portable_key(&self, task: &Task) -> String {
        let names = digest([to_bytes(&task.item.result), to_bytes(&task.name)]);
        digest([&self.portable_recipe, &task.content, &names, &task.item.values_digest()])
    }

    /// What the reduce step's key has besides the tasks' results: its line, with the files that only it gets.
    pub(crate) fn reduce_recipe(&self) -> Option<String> {
        let line = self.command.reduce_key_line()?;
        Some(match &self.files.reduce_includes {
            Some((hash, _)) => digest([&line, hash]),
            None => line,
        })
    }

    /// By either of its keys.
    pub(crate) fn task(&self, key: &str) -> Option<&Task> {
        self.by_key.get(key).map(|index| &self.tasks[*index])
    }

    /// The task, batch or reduce step of a key, for messages.
    pub(crate) fn describe(&self, key: &str) -> String {
        match self.task(key) {
            Some(task) => task.item.to_string(),
            None if is_container_key(key) => key.into(),
            None => "--reduce".into(),
        }
    }

    /// "1 file", "2 files", or "2 tasks" if there are parameters.
    pub(crate) fn count(&self, count: usize) -> String {
        let noun = if self.tasks.iter().all(|task| task.item.values.is_empty()) { "file" } else { "task" };
        format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
    }
}

/// The working directory has a link to each reference, so they are part of its hash.
fn add_references(files: &mut Files) {
    for input in files.references.clone() {
        files.add_directory(&input);
        let content = files.content(&input);
        for (hash, _) in
            [files.includes.get_or_insert_default()].into_iter().chain(&mut files.reduce_includes)
        {
            *hash = digest([hash.as_bytes(), &to_bytes(input.name()), content.as_bytes()]);
        }
    }
}

fn content(files: &Files, item: &Item) -> String {
    let main = item.input.as_ref().map(|input| files.content(input)).unwrap_or_default();
    item.further.iter().fold(main, |hash, Further { column, input }| {
        let column = column.as_deref().unwrap_or_default();
        digest([
            hash.as_bytes(),
            column.as_bytes(),
            &to_bytes(&input.relative),
            files.content(input).as_bytes(),
        ])
    })
}

impl Task {
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        [self.key.as_str()].into_iter().chain(self.old_key.as_deref())
    }

    /// Where its files are in the output directory of its result.
    pub(crate) fn directory(&self) -> &Path {
        self.name.parent().unwrap_or(Path::new(""))
    }
}
