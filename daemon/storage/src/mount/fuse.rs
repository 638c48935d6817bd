//! The translation between FUSE requests and a mounted volume.

use super::caller::unless_dying;
use super::file::{Position, Stat};
use super::protocol::Query;
use super::volume::{Listing, Volume};
use crate::storage::{locked, new_ino, now_ns};
use fuser::asynchronous::{
    AsyncAdapter, AsyncFilesystem, AttrResponse, DirEntList, DirEntListBuilder, EntryResponse, OpenResponse,
    ReadResponse, RequestContext, Result, SetAttr, StatfsResponse, WriteData,
};
use fuser::{
    BackgroundSession, Errno, FallocateFlags, FileAttr, FileHandle, FileType, FopenFlags, Generation,
    INodeNo, LockOwner, Mode, MountOption, OpenAccMode, OpenFlags, Owner, RenameFlags, SessionACL, TimeOrNow,
    WriteFlags,
};
use gaggle_sched::storage::{
    Attributes, Error, Extent, FileOp, Ino, Inode, Kind, MAX_FILES, MAX_NAME_BYTES, Name, Version,
};
use k8s_openapi::jiff::Timestamp;
use nix::libc::{O_APPEND, O_EXCL};
use std::collections::HashMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

/// How long the kernel may cache a directory's name and attributes. Those of files are never cached.
const DIRECTORY_TTL: Duration = Duration::from_secs(1);
/// Files whose pages the kernel may keep from one open to the next.
const MAX_CACHED_FILES: usize = 16_384;
const BLOCK_BYTES: u32 = 4096;
const PREFERRED_IO_BYTES: u32 = 128 << 10;
const READING: FileHandle = FileHandle(0);
const WRITING: FileHandle = FileHandle(1);

struct FileSystem {
    volume: Arc<Volume>,
    /// The version that the kernel's cached pages of a file belong to.
    cached: Mutex<HashMap<Ino, Version>>,
    /// The entries of open directories, by handle.
    listings: Mutex<HashMap<u64, Listing>>,
}

/// Blocks. To be called within a tokio runtime.
pub fn mount(volume: Arc<Volume>, point: &Path) -> std::io::Result<BackgroundSession> {
    let mut config = fuser::Config::default();
    config.acl = SessionACL::All;
    let source = MountOption::FSName(volume.client.source());
    config.mount_options = vec![
        source,
        MountOption::DefaultPermissions,
        MountOption::NoSuid,
        MountOption::NoDev,
        MountOption::NoAtime,
    ];
    let files = FileSystem { volume, cached: Mutex::default(), listings: Mutex::default() };
    fuser::spawn_mount(AsyncAdapter::with_runtime(files, tokio::runtime::Handle::current()), point, &config)
}

