//! Taking a [`Survey`], and keeping one for each submission.

use super::interface::Location;
use super::volume::Volume;
use crate::plan::layout::{OWN, SURVEYS};
use crate::plan::{Entries, Survey, VolumeFile};
use anyhow::{Context, Result};
use futures::future::join_all;
use gaggle_base::listing::{Kind, escape};
use gaggle_base::platform::to_bytes;
use gaggle_client_base::volume::{PARALLEL, path_of};
use std::collections::{BTreeSet, HashSet, VecDeque};
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

/// A claim may hold all files of an institute, and a survey is taken at every run.
pub(crate) const MAX_DIRECTORIES: usize = 1000;
pub(crate) const MAX_ENTRIES: usize = 50_000;
/// A listing may take long to fail.
const MAX_FAILURES: usize = 8;
const SUFFIX: &str = ".json";
const READ_WITHIN: Duration = Duration::from_secs(10);

/// Lists the volumes of these files, beginning with the directories that they are in. Also returns the volumes of which
/// something is left out.
pub(crate) async fn take<'a>(
    volume: &Volume<'_>,
    files: impl Iterator<Item = &'a VolumeFile>,
) -> (Survey, BTreeSet<String>) {
    let starts: BTreeSet<_> =
        files.map(|file| (&file.volume, file.path.parent().unwrap_or(Path::new("")))).collect();
    let roots = starts.iter().map(|(name, _)| Location::root(name));
    let mut open =
        VecDeque::from_iter(starts.iter().map(|(name, path)| Location::root(name).join(path)).chain(roots));
    let mut seen = HashSet::new();
    open.retain(|at| seen.insert((at.volume.clone(), at.path.clone())));
    let mut survey = Survey::default();
    let mut failed = Vec::new();
    let mut directories = 0;
    let mut count = 0;
    while !open.is_empty()
        && directories < MAX_DIRECTORIES
        && count < MAX_ENTRIES
        && failed.len() < MAX_FAILURES
    {
        let next: Vec<_> = open.drain(..PARALLEL.min(open.len())).collect();
        for (at, listed) in next.iter().zip(join_all(next.iter().map(|at| list(volume, at))).await) {
            let Ok(entries) = listed else {
                failed.push(at.volume.clone());
                continue;
            };
            directories += 1;
            count += entries.len();
            let below = entries
                .iter()
                .filter(|(_, version)| version.is_empty())
                .map(|(name, _)| at.join(path_of(name)));
            open.extend(below.filter(|at| seen.insert((at.volume.clone(), at.path.clone()))));
            survey.volumes.entry(at.volume.clone()).or_default().insert(escape(&to_bytes(&at.path)), entries);
        }
    }
    (survey, open.into_iter().map(|at| at.volume).chain(failed).collect())
}

async fn list(volume: &Volume<'_>, at: &Location) -> Result<Entries> {
    let mut entries = volume.store.list(at, 1).await?;
    let is_own_root = at.volume == volume.root.volume && at.path == volume.root.path;
    entries.retain(|it| !(matches!(&*it.path, "" | "lost+found") || is_own_root && OWN.contains(&&*it.path)));
    let (directories, files): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|entry| entry.kind == Kind::Directory);
    let versions = volume.store.versions(at, &files).await?;
    let directories = directories.into_iter().map(|entry| (entry.path, String::new()));
    Ok(files.into_iter().map(|entry| entry.path).zip(versions).chain(directories).collect())
}

fn file(volume: &Volume<'_>, submission: &str) -> Location {
    volume.root.join(SURVEYS).join(format!("{submission}{SUFFIX}"))
}

pub(crate) async fn write(volume: &Volume<'_>, submission: &str, survey: &Survey) -> Result<()> {
    volume.store.write(&file(volume, submission), serde_json::to_vec(survey)?).await
}

/// The submissions that have a survey.
pub(crate) async fn names(volume: &Volume<'_>) -> Result<HashSet<String>> {
    let entries = volume.store.list(&volume.root.join(SURVEYS), 1).await?;
    Ok(entries.iter().filter_map(|entry| Some(entry.path.strip_suffix(SUFFIX)?.to_owned())).collect())
}

pub(crate) async fn read(volume: &Volume<'_>, submission: &str) -> Result<Survey> {
    let bytes = timeout(READ_WITHIN, volume.store.read(&file(volume, submission), None)).await;
    Ok(serde_json::from_slice(&bytes.context("its nodes do not answer")??)?)
}
