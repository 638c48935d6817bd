//! Reading a backup without a cluster.

use super::manifest::Manifest;
use super::repository::Repository;
use super::save::hashes;
use crate::failure::Tally;
use crate::volume::{PARALLEL, Progress, Source, below, download_each_into, path_of};
use crate::{platform, say};
use anyhow::{Context, ensure};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use gaggle_base::files::{self, Flush};
use gaggle_base::listing::Entry;
use gaggle_base::platform::{to_bytes, to_path};
use serde_json::json;
use std::collections::HashSet;
use std::ffi::OsStr;
use std::fmt;
use std::io::Write;
use std::path::{Component, Path, PathBuf};

/// The bytes of these parts of a file.
pub fn content(
    repository: Repository,
    parts: Vec<(u64, Option<String>)>,
) -> impl Stream<Item = anyhow::Result<Vec<u8>>> + Send + 'static {
    let read = move |(size, hash): (u64, Option<String>)| {
        let repository = repository.clone();
        async move {
            match hash {
                Some(hash) => repository.read_piece(&hash).await,
                None => Ok(vec![0; u32::try_from(size)? as usize]),
            }
        }
    };
    stream::iter(parts).map(read).buffered(2)
}

struct SavedFile<'a> {
    repository: &'a Repository,
    entry: &'a Entry,
    name: String,
}

impl fmt::Display for SavedFile<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Source for SavedFile<'_> {
    async fn copy_to(&self, to: &mut impl Write) -> anyhow::Result<()> {
        let mut parts = std::pin::pin!(content(self.repository.clone(), self.entry.parts.clone()));
        while let Some(bytes) = parts.try_next().await? {
            to.write_all(&bytes)?;
        }
        Ok(())
    }
}

/// `only` is `[NAMESPACE/]VOLUME[:PATH]`.
pub async fn run(
    repository: &Repository,
    manifest: &Manifest,
    dir: &Path,
    only: Option<&OsStr>,
) -> anyhow::Result<()> {
    let given = to_bytes(only.unwrap_or_default());
    let mut words = given.splitn(2, |byte| *byte == b':');
    let chosen = String::from_utf8_lossy(words.next().unwrap_or_default());
    let path = to_path(words.next().unwrap_or_default());
    let path: PathBuf = path.components().filter(|part| matches!(part, Component::Normal(_))).collect();
    let is_wanted = |escaped: &str| path_of(escaped).starts_with(&path);
    let progress = Progress::new(0);
    let mut tally = Tally::default();
    let mut is_found = only.is_none();
    for volume in &manifest.volumes {
        let top = format!("{}/{}", volume.namespace, volume.name);
        if only.is_some() && chosen != top && chosen != volume.name {
            continue;
        }
        volume.report_missing(is_wanted, &mut tally);
        let files = volume.files(repository).await?;
        let copies = files.iter().filter(|(entry, _)| is_wanted(&entry.path)).map(|(entry, _)| {
            let source = SavedFile { repository, entry, name: volume.describe(&entry.path) };
            (source, entry, below(top.as_ref(), &path_of(&entry.path)))
        });
        let copies: Vec<_> = copies.collect();
        is_found |= !copies.is_empty();
        // One damaged piece must not cost the other files.
        download_each_into(dir, &copies, &progress, |copied| {
            tally.note(copied);
            Ok(())
        })
        .await?;
    }
    ensure!(is_found, "the backup has no {}", only.unwrap_or_default().display());
    if only.is_none() {
        write_objects(manifest, dir)
            .with_context(|| format!("cannot write objects.json in {}", dir.display()))?;
    }
    progress.finish()?;
    tally.finish()
}

/// Only its owner can read the file, which holds Secrets.
fn write_objects(manifest: &Manifest, dir: &Path) -> anyhow::Result<()> {
    platform::create_dir_all(dir)?;
    let items: Vec<_> = manifest.objects.iter().map(|saved| &saved.object).collect();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    files::replace(&dir.join("objects.json"), &serde_json::to_vec_pretty(&list)?, Flush::Nothing)?;
    Ok(platform::give_to_invoker(dir, ["objects.json".as_ref()])?)
}

pub async fn verify(repository: &Repository, manifest: &Manifest) -> anyhow::Result<()> {
    let mut tally = Tally::default();
    for volume in &manifest.volumes {
        volume.report_missing(|_| true, &mut tally);
        let files = volume.files(repository).await?;
        let mut seen = HashSet::new();
        let parts = files.iter().flat_map(|(entry, _)| hashes(entry).map(move |hash| (entry, hash)));
        let progress = Progress::new(volume.bytes);
        let read = async |(entry, hash): (&Entry, &str)| {
            repository.read_piece(hash).await.with_context(|| volume.describe(&entry.path))
        };
        let mut reads =
            stream::iter(parts.filter(|(_, hash)| seen.insert(*hash))).map(read).buffer_unordered(PARALLEL);
        while let Some(bytes) = reads.next().await {
            progress.bar.inc(tally.note(bytes).map_or(0, |bytes| bytes.len() as u64));
        }
    }
    tally.finish()?;
    say("all files are intact");
    Ok(())
}
