//! Finds the receipts of an output directory that was renamed, or copied with its files' times.
//!
//! A download has the size and time of its stored result, so one such file identifies the directory.

use super::directory::has_size_and_time;
use super::receipts::{Receipt, append, latest};
use gaggle_base::listing::{Entry, Kind};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

/// Of other directories, the most recently used. This bounds the reading before a first run.
const MAX_BYTES: u64 = 256 << 20;

/// Starts the `file` of an output directory that has none, with the receipts of other directories that fit its files.
/// Errors are ignored, as in [`Receipts::put`](super::receipts::Receipts::put).
pub(crate) fn copy_receipts(output: &Path, file: &Path) {
    if file.exists() || fs::read_dir(output).into_iter().flatten().next().is_none() {
        return;
    }
    let has = |name: &str, receipt: &Receipt, is_like: fn(&Metadata, &Entry) -> bool| {
        let mut files = receipt.download(name).into_iter().filter(|(_, entry)| entry.kind == Kind::File);
        files.any(|(path, entry)| {
            output.join(path).symlink_metadata().is_ok_and(|file| is_like(&file, &entry))
        })
    };
    let mut found = BTreeMap::new();
    for (all, _) in others(file).map(|other| latest(&other)) {
        if all.iter().any(|(name, receipt)| has(name, receipt, has_size_and_time)) {
            // A result that came again with the same content has kept its first time.
            let fitting =
                all.into_iter().filter(|(name, it)| has(name, it, |file, entry| file.len() == entry.size));
            fitting.for_each(|(name, receipt)| _ = found.entry(name).or_insert(receipt));
        }
    }
    _ = append(file, &Vec::from_iter(found));
}

/// Newest first. Locks and the receipts of logs have an extension.
fn others(own: &Path) -> impl Iterator<Item = PathBuf> {
    let paths = own.parent().into_iter().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path());
    let paths = paths.filter(|path| path.extension().is_none() && path != own);
    let mut files: Vec<_> = paths.filter_map(|path| Some((path.metadata().ok()?, path))).collect();
    files.sort_by_key(|(file, _)| Reverse(file.modified().ok()));
    let mut bytes = 0;
    files.into_iter().map_while(move |(file, path)| {
        let is_within = bytes < MAX_BYTES;
        bytes += file.len();
        is_within.then_some(path)
    })
}
