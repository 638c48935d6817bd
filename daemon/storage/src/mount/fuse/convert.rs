//! Conversions between the types of FUSE and those of volumes.

use crate::mount::file::Stat;
use crate::mount::read_mode::ReadMode;
use crate::storage::{new_ino, now_ns};
use fuser::asynchronous::{
    AttrResponse, DirEntList, DirEntListBuilder, EntryResponse, LockResponse, SetAttr,
};
use fuser::{Errno, FileAttr, FileType, Generation, INodeNo, LockType, Mode, Owner, TimeOrNow};
use gaggle_sched::storage::{Attributes, Error, Ino, Inode, Kind, Lock, LockMode, Name};
use k8s_openapi::jiff::Timestamp;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, UNIX_EPOCH};

/// How long the kernel may cache a directory's name and attributes. Those of files are never cached.
const DIRECTORY_TTL: Duration = Duration::from_secs(1);

pub(crate) fn errno(error: Error) -> Errno {
    match error {
        Error::NotFound => Errno::ENOENT,
        Error::Stale => Errno::ESTALE,
        Error::Exists => Errno::EEXIST,
        Error::NotDirectory => Errno::ENOTDIR,
        Error::IsDirectory => Errno::EISDIR,
        Error::NotEmpty => Errno::ENOTEMPTY,
        Error::NameTooLong => Errno::ENAMETOOLONG,
        Error::TooLarge => Errno::EFBIG,
        Error::Invalid(_) => Errno::EINVAL,
        Error::NoSpace(_) => Errno::ENOSPC,
        Error::Disrupted(_) | Error::Io(_) => Errno::EIO,
    }
}

pub(crate) fn file_type(kind: Kind) -> FileType {
    match kind {
        Kind::File => FileType::RegularFile,
        Kind::Directory => FileType::Directory,
        Kind::Symlink => FileType::Symlink,
        Kind::Fifo => FileType::NamedPipe,
        Kind::Socket => FileType::Socket,
    }
}

/// As many of a directory's entries from `offset` on as fit the reply.
pub(crate) fn page(listing: &[(Name, Ino, Kind)], offset: u64, mut reply: DirEntListBuilder) -> DirEntList {
    for (index, (name, ino, kind)) in listing.iter().enumerate().skip(offset as usize) {
        if reply.add(index as u64 + 1, OsStr::from_bytes(name), INodeNo(*ino), file_type(*kind)).is_err() {
            break;
        }
    }
    reply.build()
}

pub(crate) fn file_attr(Stat { inode, size, links }: Stat, mode: ReadMode) -> FileAttr {
    let time = Timestamp::from_nanosecond(inode.mtime_ns.into()).map_or(UNIX_EPOCH, Into::into);
    FileAttr {
        ino: INodeNo(inode.ino),
        size,
        blocks: size.div_ceil(512),
        atime: time,
        mtime: time,
        ctime: time,
        crtime: time,
        kind: file_type(inode.kind),
        perm: inode.mode,
        nlink: links,
        uid: inode.uid,
        gid: inode.gid,
        rdev: 0,
        flags: 0,
        blksize: mode.block_bytes(),
    }
}

fn ttl(stat: &Stat) -> Duration {
    if stat.inode.is_directory() { DIRECTORY_TTL } else { Duration::ZERO }
}

pub(crate) fn entry(stat: Stat, mode: ReadMode) -> EntryResponse {
    let ttl = ttl(&stat);
    EntryResponse::new(ttl, ttl, file_attr(stat, mode), Generation(0))
}

pub(crate) fn attr(stat: Stat, mode: ReadMode) -> AttrResponse {
    AttrResponse::new(ttl(&stat), file_attr(stat, mode))
}

pub(crate) fn name_of(name: &OsStr) -> Name {
    Name::from(name.as_bytes())
}

pub(crate) fn new_inode(kind: Kind, mode: Mode, owner: Owner) -> Inode {
    Inode { uid: owner.uid, gid: owner.gid, ..Inode::new(new_ino(), kind, mode.bits(), now_ns()) }
}

pub(crate) fn attributes_of(changes: &SetAttr) -> Attributes {
    let mtime_ns = changes.mtime.map(|time| match time {
        TimeOrNow::Now => now_ns(),
        TimeOrNow::SpecificTime(time) => Timestamp::try_from(time)
            .ok()
            .and_then(|time| time.as_nanosecond().try_into().ok())
            .unwrap_or(i64::MAX),
    });
    Attributes { mode: changes.mode.map(|mode| mode.bits()), uid: changes.uid, gid: changes.gid, mtime_ns }
}

pub(crate) fn lock_mode(kind: LockType) -> LockMode {
    match kind {
        LockType::Read => LockMode::Shared,
        LockType::Write => LockMode::Exclusive,
        LockType::Unlock => LockMode::Unlocked,
    }
}

pub(crate) fn lock_response(lock: Lock) -> LockResponse {
    let kind = if lock.mode == LockMode::Shared { LockType::Read } else { LockType::Write };
    LockResponse::new(lock.start, lock.end, kind, lock.pid)
}
