//! How full a disk is, and what a pod has on it.

use super::Tracked;
use super::eviction::{DiskUsage, Resource, Supply};
use crate::engine::Engine;
use crate::spec::VOLUMES;
use gaggle_sched::claims::released::Contents;
use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A file system with fewer free inodes than this, and than 1% of all, counts as full.
const FEWEST_INODES: u64 = 10_000;

/// The file system of `path`, if it is short of space.
pub(super) fn short_supply(name: &'static str, path: &Path) -> Option<Supply> {
    let found = path.ancestors().take(2).find_map(|path| nix::sys::statvfs::statvfs(path).ok())?;
    let has_inodes = found.files_available() >= FEWEST_INODES.min(found.files() / 100);
    let available = if has_inodes { found.blocks_available() } else { 0 };
    let supply = Supply::new(name, available * found.fragment_size(), found.blocks() * found.fragment_size());
    supply.is_short(Resource::Disk).then_some(supply)
}

pub(crate) fn is_short(path: &Path) -> bool {
    short_supply("", path).is_some()
}

pub(super) async fn usage(engine: &dyn Engine, pod: &Tracked) -> DiskUsage {
    let mut usage = DiskUsage::default();
    for container in &pod.containers {
        *usage.containers.entry(container.name.clone()).or_default() +=
            engine.written(&container.id).await.unwrap_or(0);
    }
    let volumes = pod.pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    for volume in volumes.filter(|volume| volume.empty_dir.is_some()).collect::<Vec<_>>() {
        let dir = pod.dir.join(VOLUMES).join(&volume.name);
        let bytes = tokio::task::spawn_blocking(|| contents(dir).bytes).await.unwrap_or(0);
        usage.volumes.insert(volume.name.clone(), bytes);
    }
    usage
}

/// As `du -x`: it follows no link and enters no other file system.
pub(crate) fn contents(root: PathBuf) -> Contents {
    let Ok(device) = root.symlink_metadata().map(|found| found.dev()) else { return Contents::default() };
    let (mut contents, mut dirs, mut linked) = (Contents::default(), vec![root], HashSet::new());
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            let Some(found) = entry.metadata().ok().filter(|found| found.dev() == device) else { continue };
            if found.is_dir() {
                dirs.push(entry.path());
            } else if found.nlink() > 1 && !linked.insert(found.ino()) {
                continue;
            }
            contents.bytes += found.blocks() * 512;
            contents.files += 1;
        }
    }
    contents
}
