//! Puts a task's inputs into [`INPUTS`]. The check of the container removes them again.

use crate::list::Task;
use crate::paths::{INPUTS, STORED};
use crate::tree::{self, path_of};
use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};

/// An input may be evicted once its task has failed.
pub fn are_gone(task: &Task) -> bool {
    task.stored.iter().any(|hash| Path::new(STORED).join(hash).try_exists().is_ok_and(|exists| !exists))
}

pub fn provide(task: &Task) -> io::Result<()> {
    if let Some(packed) = &task.packed {
        tree::create_parent(path_of(&packed.path))?;
        fs::write(path_of(&packed.path), &packed.content)?;
    }
    for hash in BTreeSet::from_iter(&task.stored) {
        symlink(Path::new(STORED).join(hash), Path::new(INPUTS).join(hash))?;
    }
    Ok(())
}
