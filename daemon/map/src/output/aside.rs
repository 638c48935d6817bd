//! Clears the way for downloads. It deletes only an unchanged download whose successor is about to arrive, and moves
//! all else to a hidden directory.

use anyhow::{Context, Result};
use cap_std::fs::Dir;
use gaggle_base::listing::{Entry, Kind};
use gaggle_client_base::platform;
use gaggle_client_base::volume::content::has_content;
use gaggle_client_base::volume::{Local, path_of, printable};
use k8s_openapi::jiff::Zoned;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// For unchanged downloads.
pub(crate) const OUTDATED: &str = ".outdated";
/// For files that somebody has edited or made.
pub(crate) const REPLACED: &str = ".replaced";

/// The files of a download, by their paths below the directory. Parents come first.
pub(crate) type Download = BTreeMap<PathBuf, Entry>;

pub(crate) struct Aside {
    root: PathBuf,
    /// When the command began, as a directory's name.
    time: String,
    /// The paths that were moved, by the directory that has them now.
    moved: RefCell<BTreeMap<PathBuf, Vec<PathBuf>>>,
}

impl Aside {
    pub(crate) fn new(root: &Path) -> Self {
        let time = Zoned::now().strftime("%Y-%m-%d_%H%M%S").to_string();
        Self { root: root.into(), time, moved: RefCell::default() }
    }

    /// Frees `path` for `wanted`, unless that is there already: then it returns the file. `earlier` was downloaded to it.
    pub(crate) async fn clear(
        &self,
        path: &Path,
        wanted: &Entry,
        earlier: Option<&Entry>,
    ) -> Result<Option<Local>> {
        let full = self.root.join(path);
        let Ok(found) = full.symlink_metadata() else { return Ok(None) };
        if let Some(file) = self.intact(path, wanted).await? {
            return Ok(Some(file));
        }
        let is_own = match earlier {
            Some(entry) if !found.is_dir() => self.intact(path, entry).await?.is_some(),
            _ => false,
        };
        if is_own {
            self.open()?.remove_file(path).with_context(|| format!("cannot replace {}", printable(&full)))?;
        } else if !found.is_dir() || self.open()?.remove_dir(path).is_err() {
            self.put(path, REPLACED)?;
        }
        Ok(None)
    }

    /// Moves what is left of a download, and removes the directories that this empties.
    pub(crate) async fn retire(&self, download: &Download) -> Result<()> {
        for (path, entry) in download.iter().rev() {
            let Ok(found) = self.root.join(path).symlink_metadata() else { continue };
            if !found.is_dir() {
                self.put(path, if self.intact(path, entry).await?.is_some() { OUTDATED } else { REPLACED })?;
            }
            let dir = self.open()?;
            // This removes only empty directories.
            path.ancestors()
                .filter(|path| path.file_name().is_some())
                .for_each(|path| _ = dir.remove_dir(path));
        }
        Ok(())
    }

    /// The paths that were moved since the last call, by the directory that has them now, and whether they were unchanged
    /// downloads.
    pub(crate) fn take_moved(&self) -> impl Iterator<Item = (PathBuf, bool, Vec<PathBuf>)> {
        let moved = self.moved.take().into_iter();
        moved.map(|(to, paths)| (self.root.join(&to), to.starts_with(OUTDATED), paths))
    }

    async fn intact(&self, path: &Path, entry: &Entry) -> Result<Option<Local>> {
        let (entry, path) = (entry.clone(), self.root.join(path));
        Ok(tokio::task::spawn_blocking(move || local_copy(&entry, path)).await?)
    }

    /// No name or link leads out of this handle.
    fn open(&self) -> Result<Dir> {
        Dir::open_ambient_dir(&self.root, cap_std::ambient_authority())
            .with_context(|| format!("cannot open {}", printable(&self.root)))
    }

    /// Replaces nothing: if the path is taken, the file goes to a directory that is named after the time.
    fn put(&self, path: &Path, hidden: &str) -> Result<()> {
        let dir = self.open()?;
        let hidden = Path::new(hidden);
        let dated = (1..100)
            .map(|n| hidden.join(if n == 1 { self.time.clone() } else { format!("{}-{n}", self.time) }));
        let mut places = (hidden == OUTDATED).then(|| hidden.to_owned()).into_iter().chain(dated);
        let is_free =
            |to: &Path| dir.symlink_metadata(to).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let place = places.find(|place| is_free(&place.join(path)));
        let failure = || {
            let (file, hidden) = (self.root.join(path), self.root.join(hidden));
            format!("cannot move {} to {}; move it away yourself", printable(&file), printable(&hidden))
        };
        let place = place.with_context(failure)?;
        let to = place.join(path);
        let parent = to.parent().unwrap_or(&place);
        dir.create_dir_all(parent)
            .and_then(|()| platform::give_to_invoker(&self.root, [parent]))
            .and_then(|()| dir.rename(path, &dir, &to))
            .with_context(failure)?;
        self.moved.borrow_mut().entry(place).or_default().push(path.into());
        Ok(())
    }
}

/// `None` unless the file is what the entry says. Its metadata is from before it was read.
pub(crate) fn local_copy(entry: &Entry, source: PathBuf) -> Option<Local> {
    let metadata = fs::symlink_metadata(&source).ok()?;
    let is_intact = match entry.kind {
        Kind::Directory => metadata.is_dir(),
        Kind::File => metadata.is_file() && has_content(entry, File::open(&source).ok()?).ok()?,
        Kind::Symlink => fs::read_link(&source).ok()? == path_of(entry.target.as_ref()?),
        // These are never downloaded.
        Kind::Fifo | Kind::Socket => false,
    };
    is_intact.then(|| Local { relative: path_of(&entry.path), source, metadata })
}
