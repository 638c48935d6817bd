//! The local files of a run, and the hash that stands for each input in keys.

use super::command::Step;
use super::digest::digest;
use super::item::{Input, Source};
use gaggle_base::platform::to_bytes;
use gaggle_base::served::Attributes;
use gaggle_client_base::platform::is_executable;
use gaggle_client_base::volume::Local;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// Its hash, and its files.
pub(crate) type WorkingDirectory = (String, Vec<Local>);

/// The local files of a run, as they were hashed.
#[derive(Clone, Default)]
pub(crate) struct Files {
    /// Of every file that is uploaded.
    pub versions: HashMap<PathBuf, Version>,
    /// Set if local inputs and references are read in place: the attributes of their files.
    pub in_place: Option<HashMap<PathBuf, Attributes>>,
    /// That of the tasks.
    pub includes: Option<WorkingDirectory>,
    /// That of the reduce step, if it has further files.
    pub reduce_includes: Option<WorkingDirectory>,
    /// What all tasks read.
    pub references: Vec<Arc<Input>>,
    /// The hashes of local directories.
    directories: HashMap<PathBuf, String>,
}

#[derive(Clone)]
pub(crate) struct Version {
    /// The hash of the content.
    pub content: String,
    pub size: u64,
    pub modified: SystemTime,
    pub is_executable: bool,
}

impl Files {
    /// `None` if the step runs in the image's.
    pub(crate) fn working_directory(&self, step: Step) -> Option<&WorkingDirectory> {
        self.reduce_includes.as_ref().filter(|_| step == Step::Reduce).or(self.includes.as_ref())
    }

    /// Those of the tasks and, `with_reduce`, of that step.
    pub(crate) fn working_directories(
        &self,
        with_reduce: bool,
    ) -> impl Iterator<Item = &WorkingDirectory> + Clone {
        self.includes.iter().chain(self.reduce_includes.iter().filter(move |_| with_reduce))
    }

    /// Must come before [`Self::content`] for a directory.
    pub(super) fn add_directory(&mut self, input: &Input) {
        let (Source::File(path), Some(tree)) = (&input.source, &input.tree) else { return };
        if self.directories.contains_key(path) {
            return;
        }
        let parts = tree.iter().flat_map(|Local { relative, source, metadata }| {
            let content = match metadata.is_dir() {
                true => "directory".into(),
                false => format!("{} {}", self.of_file(source), is_executable(metadata)),
            };
            [to_bytes(relative).into_owned(), content.into()]
        });
        let hash = digest(parts);
        self.directories.insert(path.clone(), hash);
    }

    /// The hash of an input's content, of its version in place or in a volume, or of its address.
    pub(crate) fn content(&self, input: &Input) -> String {
        match &input.source {
            Source::File(path) if input.tree.is_some() => self.directories[path].clone(),
            Source::File(path) => self.of_file(path),
            Source::Address(address) => digest(["address", address]),
            Source::Volume(file) => {
                digest([file.volume.as_bytes(), &to_bytes(&file.path), file.content.as_bytes()])
            }
        }
    }

    fn of_file(&self, path: &Path) -> String {
        match &self.in_place {
            Some(files) => digest([b"in place", &files[path].version.0[..]]),
            None => self.versions[path].content.clone(),
        }
    }
}
