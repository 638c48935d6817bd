//! Files in the output directory that are in the way of a task's result, as far as that shows before the task runs.

use super::receipts::{Receipt, Receipts};
use crate::plan::basis::{Basis, Place, name_of};
use crate::plan::layout::REDUCED;
use crate::plan::{Command, Item, Step};
use gaggle_client_base::volume::{below, walk};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The paths that the command is going to write for this item, or with `None` in the reduce step. A program may add others.
pub(crate) fn expected(command: &Command, item: Option<&Item>) -> Vec<PathBuf> {
    let (step, name) = item.map_or((Step::Reduce, Path::new(REDUCED)), |item| (Step::Map, &item.result));
    let with = |suffix| PathBuf::from_iter([[name.as_os_str(), suffix].join("".as_ref())]);
    command.output_suffixes(step).into_iter().map(|suffix| with(suffix.as_ref())).collect()
}

/// The files that are at, below or above the `wanted` paths, without the item's own earlier result. If another input has
/// a result of the item's name, its files are in the way too.
pub(crate) fn obstacles(
    root: &Path,
    receipts: &Receipts,
    item: Option<&Item>,
    wanted: &[PathBuf],
) -> BTreeSet<PathBuf> {
    let name = name_of(item);
    let earlier = receipts.get(&name);
    let is_own = |receipt: &Receipt| {
        let place = receipt.basis.as_ref().and_then(Basis::place);
        place.is_none() || place == item.and_then(Place::of_item).as_ref()
    };
    let download = earlier.as_ref().map(|receipt| receipt.download(&name)).unwrap_or_default();
    let is_own = earlier.as_deref().is_some_and(is_own);
    let mut found = BTreeSet::new();
    for path in wanted.iter().chain(download.keys()).filter(|path| !(is_own && download.contains_key(*path)))
    {
        match root.join(path).symlink_metadata() {
            Ok(file) if file.is_dir() => {
                let files =
                    walk(&root.join(path)).into_iter().flatten().filter(|file| !file.metadata.is_dir());
                found.extend(files.map(|file| below(path, &file.relative)));
            }
            Ok(_) => _ = found.insert(path.clone()),
            Err(_) => found
                .extend(path.ancestors().skip(1).find(|path| root.join(path).is_file()).map(Path::to_owned)),
        }
    }
    found.retain(|path| !(is_own && download.contains_key(path)));
    found
}
