//! Taking files out of a backup, without a cluster.

use super::fault::{Outage, ensure_unmixed, is_damage, remedy};
use super::index::Index;
use super::manifest::{File, Manifest};
use super::repository::Repository;
use super::{privacy, secrets};
use crate::say;
use crate::volume::{Progress, Source, below, path_of, printable, restore_into};
use anyhow::{Context, anyhow, ensure};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use gaggle_base::files::{self, Flush};
use gaggle_base::listing::{Entry, Kind};
use gaggle_base::platform::{to_bytes, to_path};
use gaggle_client_base::failure::Tally;
use gaggle_client_base::platform;
use serde_json::json;
use std::collections::HashSet;
use std::ffi::OsStr;
use std::io::Write;
use std::path::{Component, Path, PathBuf};
use std::{fmt, fs};

/// The bytes of these parts of a file.
pub(super) fn content(
    repository: Repository,
    parts: Vec<(u64, Option<String>)>,
) -> impl Stream<Item = anyhow::Result<Vec<u8>>> + Send + 'static {
    let read = move |(size, hash): (u64, Option<String>)| {
        let repository = repository.clone();
        async move {
            match hash {
                Some(hash) => Ok(repository.read_piece(&hash).await??),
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
pub(super) async fn run(
    repository: &Repository,
    index: &Index,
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
    let mut is_damaged = false;
    let mut is_found = only.is_none();
    for volume in &index.manifest.volumes {
        let top = volume.full_name();
        if only.is_some() && chosen != top && chosen != volume.name {
            continue;
        }
        volume.report_missing(is_wanted, &mut tally);
        // Damage must not cost the other files, or the other volumes.
        let mut judge = |outcome: anyhow::Result<()>| match outcome {
            Err(error) if error.is::<Outage>() => Err(error),
            outcome => {
                is_damaged |= outcome.as_ref().is_err_and(is_damage);
                tally.note(outcome);
                Ok(())
            }
        };
        let copy = async {
            let files = index.files(repository, volume).await?;
            if !files.iter().any(|(entry, _)| is_wanted(&entry.path)) {
                return Ok(false);
            }
            // The directories above the path come too, since their modes protect it.
            let files_and_parents = files
                .iter()
                .filter(|(entry, _)| is_wanted(&entry.path) || path.starts_with(path_of(&entry.path)));
            let copies = files_and_parents.map(|(entry, _)| {
                let source = SavedFile { repository, entry, name: volume.describe(&entry.path) };
                (source, entry, below(top.as_ref(), &path_of(&entry.path)))
            });
            restore_into(dir, &copies.collect::<Vec<_>>(), &progress, &mut judge).await?;
            let root = dir.join(&top);
            judge(ensure_unmixed(&strangers(&root, &path, &files)).with_context(|| printable(&root)))?;
            anyhow::Ok(true)
        };
        let copied = copy.await.with_context(|| format!("cannot restore the volume {top}"));
        is_found |= !matches!(copied, Ok(false));
        judge(copied.map(drop))?;
    }
    ensure!(is_found, "the backup has no {}", only.unwrap_or_default().display());
    if only.is_none() {
        let left_out = write_objects(&index.manifest, dir)
            .with_context(|| format!("cannot write objects.json in {}", dir.display()))?;
        if left_out > 0 {
            tally.note::<()>(Err(anyhow!(
                "objects.json lacks the Secrets, since other users can read files in {}; choose a file system that has modes",
                dir.display()
            )));
        }
    }
    say(&progress.summary());
    ensure!(!is_damaged, "the files named above are not restored; {}", remedy(repository));
    tally.finish()
}

/// What lies in the listed directories at or below `path`, and is not listed.
fn strangers(root: &Path, path: &Path, files: &[File]) -> Vec<PathBuf> {
    let listed: HashSet<PathBuf> = files.iter().map(|(entry, _)| path_of(&entry.path)).collect();
    let directories = files.iter().filter(|(entry, _)| entry.kind == Kind::Directory);
    let directories = directories.map(|(entry, _)| path_of(&entry.path)).filter(|dir| dir.starts_with(path));
    let present = directories.flat_map(|dir| {
        let entries = fs::read_dir(root.join(&dir)).into_iter().flatten().flatten();
        entries.map(move |entry| dir.join(entry.file_name()))
    });
    present.filter(|file| !listed.contains(file)).collect()
}

/// The file holds Secrets only if its owner alone can read it. Returns how many were left out.
fn write_objects(manifest: &Manifest, dir: &Path) -> anyhow::Result<usize> {
    platform::create_dir_all(dir)?;
    let is_private = privacy::is_private(dir)?;
    let written = manifest.objects.iter().filter(|saved| is_private || saved.kind() != secrets::KIND);
    let items: Vec<_> = written.map(|saved| &saved.object).collect();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    files::replace(&dir.join("objects.json"), &serde_json::to_vec_pretty(&list)?, Flush::Nothing)?;
    platform::give_to_invoker(dir, ["objects.json".as_ref()])?;
    Ok(manifest.objects.len() - items.len())
}
