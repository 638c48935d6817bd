//! The local directory of results.

use super::inputs::{Input, Source};
use super::plan::Plan;
use super::store::{Finished, Store};
use super::workflow::REDUCED;
use crate::failure::Usage;
use crate::volume::{below, download_into, path_of, printable, walk};
use anyhow::{Context, Result, bail};
use gaggle_base::listing::Kind;
use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub struct Target {
    root: PathBuf,
    /// The device and inode of each input file.
    inputs: HashSet<(u64, u64)>,
}

fn identity(path: &Path) -> Option<(u64, u64)> {
    std::fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()))
}

impl Target {
    pub fn new(root: &Path, inputs: &[Input]) -> Result<Self> {
        let files = inputs.iter().filter_map(|input| match &input.source {
            Source::File(path) => identity(path),
            Source::Address(_) => None,
        });
        let target = Self { root: root.into(), inputs: files.collect() };
        inputs.iter().try_for_each(|input| target.protect_input(&input.relative))?;
        Ok(target)
    }

    pub fn create(&self) -> Result<()> {
        crate::sudo::create_dir_all(&self.root)
            .with_context(|| format!("cannot use {} as a directory", self.root.display()))
    }

    fn protect_input(&self, relative: &Path) -> Result<()> {
        let path = self.root.join(relative);
        if identity(&path).is_some_and(|file| self.inputs.contains(&file)) {
            bail!(Usage(format!(
                "a result would overwrite the input {}; choose another --output",
                printable(&path)
            )));
        }
        Ok(())
    }

    /// Downloads the results that are missing or differ.
    pub async fn download(
        &self,
        store: &Store<'_>,
        plan: &Plan,
        finished: &HashMap<String, Finished>,
    ) -> Result<()> {
        let tasks =
            plan.tasks.iter().map(|task| (&task.key, task.name.as_os_str(), task.input.relative.as_path()));
        let reduce = plan.reduce_key.iter().map(|key| (key, OsStr::new(REDUCED), Path::new(REDUCED)));
        let (mut copies, mut owners, mut directories) = (Vec::new(), HashMap::new(), Vec::new());
        for (key, inside, relative) in tasks.chain(reduce) {
            for entry in finished.get(key).iter().flat_map(|task| &task.entries) {
                let written = path_of(&entry.path);
                let path = local_path(&written, inside, relative);
                if let Some(other) = owners.insert(path.clone(), relative) {
                    let (first, second, path) = (printable(other), printable(relative), printable(&path));
                    bail!(
                        "{first} and {second} both gave a result named {path}; write to {{output}} or {{output}}.SUFFIX"
                    );
                }
                self.protect_input(&path)?;
                directories.extend(
                    (entry.kind == Kind::Directory && !entry.path.contains('/')).then(|| path.clone()),
                );
                copies.push((store.output(key).join(&written), entry, path));
            }
        }
        eprintln!("download: {}", download_into(&self.root, &copies).await?.summary());
        for directory in directories {
            let mut found =
                walk(&self.root.join(&directory))?.into_iter().map(|(path, _)| below(&directory, &path));
            if let Some(extra) = found.find(|path| !owners.contains_key(path)) {
                eprintln!(
                    "Warning: {} is not from this run; remove it if it is outdated",
                    printable(&self.root.join(extra))
                );
            }
        }
        Ok(())
    }
}

/// Where a file goes that a task wrote. The name `inside` that its `{output}` had becomes the input's own again.
fn local_path(written: &Path, inside: &OsStr, relative: &Path) -> PathBuf {
    match written.as_os_str().as_bytes().strip_prefix(inside.as_bytes()) {
        Some(suffix) => OsStr::from_bytes(&[relative.as_os_str().as_bytes(), suffix].concat()).into(),
        None => relative.with_file_name(written),
    }
}
