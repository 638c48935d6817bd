//! Puts a task's inputs into [`INPUTS`].

use crate::list::Task;
use crate::paths::{INPUTS, STORED};
use crate::tree::{self, path_of};
use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Is renamed to hold each packed input. Removing a directory instead takes milliseconds where the disk is told of
/// each freed block at once.
const SPARE: &str = ".spare";

/// Until it is dropped, the spare directory is the task's.
pub struct Inputs {
    borrowed: Option<PathBuf>,
}

impl Inputs {
    pub fn prepare() -> io::Result<()> {
        fs::create_dir_all(Path::new(INPUTS).join(SPARE))
    }

    /// An input may be evicted once its task has failed.
    pub fn are_gone(task: &Task) -> bool {
        task.stored.iter().any(|hash| Path::new(STORED).join(hash).try_exists().is_ok_and(|exists| !exists))
    }

    pub fn provide(task: &Task) -> io::Result<Self> {
        let top = Path::new(INPUTS);
        let mut inputs = Self { borrowed: None };
        if let Some(packed) = &task.packed {
            let path = path_of(&packed.path);
            if let Some(directory) = path.ancestors().skip(1).find(|path| path.parent() == Some(top)) {
                fs::rename(top.join(SPARE), directory)?;
                inputs.borrowed = Some(directory.into());
            }
            tree::create_parent(path)?;
            fs::write(path, &packed.content)?;
        }
        for hash in BTreeSet::from_iter(&task.stored) {
            symlink(Path::new(STORED).join(hash), top.join(hash))?;
        }
        Ok(inputs)
    }
}

impl Drop for Inputs {
    /// The check of the container empties the directory, or notices that it is gone.
    fn drop(&mut self) {
        if let Some(directory) = &self.borrowed {
            _ = fs::rename(directory, Path::new(INPUTS).join(SPARE));
        }
    }
}
