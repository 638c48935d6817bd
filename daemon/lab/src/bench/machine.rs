//! What a cluster needs of the machine.

use super::cgroup;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Each program with its Debian package.
const PROGRAMS: [(&str, &str); 12] = [
    ("dockerd", "docker.io"),
    ("docker", "docker.io"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("ebtables", "iptables"),
    ("nft", "nftables"),
    ("mkfs.ext4", "e2fsprogs"),
    ("losetup", "mount"),
    ("sysctl", "procps"),
    ("unshare", "util-linux"),
    ("nsenter", "util-linux"),
    ("setsid", "util-linux"),
];

const FAKETIME: [&str; 4] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
];

/// The first release with `cgroup.kill`.
const MIN_KERNEL: (u32, u32) = (5, 14);

/// Fails with the remedy if no cluster can run here.
pub(crate) fn check() -> Result<()> {
    ensure!(nix::unistd::Uid::effective().is_root(), "namespaces and Docker engines need root: use sudo");
    let missing: Vec<_> = PROGRAMS.into_iter().filter(|(program, _)| find(program).is_none()).collect();
    let programs: Vec<_> = missing.iter().map(|(program, _)| *program).collect();
    let packages: BTreeSet<_> = missing.iter().map(|(_, package)| *package).collect();
    ensure!(
        missing.is_empty(),
        "no {} on the PATH: install {}",
        programs.join(", "),
        Vec::from_iter(packages).join(" ")
    );
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease")?;
    ensure!(
        version(&release).is_none_or(|version| version >= MIN_KERNEL),
        "Linux {} cannot kill a cgroup: use {}.{} or later",
        release.trim(),
        MIN_KERNEL.0,
        MIN_KERNEL.1
    );
    ensure!(
        cgroup::has_v2(),
        "cgroup v2 is mounted neither at /sys/fs/cgroup nor at /sys/fs/cgroup/unified: boot with \
         systemd.unified_cgroup_hierarchy=1"
    );
    Ok(())
}

fn version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    numbers.next()?.ok().zip(numbers.next()?.ok())
}

pub(crate) fn find(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|dir| dir.join(program)).find(|path| path.is_file())
}

pub(crate) fn require(program: &str, package: &str) -> Result<PathBuf> {
    find(program).with_context(|| format!("no {program} on the PATH: install the package {package}"))
}

pub(crate) fn faketime() -> Result<&'static str> {
    let library = FAKETIME.into_iter().find(|path| Path::new(path).exists());
    library.context("clock jumps need the package libfaketime")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_releases_are_compared_as_numbers() {
        assert!(version("5.4.0-216-generic\n") < Some(MIN_KERNEL));
        assert_eq!(version("6.12-rc1"), Some((6, 12)));
        assert_eq!(version("unknown"), None);
    }
}
