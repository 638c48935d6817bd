//! A data directory on its own disk, which can be full, slow or failing.
//!
//! The disk is mounted in the node's mount namespace. An in-memory disk is lost when the node is switched off.

use super::super::{Desktop, cgroup, poll};
use anyhow::{Context, Result, ensure};
use nix::sys::stat::{major, minor};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The size of a disk that can fail. It is sparse, so only written data takes space on the host.
pub(crate) const DISK_MEGABYTES: u64 = 96;
/// The kernel releases a file system in milliseconds; this only bounds a hang.
const LET_GO_WITHIN: Duration = Duration::from_secs(20);
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: neither data nor the journal are written.
const WITHOUT_FLUSH: u32 = 2;

nix::ioctl_write_ptr_bad!(
    /// `EXT4_IOC_SHUTDOWN`.
    shut_down,
    nix::request_code_read!(b'X', 125, size_of::<u32>()),
    u32
);

impl Desktop {
    /// Gives the daemon, which must not run, an empty disk of so many megabytes in memory for its data directory.
    pub fn small_disk(&self, megabytes: u32) -> Result<()> {
        let data = self.data_dir();
        self.exec(&format!("mount -t tmpfs -o size={megabytes}m,mode=700 tmpfs '{}'", data.display()))?
            .ok()?;
        Ok(())
    }

    /// Fills the data directory's disk to the last byte.
    pub fn fill_disk(&self) -> Result<()> {
        // "No space left" is the expected result. Space that the daemon frees meanwhile is filled too, though it may free a page
        // or two at any time. fallocate fills a large sparse disk without using the host's space.
        self.exec(&format!(
            "fallocate -l $(df -B1 --output=avail '{0}' | tail -n 1 | tr -d ' ') '{0}/filler'
             for _ in $(seq 50); do cat /dev/zero >> '{0}/filler'; [ $(df -k --output=avail '{0}' | tail -n 1) -ge 8 ] || exit 0; done; exit 1",
            self.data_dir().display()
        ))?
        .ok()?;
        Ok(())
    }

    /// Makes room again.
    pub fn empty_disk(&self) -> Result<()> {
        self.exec(&format!("rm -f '{}/filler'", self.data_dir().display()))?.ok()?;
        Ok(())
    }

    /// Moves the data directory to a disk that turns read-only after an error, and is remounted at every boot. The daemon must
    /// not run.
    pub fn failing_disk(&self) -> Result<()> {
        self.own_disk(DISK_MEGABYTES)
    }

    /// As [`Desktop::failing_disk`], of any size. Does nothing if the node has such a disk.
    pub fn own_disk(&self, megabytes: u64) -> Result<()> {
        self.make_disk(megabytes, "-O ^has_journal")
    }

    /// As [`Desktop::own_disk`], with the journal that [`Desktop::lose_power`] needs.
    pub(crate) fn journaled_disk(&self, megabytes: u64) -> Result<()> {
        self.make_disk(megabytes, "-E lazy_journal_init=1")
    }

    fn make_disk(&self, megabytes: u64, options: &str) -> Result<()> {
        if self.disk_file().exists() {
            return Ok(());
        }
        let (data, disk, dir) = (self.data_dir(), self.disk_file(), self.dir());
        let (data, disk, dir) = (data.display(), disk.display(), dir.display());
        self.exec(&format!(
            "set -e; truncate -s {megabytes}M '{disk}'; mkfs.ext4 -q -F -m 0 {options} '{disk}'; mkdir -p '{dir}/mounted' '{data}'
             mount -o loop,errors=remount-ro '{disk}' '{dir}/mounted'
             cp -a '{data}/.' '{dir}/mounted/'; sync -f '{dir}/mounted'; mount --move '{dir}/mounted' '{data}'"
        ))?
        .ok()?;
        Ok(())
    }

    /// Checks and mounts the disk of [`Desktop::failing_disk`], if there is one, as at boot.
    pub(in crate::bench) fn put_disk_back(&self) -> Result<()> {
        let disk = self.disk_file();
        if !disk.exists() {
            return Ok(());
        }
        // The kernel releases it some time after the last process in its mount namespace has died.
        poll(LET_GO_WITHIN, &format!("{} to be free", disk.display()), || {
            let holders = Command::new("losetup").arg("-j").arg(&disk).output()?;
            Ok(holders.stdout.is_empty().then_some(()))
        })?;
        self.check_and_mount("")
    }

    /// Releases the disk after `before`, then checks and mounts it.
    fn check_and_mount(&self, before: &str) -> Result<()> {
        let (data, disk) = (self.data_dir(), self.disk_file());
        let (data, disk) = (data.display(), disk.display());
        // fsck exits with 1 after a repair.
        self.exec(&format!(
            "{before} {{ fsck.ext4 -p -f '{disk}' || [ $? = 1 ]; }} && mount -o loop,errors=remount-ro '{disk}' '{data}'"
        ))?
        .ok()?;
        Ok(())
    }

    pub(in crate::bench) fn disk_file(&self) -> PathBuf {
        self.dir().join("disk")
    }

    /// The loop device of the node's disk, as `MAJOR:MINOR`.
    fn disk_device(&self) -> Result<Option<String>> {
        let mut find = Command::new("losetup");
        find.args(["--noheadings", "--output", "MAJ:MIN", "--associated"]).arg(self.disk_file());
        Ok(String::from_utf8_lossy(&find.output()?.stdout).split_whitespace().next().map(str::to_owned))
    }

    /// A power cut that loses what was written to the data directory but not synced.
    pub(crate) fn lose_power(&self) -> Result<()> {
        // While this is open, the end of the node's mount namespace does not unmount the disk, which would sync it.
        let root = File::open(self.inside(&self.data_dir())?)?;
        let device = root.metadata()?.dev();
        // Any other file system may be the machine's own.
        ensure!(
            self.disk_device()? == Some(format!("{}:{}", major(device), minor(device))),
            "the data directory of {} is not on a disk of its own",
            self.name()
        );
        self.power_cut()?;
        // SAFETY: the descriptor is open, and the kernel only reads the flag.
        unsafe { shut_down(root.as_raw_fd(), &WITHOUT_FLUSH) }.context("shutting down its file system")?;
        Ok(())
    }

    /// Limits the writes per second of [`Desktop::failing_disk`], or lifts the limit. An fsync needs two or three.
    pub fn slow_disk(&self, writes_per_second: Option<u32>) -> Result<()> {
        match self.disk_device()? {
            None if writes_per_second.is_none() => Ok(()),
            device => {
                let device = device.with_context(|| format!("{} has no disk of its own", self.name()))?;
                cgroup::limit_writes(&self.layout, self.index, &device, writes_per_second)
            }
        }
    }

    /// Injects an error into [`Desktop::failing_disk`], which turns it read-only.
    pub fn fail_disk(&self) -> Result<()> {
        self.exec(&format!(
            "set -e; device=$(findmnt -no SOURCE --target '{}'); echo 1 > /sys/fs/ext4/$(basename $device)/trigger_fs_error",
            self.data_dir().display()
        ))?
        .ok()?;
        Ok(())
    }

    /// Checks and remounts the failed disk, as a reboot does. The daemon must not run.
    pub fn mend_disk(&self) -> Result<()> {
        self.check_and_mount(&format!("umount '{}' &&", self.data_dir().display()))
    }
}