fn errno(error: Error) -> Errno {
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

fn file_type(kind: Kind) -> FileType {
    match kind {
        Kind::File => FileType::RegularFile,
        Kind::Directory => FileType::Directory,
        Kind::Symlink => FileType::Symlink,
        Kind::Fifo => FileType::NamedPipe,
        Kind::Socket => FileType::Socket,
    }
}

fn describe(Stat { inode, size }: Stat) -> (Duration, FileAttr) {
    let time = Timestamp::from_nanosecond(inode.mtime_ns.into()).map_or(UNIX_EPOCH, Into::into);
    let attr = FileAttr {
        ino: INodeNo(inode.ino),
        size,
        blocks: size.div_ceil(512),
        atime: time,
        mtime: time,
        ctime: time,
        crtime: time,
        kind: file_type(inode.kind),
        perm: inode.mode,
        nlink: 1,
        uid: inode.uid,
        gid: inode.gid,
        rdev: 0,
        flags: 0,
        blksize: PREFERRED_IO_BYTES,
    };
    (if inode.is_directory() { DIRECTORY_TTL } else { Duration::ZERO }, attr)
}

fn entry(stat: Stat) -> EntryResponse {
    let (ttl, attr) = describe(stat);
    EntryResponse::new(ttl, ttl, attr, Generation(0))
}

fn attr(stat: Stat) -> AttrResponse {
    let (ttl, attr) = describe(stat);
    AttrResponse::new(ttl, attr)
}

fn name_of(name: &OsStr) -> Name {
    Name::from(name.as_bytes())
}

fn new_inode(kind: Kind, mode: Mode, owner: Owner) -> Inode {
    Inode { uid: owner.uid, gid: owner.gid, ..Inode::new(new_ino(), kind, mode.bits(), now_ns()) }
}

impl FileSystem {
    async fn run<T, F>(&self, context: &RequestContext, work: impl FnOnce(Arc<Volume>) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = std::result::Result<T, Error>> + Send + 'static,
    {
        unless_dying(context.pid(), work(self.volume.clone())).await.ok_or(Errno::EINTR)?.map_err(errno)
    }

    async fn make(
        &self,
        context: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        inode: Inode,
    ) -> Result<EntryResponse> {
        let name = name_of(name);
        let inode =
            self.run(context, |volume| async move { volume.create(parent.0, name, inode).await }).await?;
        Ok(entry(inode.into()))
    }

    fn opened(&self, inode: &Inode, flags: OpenFlags) -> OpenResponse {
        let mut cached = locked(&self.cached);
        if flags.acc_mode() != OpenAccMode::O_RDONLY {
            cached.remove(&inode.ino);
            // The kernel does not know where an append will land, so it must not cache the bytes.
            let direct =
                if flags.0 & O_APPEND == 0 { FopenFlags::empty() } else { FopenFlags::FOPEN_DIRECT_IO };
            return OpenResponse::new(WRITING, direct);
        }
        if cached.len() == MAX_CACHED_FILES {
            cached.clear();
        }
        let unchanged = cached.insert(inode.ino, inode.version) == Some(inode.version);
        OpenResponse::new(READING, if unchanged { FopenFlags::FOPEN_KEEP_CACHE } else { FopenFlags::empty() })
    }
}

impl AsyncFilesystem for FileSystem {
    async fn lookup(&self, context: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<EntryResponse> {
        let name = name_of(name);
        self.run(context, |volume| async move { volume.lookup(parent.0, name).await }).await.map(entry)
    }

    async fn getattr(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        _: Option<FileHandle>,
    ) -> Result<AttrResponse> {
        self.run(context, |volume| async move { volume.stat(ino.0).await }).await.map(attr)
    }

    async fn setattr(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        _: bool,
    ) -> Result<AttrResponse> {
        let mtime_ns = changes.mtime.map(|time| match time {
            TimeOrNow::Now => now_ns(),
            TimeOrNow::SpecificTime(time) => Timestamp::try_from(time)
                .ok()
                .and_then(|time| time.as_nanosecond().try_into().ok())
                .unwrap_or(i64::MAX),
        });
        let attributes = Attributes {
            mode: changes.mode.map(|mode| mode.bits()),
            uid: changes.uid,
            gid: changes.gid,
            mtime_ns,
        };
        let changed = self.run(context, |volume| async move {
            match changes.size {
                Some(size) if handle != Some(WRITING) => volume.truncate(ino.0, size, attributes).await,
                size => volume.change(ino.0, size, attributes).await,
            }
        });
        changed.await.map(attr)
    }

    async fn readlink(&self, context: &RequestContext, ino: INodeNo) -> Result<PathBuf> {
        let inode: Inode =
            self.run(context, |volume| async move { volume.client.ask(Query::Open(ino.0)).await }).await?;
        Ok(OsStr::from_bytes(inode.link_target().ok_or(Errno::EINVAL)?).into())
    }

    async fn mknod(
        &self,
        context: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        wanted: FileType,
        mode: Mode,
        _: Mode,
        _: u32,
        owner: Owner,
    ) -> Result<EntryResponse> {
        let kind = [Kind::File, Kind::Fifo, Kind::Socket].into_iter().find(|kind| file_type(*kind) == wanted);
        self.make(context, parent, name, new_inode(kind.ok_or(Errno::EPERM)?, mode, owner)).await
    }

    async fn mkdir(
        &self,
        context: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        owner: Owner,
    ) -> Result<EntryResponse> {
        self.make(context, parent, name, new_inode(Kind::Directory, mode, owner)).await
    }

    async fn symlink(
        &self,
        context: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
    ) -> Result<EntryResponse> {
        let extents = vec![Extent::Inline(name_of(target.as_os_str()))];
        let inode = Inode { extents, ..new_inode(Kind::Symlink, Mode::from_bits_truncate(0o777), owner) };
        self.make(context, parent, name, inode).await
    }

    async fn link(&self, _: &RequestContext, _: INodeNo, _: INodeNo, _: &OsStr) -> Result<EntryResponse> {
        Err(Errno::EPERM)
    }

    async fn create(
        &self,
        context: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        flags: OpenFlags,
        _: bool,
        owner: Owner,
    ) -> Result<(EntryResponse, OpenResponse)> {
        let (name, inode) = (name_of(name), new_inode(Kind::File, mode, owner));
        match self
            .run(context, |volume| async move { volume.create_and_open(parent.0, name, inode).await })
            .await
        {
            Ok(stat) => {
                let opened = self.opened(&stat.inode, flags);
                Ok((entry(stat), opened))
            }
            // Another pod was faster. ESTALE makes the kernel look the name up again and open that file.
            Err(error) if error.code() == Errno::EEXIST.code() && flags.0 & O_EXCL == 0 => Err(Errno::ESTALE),
            Err(error) => Err(error),
        }
    }

    async fn unlink(&self, context: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<()> {
        let entry = (parent.0, name_of(name));
        self.run(context, |volume| async move { volume.unlink(entry).await }).await
    }

    async fn rmdir(&self, context: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<()> {
        let op = FileOp::Remove { parent: parent.0, name: name_of(name), directory: true };
        self.run(context, |volume| async move { volume.client.commit(op, Vec::new()).await.map(drop) }).await
    }

    async fn rename(
        &self,
        context: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
    ) -> Result<()> {
        if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
            return Err(Errno::EINVAL);
        }
        let (from, to) = ((parent.0, name_of(name)), (new_parent.0, name_of(new_name)));
        self.run(context, |volume| async move { volume.rename(from, to, flags.is_empty()).await }).await
    }

    async fn open(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        flags: OpenFlags,
        _: bool,
    ) -> Result<OpenResponse> {
        let stat = self.run(context, |volume| async move { volume.open(ino.0).await }).await?;
        Ok(self.opened(&stat.inode, flags))
    }

    async fn read(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
    ) -> Result<ReadResponse> {
        let read = self
            .run(context, |volume| async move { volume.file(ino.0).await?.content.read(offset, size).await });
        read.await.map(ReadResponse::new)
    }

    async fn write(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: WriteData,
        origin: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
    ) -> Result<u32> {
        let appends = flags.0 & O_APPEND != 0 && !origin.contains(WriteFlags::FUSE_WRITE_CACHE);
        let (position, size) =
            (if appends { Position::End } else { Position::At(offset) }, data.len() as u32);
        self.run(context, |volume| async move { volume.file(ino.0).await?.write(position, &data).await })
            .await?;
        Ok(size)
    }

    async fn fallocate(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
    ) -> Result<()> {
        if !mode.is_empty() {
            return Err(Errno::EOPNOTSUPP);
        }
        let grown = self.run(context, |volume| async move {
            let (mut file, size) = (volume.file(ino.0).await?, offset.saturating_add(length));
            if size > file.content.size() { file.resize(size).await } else { Ok(()) }
        });
        grown.await
    }

    async fn flush(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        handle: FileHandle,
        _: LockOwner,
    ) -> Result<()> {
        if handle == WRITING { self.fsync(context, ino, handle, false).await } else { Ok(()) }
    }

    async fn fsync(&self, context: &RequestContext, ino: INodeNo, _: FileHandle, _: bool) -> Result<()> {
        self.run(context, |volume| async move { volume.commit(ino.0).await }).await
    }

    /// Pages of a memory mapping are written after the last `flush`.
    async fn release(
        &self,
        ino: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
    ) -> Result<()> {
        let committed = if handle == WRITING { self.volume.commit(ino.0).await } else { Ok(()) };
        self.volume.remove_handle(ino.0);
        committed.map_err(errno)
    }

    async fn opendir(&self, _: &RequestContext, _: INodeNo, _: OpenFlags) -> Result<OpenResponse> {
        Ok(OpenResponse::new(FileHandle(rand::random()), FopenFlags::empty()))
    }

    async fn readdir(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: DirEntListBuilder,
    ) -> Result<DirEntList> {
        let known = locked(&self.listings).remove(&handle.0).filter(|_| offset > 0);
        let listing = match known {
            Some(listing) => listing,
            None => self.run(context, |volume| async move { volume.list(ino.0).await }).await?,
        };
        for (index, (name, ino, kind)) in listing.iter().enumerate().skip(offset as usize) {
            if reply.add(index as u64 + 1, OsStr::from_bytes(name), INodeNo(*ino), file_type(*kind)).is_err()
            {
                break;
            }
        }
        locked(&self.listings).insert(handle.0, listing);
        Ok(reply.build())
    }

    async fn releasedir(&self, _: INodeNo, handle: FileHandle, _: OpenFlags) -> Result<()> {
        locked(&self.listings).remove(&handle.0);
        Ok(())
    }

    /// Changes to a directory are committed before they return.
    async fn fsyncdir(&self, _: &RequestContext, _: INodeNo, _: FileHandle, _: bool) -> Result<()> {
        Ok(())
    }

    async fn statfs(&self, context: &RequestContext, _: INodeNo) -> Result<StatfsResponse> {
        let (capacity, free, files): (u64, u64, u64) =
            self.run(context, |volume| async move { volume.client.ask(Query::Usage).await }).await?;
        let (mut usage, block) = (StatfsResponse::default(), u64::from(BLOCK_BYTES));
        (usage.bsize, usage.frsize, usage.namelen) = (BLOCK_BYTES, BLOCK_BYTES, MAX_NAME_BYTES as u32);
        (usage.blocks, usage.bfree, usage.bavail) = (capacity / block, free / block, free / block);
        (usage.files, usage.ffree) = (MAX_FILES as u64, (MAX_FILES as u64).saturating_sub(files));
        Ok(usage)
    }
}
