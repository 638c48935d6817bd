//! Copying pieces from a volume into a repository.

use super::manifest::File;
use super::pieces::Pieces;
use super::repository::piece_key;
use crate::volume::{PARALLEL, Progress, Remote, path_of, receive};
use anyhow::{bail, ensure};
use futures::{StreamExt, stream};
use gaggle_base::listing::{Details, Kind};
use gaggle_client_base::connection::RequestError;
use std::collections::{HashMap, HashSet};

/// A part that the repository lacks, and a file that has it.
struct Wanted<'a> {
    hash: &'a str,
    file: &'a File,
    offset: u64,
    size: u64,
}

pub(crate) fn is_unreadable(details: &Details) -> bool {
    details.shortage.as_ref().is_some_and(|shortage| shortage.copies == 0)
}

fn wanted<'a>(pieces: &Pieces, files: &'a [File]) -> Vec<Wanted<'a>> {
    let mut seen = HashSet::new();
    let mut wanted = Vec::new();
    // A part that several files share is read from one that is readable.
    let mut files: Vec<_> = files.iter().filter(|(entry, _)| entry.kind == Kind::File).collect();
    files.sort_by_key(|(_, details)| is_unreadable(details));
    for file in files {
        let mut offset = 0;
        for (size, hash) in &file.0.parts {
            if let Some(hash) =
                hash.as_deref().filter(|hash| pieces.fault(hash).is_some() && seen.insert(*hash))
            {
                wanted.push(Wanted { hash, file, offset, size: *size });
            }
            offset += size;
        }
    }
    wanted
}

/// Writes the pieces of these files that were found missing or damaged. Returns why some could not be read, by their
/// hashes. A failure of the repository ends the work.
pub(crate) async fn copy_pieces(
    pieces: &mut Pieces<'_>,
    root: &Remote<'_>,
    files: &[File],
) -> anyhow::Result<HashMap<String, String>> {
    let wanted = wanted(pieces, files);
    let progress = Progress::new(wanted.iter().map(|part| part.size).sum());
    progress.bar.set_message(root.volume.clone());
    let repository = pieces.repository;
    let copy = async |part: &Wanted| match fetch(root, part).await {
        Ok(bytes) => repository.put(&piece_key(part.hash), bytes).await.map(|()| None),
        Err(error) if matches!(error.downcast_ref(), Some(RequestError::Unreachable { .. })) => Err(error),
        Err(error) => Ok(Some(format!("{error:#}"))),
    };
    let mut copies =
        stream::iter(&wanted).map(async |part| (part, copy(part).await)).buffer_unordered(PARALLEL);
    let mut failures = HashMap::new();
    while let Some((part, failure)) = copies.next().await {
        progress.bar.inc(part.size);
        match failure? {
            Some(why) => drop(failures.insert(part.hash.into(), why)),
            None => pieces.note_written(part.hash, part.size),
        }
    }
    Ok(failures)
}

async fn fetch(root: &Remote<'_>, part: &Wanted<'_>) -> anyhow::Result<Vec<u8>> {
    let (entry, details) = part.file;
    if is_unreadable(details) {
        bail!("no running node has a copy; `gaggle volume check` names the nodes to switch on");
    }
    let file = root.join(path_of(&entry.path));
    let mut bytes = Vec::new();
    receive(&file, file.download_part(part.offset, part.size), &mut bytes).await?;
    ensure!(blake3::hash(&bytes).to_hex().as_str() == part.hash, "it changed during the backup");
    Ok(bytes)
}
