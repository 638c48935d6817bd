//! A FUSE session: how its requests run, and what it remembers of the kernel's caches.

pub(super) mod convert;
mod requests;

use super::caller::{Abandoned, unless_dying};
use super::file::Stat;
use super::locks::{Attempt, Locks};
use super::open::SharedFile;
use super::protocol::Described;
use super::read_mode::{ReadMode, ReadModes};
use super::volume::{Access, Handle, Listing, Volume};
use crate::storage::locked;
use convert::{attr, entry, errno, lock_mode, name_of};
use fuser::asynchronous::{
    AsyncAdapter, AsyncFilesystem, AttrResponse, EntryResponse, OpenResponse, RequestContext, Result,
};
use fuser::{
    BackgroundSession, Errno, FileHandle, FopenFlags, INodeNo, LockOwner, LockType, MountOption, OpenAccMode,
    OpenFlags, SessionACL,
};
use gaggle_sched::storage::{Error, Ino, Inode, Lock, LockFamily, Version};
use nix::libc::O_APPEND;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::{Arc, Mutex, Weak};

/// Files whose pages the kernel may keep from one open to the next.
const MAX_CACHED_FILES: usize = 16_384;

type Answer<T> = std::result::Result<T, Error>;

struct FileSystem {
    volume: Arc<Volume>,
    locks: Arc<Locks>,
    abandoned: Abandoned,
    read_modes: ReadModes,
    /// The version that the kernel's cached pages of a file belong to.
    cached: Mutex<HashMap<Ino, Version>>,
    /// The entries of open directories, by handle.
    listings: Mutex<HashMap<u64, Listing>>,
    /// See [`Session::has_ended`].
    _served: Arc<()>,
}

/// The kernel's connection to a mounted volume.
pub(super) struct Session {
    pub thread: BackgroundSession,
    served: Weak<()>,
}

impl Session {
    /// Mounts a file system, which must keep the token that `files` gets. Blocks. To be called within a tokio runtime.
    pub(super) fn start<F: AsyncFilesystem>(
        source: String,
        option: Option<MountOption>,
        point: &Path,
        files: impl FnOnce(Arc<()>) -> F,
    ) -> io::Result<Self> {
        let mut config = fuser::Config::default();
        config.acl = SessionACL::All;
        config.mount_options = vec![
            MountOption::FSName(source),
            MountOption::DefaultPermissions,
            MountOption::NoSuid,
            MountOption::NoDev,
            MountOption::NoAtime,
        ];
        config.mount_options.extend(option);
        let token = Arc::new(());
        let served = Arc::downgrade(&token);
        let files = AsyncAdapter::with_runtime(files(token), tokio::runtime::Handle::current());
        Ok(Self { thread: fuser::spawn_mount(files, point, &config)?, served })
    }

    /// Whether the volume is unmounted everywhere, also in containers.
    pub(super) fn has_ended(&self) -> bool {
        self.served.strong_count() == 0
    }
}

/// Blocks. To be called within a tokio runtime.
pub(super) fn mount(volume: Arc<Volume>, abandoned: Abandoned, point: &Path) -> io::Result<Session> {
    let locks = Arc::new(Locks::new(volume.clone()));
    let session = Session::start(volume.client.source(), None, point, |served| FileSystem {
        volume,
        locks: locks.clone(),
        abandoned,
        read_modes: ReadModes::default(),
        cached: Mutex::default(),
        listings: Mutex::default(),
        _served: served,
    })?;
    locks.kernel.get_or_init(|| session.thread.notifier());
    Ok(session)
}

