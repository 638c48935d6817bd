//! Keeps a task's result: one small file in the journal, and anything else in the task's directory of the volume.

use crate::ledger::Ledger;
use crate::list::Task;
use crate::paths::{DONE, RESULTS, TASK};
use crate::record::End;
use crate::settings::{SMALL_BYTES, SUBMISSION_VARIABLE};
use crate::{sys, tree};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The directory of the result, in [`TASK`] and in the volume.
pub const OUTPUT: &str = "output";

/// What makes a result's files durable.
#[derive(Clone, Copy, PartialEq)]
pub enum Durability {
    /// gaggle's volumes apply a pod's changes in order, so its next commit does.
    Ordered,
    /// In a claim of Kubernetes, each needs an `fsync`.
    Synced,
}

pub enum Output {
    Packed {
        suffix: String,
        content: Vec<u8>,
    },
    /// Relative to [`TASK`], each directory before its entries.
    Files(Vec<(PathBuf, Metadata)>),
}

impl Output {
    pub fn read(task: &Task) -> io::Result<Self> {
        let mut files = Vec::new();
        list(OUTPUT.into(), &mut files)?;
        match packable(task, &files) {
            Some((path, suffix)) => Ok(Self::Packed { suffix, content: fs::read(path)? }),
            None => Ok(Self::Files(files)),
        }
    }

    /// For a result that the task has written to the volume itself.
    pub fn sync(&self) -> io::Result<()> {
        let Self::Files(files) = self else { return Ok(()) };
        let mut regular = files.iter().filter(|(_, metadata)| metadata.is_file());
        regular.try_for_each(|(relative, _)| File::open(Path::new(TASK).join(relative))?.sync_all())
    }

    /// `None` if the attempt was cancelled meanwhile.
    pub fn keep(self, task: &Task, ledger: &Ledger, durability: Durability) -> Option<End> {
        let files = match self {
            Self::Packed { suffix, content } => return Some(End::Packed { suffix, content }),
            Self::Files(files) => files,
        };
        let permit = || if ledger.confirm() { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) };
        match store(&files, &Path::new(RESULTS).join(&task.key), durability, &permit) {
            Ok(()) => Some(End::Stored),
            Err(_) if ledger.is_cancelled() => None,
            Err(error) => crate::fail_to_store(&format!("the result of {}", task.title), &error),
        }
    }
}

/// Also makes the files readable, so that a later error is the volume's.
fn list(relative: PathBuf, files: &mut Vec<(PathBuf, Metadata)>) -> io::Result<()> {
    let path = Path::new(TASK).join(&relative);
    let metadata = path.symlink_metadata()?;
    let is_directory = metadata.is_dir();
    let needed = if is_directory { 0o500 } else { 0o400 };
    if metadata.mode() & needed != needed {
        fs::set_permissions(&path, PermissionsExt::from_mode(metadata.mode() | needed))?;
    }
    files.push((relative.clone(), metadata));
    if is_directory {
        for name in tree::names(&path)? {
            list(relative.join(name), files)?;
        }
    }
    Ok(())
}

/// The path and the suffix of the only file, if its content and its suffix say all about the result.
fn packable(task: &Task, files: &[(PathBuf, Metadata)]) -> Option<(PathBuf, String)> {
    let ((last, metadata), before) = files.split_last().filter(|_| task.may_pack)?;
    let path = Path::new(TASK).join(last);
    let suffix = str::from_utf8(path.as_os_str().as_bytes().strip_prefix(&task.output[..])?).ok()?.to_owned();
    let is_alone = before.iter().all(|(directory, _)| last.starts_with(directory));
    let is_plain = suffix.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
    // The journal has no mode, so its results arrive as 0644.
    let is_data = metadata.is_file() && metadata.mode() & 0o555 == 0o444;
    (is_alone && is_plain && is_data && metadata.len() <= SMALL_BYTES).then_some((path, suffix))
}

fn store(
    files: &[(PathBuf, Metadata)],
    directory: &Path,
    durability: Durability,
    permit: tree::Permit,
) -> io::Result<()> {
    let close = |file: File| {
        if durability == Durability::Synced {
            file.sync_all()?;
        }
        sys::close_checked(file)
    };
    permit()?;
    match fs::create_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => clear(directory)?,
        result => result?,
    }
    for (relative, metadata) in files {
        tree::copy_entry(&Path::new(TASK).join(relative), metadata, &directory.join(relative), permit)?
            .map_or(Ok(()), close)?;
    }
    permit()?;
    close(File::create(marker(directory))?)
}

/// Empties a result's directory. The marker goes first, so that a part of the old result never counts as done.
pub fn clear(directory: &Path) -> io::Result<()> {
    let mut names = tree::names(directory)?;
    names.sort_by_key(|name| !name.as_bytes().starts_with(DONE.as_bytes()));
    names.iter().try_for_each(|name| tree::remove(&directory.join(name)))
}

/// The file that says that this submission has completed the result in the directory.
pub fn marker(directory: &Path) -> PathBuf {
    directory.join(format!("{DONE}{}", crate::variable::<String>(SUBMISSION_VARIABLE)))
}
