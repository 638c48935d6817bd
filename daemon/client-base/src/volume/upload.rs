//! Uploads to a shared volume.

use super::PARALLEL;
use super::progress::Progress;
use super::remote::{Remote, below, empty_if_absent, path_of, printable};
use crate::platform::is_executable;
use anyhow::{Context, bail, ensure};
use axum::body::Body;
use axum::http::Method;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::listing::{Entry, Kind, Listed, escape};
use gaggle_base::platform::to_bytes;
use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio_util::io::ReaderStream;

const CHUNK_BYTES: usize = 512 << 10;

const CHANGED: &str = "it changed while it was read; repeat the command";

/// Which state of the local files is uploaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sources {
    /// As each is when its turn comes.
    Current,
    /// As they were listed, since their targets are named after their content. A target that has a file's size and time
    /// is not compared with it.
    Listed,
}

/// One file, directory or link to be copied.
pub struct Upload<'a> {
    sources: Sources,
    source: PathBuf,
    metadata: Metadata,
    target: Remote<'a>,
    present: Option<Entry>,
}

/// A local file, directory or link, and where it goes in a tree.
#[derive(Clone)]
pub struct Local {
    /// Below the top of the tree.
    pub relative: PathBuf,
    /// The local path.
    pub source: PathBuf,
    /// From when it was listed.
    pub metadata: Metadata,
}

/// What copies each tree to the path before it.
pub async fn list_uploads<'a>(
    trees: &[(Remote<'a>, Vec<Local>)],
    sources: Sources,
) -> anyhow::Result<Vec<Upload<'a>>> {
    let mut uploads = Vec::new();
    let mut listings =
        stream::iter(trees).map(|(top, _)| top.list_as(u32::MAX)).buffered(PARALLEL).zip(stream::iter(trees));
    while let Some((listing, (top, files))) = listings.next().await {
        let mut present: Vec<Listed> = empty_if_absent(listing)?;
        // A file whose copies are out of reach is sent again.
        present.retain(|listed| listed.details.shortage.as_ref().is_none_or(|short| !short.upload_helps));
        let mut present: HashMap<_, _> =
            present.into_iter().map(|listed| (path_of(&listed.entry.path), listed.entry)).collect();
        for Local { relative, source, metadata } in files.iter().cloned() {
            uploads.push(Upload {
                sources,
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
    Ok(uploads)
}

/// Runs the uploads, a few at a time.
pub async fn send_all(uploads: &[Upload<'_>], progress: &Progress) -> anyhow::Result<()> {
    stream::iter(uploads).map(Ok).try_for_each_concurrent(PARALLEL, |upload| upload.send(progress)).await
}

/// Since 1970, saturating.
fn nanoseconds(time: SystemTime) -> i64 {
    let count = |span: Duration| i64::try_from(span.as_nanos()).unwrap_or(i64::MAX);
    time.duration_since(UNIX_EPOCH).map_or_else(|earlier| -count(earlier.duration()), count)
}

/// Whether the file still has this size and modification time.
pub fn is_unchanged(path: &Path, before: &Metadata) -> bool {
    let stamp = |file: &Metadata| (file.len(), file.modified().ok());
    fs::metadata(path).is_ok_and(|now| stamp(&now) == stamp(before))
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
    /// The size of its content.
    pub fn bytes(&self) -> u64 {
        if self.metadata.is_file() { self.metadata.len() } else { 0 }
    }

    /// Whether the volume has nothing usable under this name.
    pub fn is_new(&self) -> bool {
        self.present.is_none()
    }

    /// Copies it, unless the volume has it already.
    pub async fn send(&self, progress: &Progress) -> anyhow::Result<()> {
        self.copy(progress).await.with_context(|| format!("cannot copy {}", self.source.display()))
    }

    async fn copy(&self, progress: &Progress) -> anyhow::Result<()> {
        let Self { source, metadata, target, present, .. } = self;
        progress.bar.set_message(printable(source));
        if metadata.is_file() {
            return self.send_file(progress).await;
        } else if metadata.is_symlink() {
            let link = escape(&to_bytes(&fs::read_link(source)?));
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
        let metadata = match self.sources {
            Sources::Current => file.metadata().await?,
            Sources::Listed => self.metadata.clone(),
        };
        // Pods run under any user id, and the local owner means nothing to them.
        let mode: u16 = if is_executable(&metadata) { 0o777 } else { 0o666 };
        let (source, size) = (self.source.clone(), metadata.len());
        let mtime_ns = nanoseconds(metadata.modified()?);
        if let Some(entry) = self.present.clone().filter(|entry| entry.mode & 0o100 == mode & 0o100)
            && ((self.sources == Sources::Listed && (entry.size, entry.mtime_ns) == (size, mtime_ns))
                || tokio::task::spawn_blocking(move || entry.matches(File::open(source)?)).await??)
        {
            progress.skipped(size);
            return Ok(());
        }
        let query = self.target.query().with("mode", mode.to_string()).with("mtime_ns", mtime_ns.to_string());
        let bar = progress.bar.clone();
        let source = self.source.clone();
        let before = metadata.clone();
        let mut read = 0;
        // The last chunk of a changed file is held back, so the volume never has it.
        let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES).map(move |chunk| {
            let chunk = chunk?;
            read += chunk.len() as u64;
            bar.inc(chunk.len() as u64);
            (read < size || is_unchanged(&source, &before))
                .then_some(chunk)
                .ok_or_else(|| io::Error::other(CHANGED))
        });
        ensure!(is_unchanged(&self.source, &metadata), CHANGED);
        let sent = self.target.upload(query, size, Body::from_stream(chunks)).await;
        ensure!(is_unchanged(&self.source, &metadata), CHANGED);
        sent?;
        progress.copied(size);
        Ok(())
    }
}
