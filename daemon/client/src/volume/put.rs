//! `gaggle volume put`.

use super::PARALLEL;
use super::progress::Progress;
use super::remote::{Remote, below, own_name, path_of, printable};
use anyhow::{Context, bail};
use axum::body::Body;
use axum::http::Method;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::listing::{Entry, Kind, escape};
use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tokio_util::io::ReaderStream;

const CHUNK_BYTES: usize = 512 << 10;

struct Upload<'a> {
    source: PathBuf,
    metadata: Metadata,
    target: Remote<'a>,
    present: Option<Entry>,
}

pub async fn run(sources: &[PathBuf], target: &Remote<'_>) -> anyhow::Result<()> {
    let into_directory = sources.len() > 1
        || own_name(&target.path).is_none()
        || target.list_if_present(0).await?.iter().any(|entry| entry.kind == Kind::Directory);
    let trees = sources.iter().map(|source| {
        let name = own_name(source).filter(|_| into_directory || source.is_dir());
        Ok((target.join(name.unwrap_or_default()), walk(source)?))
    });
    Ok(upload(&trees.collect::<anyhow::Result<Vec<_>>>()?).await?.finish()?)
}

/// A local file, directory or link, and where it goes in a tree.
#[derive(Clone)]
pub struct Local {
    pub relative: PathBuf,
    pub source: PathBuf,
    pub metadata: Metadata,
}

/// Copies each tree to the path before it.
pub async fn upload(trees: &[(Remote<'_>, Vec<Local>)]) -> anyhow::Result<Progress> {
    let mut uploads = Vec::new();
    for (top, files) in trees {
        let present = top.list_if_present(u32::MAX).await?;
        let mut present: HashMap<_, _> =
            present.into_iter().map(|entry| (path_of(&entry.path), entry)).collect();
        for Local { relative, source, metadata } in files.iter().cloned() {
            uploads.push(Upload {
                source,
                metadata,
                target: top.join(&relative),
                present: present.remove(&relative),
            });
        }
    }
    let mut targets = HashMap::new();
    for upload in uploads.iter().filter(|upload| !upload.metadata.is_dir()) {
        if let Some(other) =
            targets.insert(&upload.target.path, &upload.source).filter(|other| **other != upload.source)
        {
            let (first, second) = (other.display(), upload.source.display());
            bail!(
                "{first} and {second} would both become {}; put them into different directories",
                upload.target
            );
        }
    }
    let progress = Progress::new(
        uploads.iter().filter(|upload| upload.metadata.is_file()).map(|upload| upload.metadata.len()).sum(),
    );
    let send = async |upload: &Upload| {
        upload.send(&progress).await.with_context(|| format!("cannot copy {}", upload.source.display()))
    };
    stream::iter(&uploads).map(Ok).try_for_each_concurrent(PARALLEL, &send).await?;
    Ok(progress)
}

/// A source and all below it. A symbolic link is followed only if it is the source itself.
pub fn walk(source: &Path) -> anyhow::Result<Vec<Local>> {
    let unreadable = |path: &Path| format!("cannot read {}", path.display());
    let top = fs::metadata(source).with_context(|| unreadable(source))?;
    anyhow::ensure!(
        top.is_file() || top.is_dir(),
        "{} is not a file or directory; save it to a file first",
        source.display()
    );
    let (mut found, mut open) = (Vec::new(), vec![(PathBuf::new(), top)]);
    while let Some((relative, metadata)) = open.pop() {
        if metadata.is_dir() {
            let dir = below(source, &relative);
            for entry in fs::read_dir(&dir).with_context(|| unreadable(&dir))? {
                let entry = entry.with_context(|| unreadable(&dir))?;
                open.push((
                    relative.join(entry.file_name()),
                    entry.metadata().with_context(|| unreadable(&entry.path()))?,
                ));
            }
        }
        found.push(Local { source: below(source, &relative), relative, metadata });
    }
    Ok(found)
}

impl Upload<'_> {
    async fn send(&self, progress: &Progress) -> anyhow::Result<()> {
        let Self { source, metadata, target, present } = self;
        progress.bar.set_message(printable(source));
        if metadata.is_file() {
            return self.send_file(progress).await;
        } else if metadata.is_symlink() {
            let link = escape(fs::read_link(source)?.as_os_str().as_bytes());
            if present.as_ref().is_some_and(|entry| entry.target.as_ref() == Some(&link)) {
                progress.skipped(0);
            } else {
                target.change(Method::PUT, target.query().with("target", link)).await?;
                progress.copied(0);
            }
        } else if !metadata.is_dir() {
            progress.unsupported(&printable(source));
        } else if present.as_ref().is_none_or(|entry| entry.kind != Kind::Directory) {
            target.change(Method::PUT, target.query().with("directory", "true")).await?;
        }
        Ok(())
    }

    async fn send_file(&self, progress: &Progress) -> anyhow::Result<()> {
        let file = tokio::fs::File::open(&self.source).await?;
        let metadata = file.metadata().await?;
        // Pods run under any user id, and the local owner means nothing to them.
        let mode: u16 = if metadata.mode() & 0o100 == 0 { 0o666 } else { 0o777 };
        let (source, size) = (self.source.clone(), metadata.len());
        if let Some(entry) = self.present.clone().filter(|entry| entry.mode & 0o100 == mode & 0o100)
            && tokio::task::spawn_blocking(move || entry.matches(File::open(source)?)).await??
        {
            progress.skipped(size);
            return Ok(());
        }
        let mtime_ns = metadata.mtime().saturating_mul(1_000_000_000).saturating_add(metadata.mtime_nsec());
        let query = self.target.query().with("mode", mode.to_string()).with("mtime_ns", mtime_ns.to_string());
        let bar = progress.bar.clone();
        let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES)
            .inspect_ok(move |chunk| bar.inc(chunk.len() as u64));
        self.target.upload(query, size, Body::from_stream(chunks)).await?;
        let after = fs::metadata(&self.source)?;
        let unchanged = after.len() == size && after.modified()? == metadata.modified()?;
        anyhow::ensure!(unchanged, "it changed while it was copied; repeat the command");
        progress.copied(size);
        Ok(())
    }
}
