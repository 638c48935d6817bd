//! Downloads. All writes go through a handle on the target directory, so no name or link leads out of it.

use super::PARALLEL;
use super::content::has_content;
use super::progress::Progress;
use super::remote::{Remote, below, path_of, printable, receive};
use crate::platform;
use anyhow::Context;
use cap_std::fs::{Dir, DirBuilder};
use futures::{StreamExt, stream};
use gaggle_base::listing::{Entry, Kind};
use gaggle_base::platform::DistinctNames;
use k8s_openapi::jiff::Timestamp;
use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};

/// Copies each entry to its path below `root`.
pub async fn download_into<S: Source>(
    root: &Path,
    copies: &[(S, &Entry, PathBuf)],
    progress: &Progress,
) -> anyhow::Result<()> {
    copy_into(root, copies, progress, |_| 0o777, |copied| copied).await
}

/// As [`download_into`], but a new directory is no more open to others than its source. It goes on after a file for which
/// `judge` returns no error.
pub async fn restore_into<S: Source>(
    root: &Path,
    copies: &[(S, &Entry, PathBuf)],
    progress: &Progress,
    judge: impl FnMut(anyhow::Result<()>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    copy_into(root, copies, progress, |entry| u32::from(entry.mode) & 0o777 | 0o700, judge).await
}

async fn copy_into<S: Source>(
    root: &Path,
    copies: &[(S, &Entry, PathBuf)],
    progress: &Progress,
    directory_mode: fn(&Entry) -> u32,
    mut judge: impl FnMut(anyhow::Result<()>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut names = DistinctNames::default();
    copies.iter().try_for_each(|(.., path)| names.add(path))?;
    let root = Path::new(".").join(root);
    let dir = platform::create_dir_all(&root)
        .and_then(|()| Dir::open_ambient_dir(&root, cap_std::ambient_authority()));
    let dir = dir.with_context(|| format!("cannot use {} as a directory", root.display()))?;

    let files = copies.iter().map(|(_, entry, _)| entry).filter(|entry| entry.kind == Kind::File);
    progress.bar.inc_length(files.map(|entry| entry.size).sum());
    let copy = async |(source, entry, path): &(S, &Entry, PathBuf)| {
        let copied = Download { source, entry, dir: &dir, path, progress }.run(directory_mode(entry)).await;
        copied.with_context(|| {
            format!(
                "cannot copy {source} to {}",
                printable(&below(&root, path).components().collect::<PathBuf>())
            )
        })
    };
    let (directories, others): (Vec<_>, Vec<_>) =
        copies.iter().partition(|(_, entry, _)| entry.kind == Kind::Directory);
    for directory in directories {
        copy(directory).await?;
    }
    let mut outcomes = stream::iter(others).map(&copy).buffer_unordered(PARALLEL);
    while let Some(copied) = outcomes.next().await {
        judge(copied)?;
    }
    platform::give_to_invoker(&root, copies.iter().map(|(.., path)| path.as_path())).with_context(|| {
        format!(
            "cannot give the files in {} to {}",
            root.display(),
            platform::login_name().unwrap_or_default()
        )
    })
}

/// Where a file's content comes from.
pub trait Source: Display {
    /// Writes the whole content.
    fn copy_to(&self, to: &mut impl Write) -> impl Future<Output = anyhow::Result<()>>;
}

impl Source for Remote<'_> {
    async fn copy_to(&self, to: &mut impl Write) -> anyhow::Result<()> {
        receive(self, self.download(), to).await
    }
}

struct Download<'a, S> {
    source: &'a S,
    entry: &'a Entry,
    dir: &'a Dir,
    path: &'a Path,
    progress: &'a Progress,
}

/// A file that has not got its name yet. It is removed if the download fails.
struct Partial<'a>(&'a Dir, &'a Path);

impl Drop for Partial<'_> {
    fn drop(&mut self) {
        let _ = self.0.remove_file(self.1);
    }
}

impl<S: Source> Download<'_, S> {
    async fn run(self, directory_mode: u32) -> anyhow::Result<()> {
        self.progress.bar.set_message(printable(self.path));
        let size = if self.entry.kind == Kind::File { self.entry.size } else { 0 };
        match self.entry.kind {
            Kind::Directory => match self.create_directory(directory_mode) {
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                    anyhow::bail!(
                        "a file, or a link that leads out of the target, has that name; move it away"
                    )
                }
                created => created?,
            },
            Kind::Fifo | Kind::Socket => self.progress.unsupported(self.source),
            Kind::File | Kind::Symlink if self.is_present().await? => self.progress.skipped(size),
            Kind::File | Kind::Symlink => {
                self.replace().await?;
                self.progress.copied(size);
            }
        }
        Ok(())
    }

    fn create_directory(&self, #[cfg_attr(not(unix), expect(unused))] mode: u32) -> std::io::Result<()> {
        self.create_parent()?;
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        cap_std::fs::DirBuilderExt::mode(&mut builder, mode);
        self.dir.create_dir_with(self.path, builder.recursive(true))
    }

    fn create_parent(&self) -> std::io::Result<()> {
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        parent.map_or(Ok(()), |parent| self.dir.create_dir_all(parent))
    }

    async fn is_present(&self) -> anyhow::Result<bool> {
        if let Some(target) = &self.entry.target {
            return Ok(self.dir.read_link_contents(self.path).is_ok_and(|link| link == path_of(target)));
        }
        if !self.dir.symlink_metadata(self.path).is_ok_and(|local| local.is_file()) {
            return Ok(false);
        }
        let (entry, file) = (self.entry.clone(), self.dir.open(self.path)?.into_std());
        Ok(tokio::task::spawn_blocking(move || has_content(&entry, file)).await??)
    }

    async fn replace(&self) -> anyhow::Result<()> {
        self.create_parent()?;
        // The name depends on the file alone, so that the next run removes what an interrupted one left.
        let name = blake3::hash(self.path.as_os_str().as_encoded_bytes()).to_hex();
        let partial = self.path.with_file_name(format!(".gaggle-{}.part", &name[..16]));
        drop(Partial(self.dir, &partial));
        let _partial = Partial(self.dir, &partial);
        if let Some(target) = &self.entry.target {
            platform::symlink_in(self.dir, &path_of(target), &partial)?;
        } else {
            let file = platform::create_file(self.dir, &partial, self.entry.mode.into())?.into_std();
            self.source.copy_to(&mut self.progress.bar.wrap_write(&file)).await?;
            file.set_modified(Timestamp::from_nanosecond(self.entry.mtime_ns.into())?.into())?;
        }
        Ok(self.dir.rename(&partial, self.dir, self.path)?)
    }
}
