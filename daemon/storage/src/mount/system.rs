//! Mount points in the operating system.

use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

const HELPER: &str = "fusermount3";

/// Checks that this process can mount FUSE file systems for containers. The error names the remedy.
pub fn check_support() -> Result<(), String> {
    if let Err(error) = File::options().read(true).write(true).open("/dev/fuse") {
        return Err(format!("cannot open /dev/fuse ({error}): install fuse3 and run `modprobe fuse`"));
    }
    let allowed = || {
        fs::read_to_string("/etc/fuse.conf")
            .is_ok_and(|text| text.lines().any(|line| line.trim() == "user_allow_other"))
    };
    let has_helper = || {
        std::env::var_os("PATH")
            .is_some_and(|path| std::env::split_paths(&path).any(|dir| dir.join(HELPER).is_file()))
    };
    if nix::unistd::geteuid().is_root() || (allowed() && has_helper()) {
        return Ok(());
    }
    Err("run gaggle as root, or install fuse3 and add `user_allow_other` to /etc/fuse.conf".into())
}

/// The names in a directory, which need not exist.
pub(super) fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
    }
}

/// Whether a FUSE mount whose process has ended is still here. The kernel never answers `statfs` from a cache.
pub(crate) fn is_dead_mount(point: &Path) -> bool {
    matches!(nix::sys::statvfs::statvfs(point), Err(Errno::ENOTCONN))
}

/// Detaches whatever is mounted here and removes the directory. A failure to unmount shows in the removal.
pub(crate) fn remove_mount_point(point: &Path) -> io::Result<()> {
    if umount2(point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) == Err(Errno::EPERM) {
        Command::new(HELPER).args(["-u", "-z", "--"]).arg(point).stderr(Stdio::null()).status()?;
    }
    fs::remove_dir(point)
}
