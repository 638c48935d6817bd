//! The tasks of a run. A task's key is a hash of everything that its result depends on.

use super::MapArgs;
use super::command::Command;
use super::digest::{Hashed, digest};
use super::grid::Item;
use super::image::Image;
use super::includes::{self, Includes};
use super::inputs::Source;
use super::store::Stored;
use crate::volume::{Local, counter};
use anyhow::Result;
use gaggle_base::platform::to_bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::rc::Rc;

pub struct Plan {
    pub command: Command,
    pub environment: Environment,
    /// In the order of the inputs. Their keys are distinct.
    pub tasks: Vec<Task>,
    pub includes: Option<Includes>,
    pub hashed: Hashed,
    /// A hash of what all keys have in common.
    pub recipe: String,
    /// The same without the image.
    portable_recipe: String,
    by_key: HashMap<String, usize>,
}

/// What all tasks have in common, besides the command and the included files.
pub struct Environment {
    pub image: Image,
    /// The words before the command.
    pub entrypoint: Vec<String>,
    pub variables: BTreeMap<String, Vec<u8>>,
    /// A hash of those and of the mounts. `None` if there is nothing but the image.
    options: Option<String>,
    /// A hash of the variables and the mounts.
    settings: String,
}

pub struct Task {
    pub item: Item,
    pub key: String,
    /// The key in release 0.2.0, which left out directories. A result under it counts if no other task has it too.
    pub old_key: Option<String>,
    /// The hash of the file's content, or of the address.
    pub content: String,
    /// The result's path as the container sees it.
    pub name: PathBuf,
}

/// The step that combines the results.
pub struct Reduce {
    pub key: String,
    /// Names the list of the results.
    pub list: String,
    /// The key of each result, and the number of directories above its files.
    pub parts: Vec<(String, usize)>,
    /// The results that have no task directory in the volume, by key: packed ones, and local ones.
    pub elsewhere: BTreeMap<String, Rc<Stored>>,
}

impl Reduce {
    pub fn packed(&self) -> impl Iterator<Item = &Stored> {
        self.elsewhere.values().map(|stored| &**stored).filter(|stored| stored.packed.is_some())
    }
}

impl Environment {
    pub fn new(args: &MapArgs, image: Image) -> Self {
        let entrypoint = image.entrypoint.clone().filter(|_| args.keep_entrypoint).unwrap_or_default();
        let variables: BTreeMap<_, _> =
            args.env.iter().map(|variable| (variable.name.clone(), variable.value.clone())).collect();
        let mounts: BTreeSet<_> = args
            .mount
            .iter()
            .map(|mount| digest([&mount.host_path, &mount.path, &mount.is_writable.to_string()]))
            .collect();
        let is_plain = entrypoint.is_empty() && variables.is_empty() && mounts.is_empty();
        let values = digest(variables.iter().flat_map(|(name, value)| [name.as_bytes(), value]));
        let mounts = digest(mounts);
        let options = (!is_plain).then(|| digest([&digest(&entrypoint), &values, &mounts]));
        Self { image, entrypoint, variables, options, settings: digest([values, mounts]) }
    }
}

impl Plan {
    /// Hashes every file.
    pub fn new(
        command: Command,
        environment: Environment,
        items: Vec<Item>,
        included: Vec<Local>,
    ) -> Result<Self> {
        let bar = counter("reading", items.len(), "files")?;
        let mut hashed = Hashed::default();
        let includes = (!included.is_empty()).then(|| includes::hash(included, &mut hashed)).transpose()?;
        let included = includes.as_ref().map_or("", |includes| &includes.hash);
        let files = digest([environment.image.id.as_str(), included]);
        let words = digest(&command.words);
        let options = environment.options.as_deref().unwrap_or_default();
        let recipe = digest([files.as_str(), &words, options]);
        // --keep-entrypoint equals a command that begins with the entrypoint, unless that could hold a placeholder.
        let line = digest(environment.entrypoint.iter().chain(&command.words));
        let literal = digest(environment.entrypoint.iter().filter(|word| word.contains('{')));
        let portable_recipe = digest([included, &line, &literal, &environment.settings]);
        let mut tasks = Vec::new();
        for item in bar.wrap_iter(items.into_iter()) {
            let source = item.input.as_ref().map(|input| &input.source);
            let content = match source {
                Some(Source::File(path)) => hashed.content(path)?,
                Some(Source::Address(address)) => digest(["address", address]),
                Some(Source::Volume(file)) => {
                    digest([file.volume.as_bytes(), &to_bytes(&file.path), file.content.as_bytes()])
                }
                None => String::new(),
            };
            let name = command.path_inside(&item.result);
            let hash = |rest: &[&[u8]]| {
                digest([files.as_bytes(), words.as_bytes(), content.as_bytes()].iter().chain(rest))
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
        let by_key = tasks
            .iter()
            .enumerate()
            .flat_map(|(index, task)| task.keys().map(move |key| (key.to_owned(), index)));
        let by_key = by_key.collect();
        Ok(Self { by_key, command, environment, tasks, includes, hashed, recipe, portable_recipe })
    }

    /// A key without the image, and so the same on every cluster.
    pub fn portable_key(&self, task: &Task) -> String {
        let names = digest([to_bytes(&task.item.result), to_bytes(&task.name)]);
        digest([&self.portable_recipe, &task.content, &names, &values(&task.item)])
    }

    /// The same for the reduce step. `None` unless `workflow` names the producer of every task's result.
    pub fn portable_reduce_key(&self, workflow: impl Fn(&Task) -> Option<String>) -> Option<String> {
        let line = self.command.reduce.clone()?;
        let parts = self.tasks.iter().map(|task| Some(digest([self.portable_key(task), workflow(task)?])));
        Some(digest([line, digest(&self.environment.entrypoint), digest(parts.collect::<Option<Vec<_>>>()?)]))
    }

    /// By either of its keys.
    pub fn task(&self, key: &str) -> Option<&Task> {
        self.by_key.get(key).map(|index| &self.tasks[*index])
    }

    /// `source` gives the key of a task's result and the workflow that produces it. Running a task again may give another
    /// result under the same key, so the workflows are part of this step's key.
    pub fn reduce<'a>(&'a self, source: impl Fn(&'a Task) -> (&'a str, &'a str)) -> Option<Reduce> {
        let line = self.command.reduce.as_deref()?;
        let (keys, workflows): (Vec<_>, Vec<_>) = self.tasks.iter().map(source).unzip();
        let list = digest([line].into_iter().chain(keys.iter().copied()));
        let tasks = || self.tasks.iter().zip(&keys);
        let is_old = tasks().all(|(task, key)| task.key != *key);
        Some(Reduce {
            key: if is_old { list.clone() } else { digest([&list, &digest(workflows)]) },
            list,
            parts: tasks()
                .map(|(task, key)| ((*key).to_owned(), task.directory(key).components().count()))
                .collect(),
            elsewhere: BTreeMap::new(),
        })
    }

    /// "1 file", "2 files", or "2 tasks" if there are parameters.
    pub fn count(&self, count: usize) -> String {
        let noun = if self.tasks.iter().all(|task| task.item.values.is_empty()) { "file" } else { "task" };
        format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
    }
}

fn values(item: &Item) -> String {
    digest(item.values.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]))
}

impl Task {
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        [self.key.as_str()].into_iter().chain(self.old_key.as_deref())
    }

    /// Where its files are in the output directory of the result with that key.
    pub fn directory(&self, key: &str) -> &Path {
        self.name.parent().filter(|_| key == self.key).unwrap_or(Path::new(""))
    }
}
