//! A data directory on a disk of its own, which can be filled, be slow and fail.
//!
//! The disk is mounted among the desktop's own mounts. One in memory is gone when the desktop is switched off.

use super::super::{Desktop, cgroup, poll};
use anyhow::{Context, Result, ensure};
use nix::sys::stat::{major, minor};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The size of a disk that can fail: sparse, so that only what is written to it takes place on the machine's own.
pub(crate) const DISK_MEGABYTES: u64 = 96;
/// The kernel's own threads let go of a file system in milliseconds; this only bounds a wedged one.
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
        // It ends with "no space left", which is what is wanted. What the daemon frees meanwhile is filled, too; a page or two
        // it may free at any moment. fallocate fills a large sparse disk without taking the machine's own space.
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

    /// Gives the daemon, which must not run, a disk with a file system that turns read-only after an error, and
    /// copies what is in the data directory there. It is there again whenever the desktop is switched on.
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

    /// Checks the disk of [`Desktop::failing_disk`], if there is one, and mounts it, as a desktop does at its start.
    pub(in crate::bench) fn put_disk_back(&self) -> Result<()> {
        let disk = self.disk_file();
        if !disk.exists() {
            return Ok(());
        }
        // The kernel lets go of it some time after the last process that saw it mounted has died.
        poll(LET_GO_WITHIN, &format!("{} to be free", disk.display()), || {
            let holders = Command::new("losetup").arg("-j").arg(&disk).output()?;
            Ok(holders.stdout.is_empty().then_some(()))
        })?;
        self.check_and_mount("")
    }

    /// Lets go of the disk after `before`, checks it and mounts it.
    fn check_and_mount(&self, before: &str) -> Result<()> {
        let (data, disk) = (self.data_dir(), self.disk_file());
        let (data, disk) = (data.display(), disk.display());
        // fsck says 1 when it has mended something.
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

    /// The disk of [`Desktop::failing_disk`] takes so many writes per second, or any number again. An fsync needs two or three.
    pub fn slow_disk(&self, writes_per_second: Option<u32>) -> Result<()> {
        match self.disk_device()? {
            None if writes_per_second.is_none() => Ok(()),
            device => {
                let device = device.with_context(|| format!("{} has no disk of its own", self.name()))?;
                cgroup::limit_writes(&self.layout, self.index, &device, writes_per_second)
            }
        }
    }

    /// The disk of [`Desktop::failing_disk`] has an error: from now on the kernel lets nobody write to it.
    pub fn fail_disk(&self) -> Result<()> {
        self.exec(&format!(
            "set -e; device=$(findmnt -no SOURCE --target '{}'); echo 1 > /sys/fs/ext4/$(basename $device)/trigger_fs_error",
            self.data_dir().display()
        ))?
        .ok()?;
        Ok(())
    }

    /// Checks the failed disk and puts it back, as a restart of the desktop does. The daemon must not run.
    pub fn mend_disk(&self) -> Result<()> {
        self.check_and_mount(&format!("umount '{}' &&", self.data_dir().display()))
    }
}
