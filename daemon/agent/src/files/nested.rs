//! Mount points inside volumes of files. Those are mounted read-only, so the engine cannot create any there.

use crate::engine::Mount;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Marks a file as a mount point: no file of a volume has this mode.
const MOUNT_POINT_MODE: u32 = 0o1000;

/// Removing it would detach what is mounted there.
pub(super) fn is_mount_point(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|found| found.permissions().mode() & 0o7777 == MOUNT_POINT_MODE)
}

/// `volumes` are the directories of the volumes of files, in which only the agent writes. Targets must be without `..`.
pub(crate) fn create(mounts: &[Mount], volumes: &[PathBuf]) -> io::Result<()> {
    let volumes = volumes.iter().map(fs::canonicalize).collect::<io::Result<Vec<_>>>()?;
    for inner in mounts {
        let around = mounts
            .iter()
            .filter_map(|outer| Some((outer, inner.target().strip_prefix(outer.target()).ok()?)));
        let nearest =
            around.filter(|(_, below)| *below != Path::new("")).min_by_key(|(_, below)| below.iter().count());
        let Some((Mount::Bind { source, .. }, below)) = nearest else { continue };
        let point = fs::canonicalize(source)?.join(below);
        if !volumes.iter().any(|volume| point.starts_with(volume)) || point.exists() {
            continue;
        }
        let is_file = matches!(inner, Mount::Bind { source, .. } if !Path::new(source).is_dir());
        let dir = point.parent().filter(|_| is_file).unwrap_or(&point);
        fs::DirBuilder::new().recursive(true).mode(0o755).create(dir)?;
        if is_file {
            fs::File::create(&point)?.set_permissions(fs::Permissions::from_mode(MOUNT_POINT_MODE))?;
        }
    }
    Ok(())
}
