//! Pinned sub-paths, for pods that must not reach the node. Blocking.
//!
//! Docker mounts by name, and would follow a link that a container puts in a `subPath`'s way after it was checked. So the
//! checked file is bind-mounted where no container can write, for as long as Docker needs it.

use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::Mode;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

/// Where a pod's pins are below its directory.
pub(crate) const DIR: &str = "sub-paths";

/// A bind mount that is detached on drop. A container that has started keeps its own.
pub(crate) struct Pin(PathBuf);

impl Drop for Pin {
    fn drop(&mut self) {
        detach(&self.0);
    }
}

/// Otherwise detaching the pin would also unmount what the node has mounted below its source.
fn isolate(place: &Path) -> nix::Result<()> {
    mount(None::<&str>, place, None::<&str>, MsFlags::MS_SLAVE | MsFlags::MS_REC, None::<&str>)
}

/// Also runs on the daemon's async threads, so it must not `stat` the pin: a shared volume would ask those very threads.
fn detach(place: &Path) {
    // A daemon may have been killed before it isolated the pin.
    _ = isolate(place);
    while umount2(place, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW).is_ok() {}
}

/// The link that records what was pinned at `place`.
fn record(place: &Path) -> PathBuf {
    place.with_extension("source")
}

/// Mounts `source` at `place`, provided that its path has no link.
pub(crate) fn pin(source: &Path, place: &Path) -> io::Result<Pin> {
    let file = File::from(open(source, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?);
    let opened = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    if fs::read_link(&opened)? != source {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "its path has changed"));
    }
    detach(place);
    // Left by an earlier start, or absent.
    _ = (fs::remove_dir(place), fs::remove_file(place), fs::remove_file(record(place)));
    let is_dir = file.metadata()?.is_dir();
    let dir = place.parent().filter(|_| !is_dir).unwrap_or(place);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    if !is_dir {
        File::create_new(place)?;
    }
    symlink(source, record(place))?;
    mount(Some(&opened), place, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
    let pin = Pin(place.to_owned());
    isolate(place)?;
    Ok(pin)
}

/// Pins again, for reading a stopped container's files. `None` if `source` is no pin, or its original is gone.
pub(crate) fn again(agent_dir: &Path, source: &Path) -> Option<Pin> {
    let in_pods = source.strip_prefix(agent_dir.join("pods")).ok()?;
    (in_pods.iter().count() == 3 && in_pods.iter().nth(1)? == DIR).then_some(())?;
    pin(&fs::read_link(record(source)).ok()?, source).ok()
}

/// Detaches what a killed daemon left.
pub(super) fn detach_all(pod_dir: &Path) {
    let entries = fs::read_dir(pod_dir.join(DIR)).into_iter().flatten().flatten().map(|entry| entry.path());
    // A record is a link, which `isolate` would follow.
    entries.filter(|path| *path != record(path)).for_each(|place| detach(&place));
}