impl FileSystem {
    /// Runs a request on the inode `ino` that changes nothing.
    async fn run<T, F>(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        work: impl FnOnce(Arc<Volume>) -> F,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Answer<T>> + Send + 'static,
    {
        self.answer(context, ino, unless_dying(context.pid(), work(self.volume.clone())).await)
    }

    /// Runs a change, after those of the pod's processes that have ended.
    async fn change<T, F>(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        work: impl FnOnce(Arc<Volume>) -> F,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Answer<T>> + Send + 'static,
    {
        self.abandoned.finished(context.pid()).await.ok_or(Errno::EINTR)?;
        self.answer(context, ino, self.abandoned.unless_dying(context.pid(), work(self.volume.clone())).await)
    }

    fn answer<T>(&self, context: &RequestContext, ino: INodeNo, answer: Option<Answer<T>>) -> Result<T> {
        match answer.ok_or(Errno::EINTR)? {
            Err(Error::Stale) if !locked(&self.volume.inodes).refuse(context.pid(), ino.0) => {
                Err(Errno::ENOENT)
            }
            answer => answer.map_err(errno),
        }
    }

    fn handle(&self, handle: FileHandle) -> Result<Handle> {
        self.volume.handle(handle.0).map_err(errno)
    }

    fn note_name(&self, parent: INodeNo, name: &OsStr, ino: Option<Ino>) {
        locked(&self.locks.databases).note(parent.0, name.as_encoded_bytes(), ino);
    }

    /// The kernel counts every entry as a lookup.
    fn entry(&self, (described, stat): (Described, Stat)) -> EntryResponse {
        locked(&self.volume.inodes).looked_up(described);
        let mode = self.read_mode(stat.inode.ino, stat.size);
        entry(stat, mode)
    }

    fn attr(&self, stat: Stat) -> AttrResponse {
        let mode = self.read_mode(stat.inode.ino, stat.size);
        attr(stat, mode)
    }

    fn read_mode(&self, ino: Ino, size: u64) -> ReadMode {
        self.read_modes.choose(locked(&self.volume.inodes).is_root_file(ino), size)
    }

    async fn make(
        &self,
        context: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        inode: Inode,
    ) -> Result<EntryResponse> {
        let name = name_of(name);
        let made = self
            .change(context, parent, |volume| async move { volume.create(parent.0, name, inode).await })
            .await?;
        Ok(self.entry((made.clone(), made.into())))
    }

    fn opened(&self, file: Arc<SharedFile>, inode: &Inode, size: u64, flags: OpenFlags) -> OpenResponse {
        let mode = self.read_mode(inode.ino, size);
        let mut cached = locked(&self.cached);
        if flags.acc_mode() != OpenAccMode::O_RDONLY {
            cached.remove(&inode.ino);
            // The kernel does not know where an append will land, so it must not cache the bytes.
            let direct =
                if flags.0 & O_APPEND == 0 { FopenFlags::empty() } else { FopenFlags::FOPEN_DIRECT_IO };
            return OpenResponse::new(FileHandle(self.volume.add_handle(file, Access::Write)), direct);
        }
        if cached.len() == MAX_CACHED_FILES {
            cached.clear();
        }
        let unchanged = cached.insert(inode.ino, inode.version) == Some(inode.version);
        let flags = if unchanged { FopenFlags::FOPEN_KEEP_CACHE } else { FopenFlags::empty() };
        OpenResponse::new(FileHandle(self.volume.add_handle(file, Access::Read)), flags | mode.open_flags())
    }

    fn lock_of(
        &self,
        family: LockFamily,
        owner: LockOwner,
        range: RangeInclusive<u64>,
        kind: LockType,
        pid: u32,
    ) -> Lock {
        let (start, end) = range.into_inner();
        Lock { mount: self.volume.client.id, owner: owner.0, pid, family, mode: lock_mode(kind), start, end }
    }

    async fn lock(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        handle: FileHandle,
        lock: Lock,
        non_blocking: bool,
    ) -> Result<()> {
        loop {
            let locks = self.locks.clone();
            match self
                .change(context, ino, |_| async move { locks.attempt(ino.0, handle.0, lock).await })
                .await
            {
                Ok(Attempt::Done) => return Ok(()),
                Ok(_) if non_blocking => return Err(Errno::EAGAIN),
                Ok(held) => {
                    context.interruptible(self.locks.wait(ino.0, lock, held)).await?.map_err(errno)?
                }
                Err(error) if error.code() == Errno::ENOSPC.code() => return Err(Errno::ENOLCK),
                Err(error) => return Err(error),
            }
        }
    }
}
