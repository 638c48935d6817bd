//! The answer to each FUSE request.

use super::FileSystem;
use super::convert::{attributes_of, errno, file_type, lock_response, name_of, new_inode, page};
use crate::mount::caller::{Fate, fate, while_wanted};
use crate::mount::file::{OpenFile, Position};
use crate::mount::outbox::Urgency;
use crate::mount::protocol::{Described, Source, Space};
use crate::mount::volume::{Access, Handle, Volume};
use crate::storage::locked;
use fuser::asynchronous::{
    AsyncFilesystem, AttrResponse, DirEntList, DirEntListBuilder, EntryResponse, LockResponse, OpenResponse,
    ReadResponse, RequestContext, Result, SetAttr, StatfsResponse, WriteData,
};
use fuser::{
    Errno, FallocateFlags, FileHandle, FileType, FopenFlags, Forget, INodeNo, InitFlags, KernelConfig,
    LockOwner, LockType, Mode, OpenFlags, Owner, RenameFlags, WriteFlags,
};
use gaggle_sched::storage::{Extent, FileOp, Inode, Kind, LockFamily, MAX_NAME_BYTES};
use nix::libc::{O_APPEND, O_EXCL, O_TRUNC};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const BLOCK_BYTES: u32 = 4096;
/// A process that closes its files in `execve` cannot be examined, and learns of no error either.
const FATE_WITHIN: Duration = Duration::from_secs(1);

impl AsyncFilesystem for FileSystem {
    async fn init(&self, config: &mut KernelConfig) -> io::Result<()> {
        // Files that are open for appending bypass the page cache too.
        self.read_modes.negotiate(config);
        let locks = config.add_capabilities(InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS);
        locks.map_err(|missing| io::Error::other(format!("this kernel's FUSE lacks {missing:?}")))
    }

    async fn lookup(&self, context: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<EntryResponse> {
        let wanted = name_of(name);
        let found =
            self.run(context, parent, |volume| async move { volume.lookup(parent.0, wanted).await }).await?;
        self.note_name(parent, name, Some(found.0.inode.ino));
        locked(&self.volume.inodes).note_name(found.0.inode.ino, name.as_bytes());
        Ok(self.entry(found))
    }

    async fn forget(&self, forgets: &[Forget]) {
        let mut inodes = locked(&self.volume.inodes);
        forgets.iter().for_each(|forget| inodes.forget(forget.ino().0, forget.nlookup()));
    }

    async fn getattr(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        _: Option<FileHandle>,
    ) -> Result<AttrResponse> {
        let stat = self.run(context, ino, |volume| async move { volume.stat(ino.0).await }).await?;
        Ok(self.attr(stat))
    }

    async fn setattr(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        _: bool,
    ) -> Result<AttrResponse> {
        let handle = handle.and_then(|handle| self.handle(handle).ok());
        let writer = handle.filter(|handle| handle.access == Access::Write).map(|handle| handle.file);
        let attributes = attributes_of(&changes);
        let locks = self.locks.clone();
        self.change(context, ino, |volume| async move {
            if changes.size.is_some() {
                locks.check_write(ino.0).await?;
            }
            volume.set_attributes(ino.0, writer, changes.size, attributes).await
        })
        .await
        .map(|stat| self.attr(stat))
    }

    /// The target of a link never changes.
    async fn readlink(&self, _: &RequestContext, ino: INodeNo) -> Result<PathBuf> {
        let link = locked(&self.volume.inodes).last_seen(ino.0).ok_or(Errno::ENOENT)?;
        Ok(OsStr::from_bytes(link.inode.link_target().ok_or(Errno::EINVAL)?).into())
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

    async fn link(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        parent: INodeNo,
        name: &OsStr,
    ) -> Result<EntryResponse> {
        let name = name_of(name);
        let linked = self
            .change(context, ino, |volume| async move { volume.link(ino.0, parent.0, name).await })
            .await?;
        Ok(self.entry(linked))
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
        let wanted = name_of(name);
        let inode = new_inode(Kind::File, mode, owner);
        let ino = inode.ino;
        match self
            .change(
                context,
                parent,
                |volume| async move { volume.create_and_open(parent.0, wanted, inode).await },
            )
            .await
        {
            Ok((file, inode)) => {
                if flags.0 & O_TRUNC != 0 {
                    file.state.lock().await.note_truncation();
                }
                self.note_name(parent, name, Some(inode.ino));
                let opened = self.opened(file, &inode, 0, flags);
                let created = Described { inode, links: 1 };
                Ok((self.entry((created.clone(), created.into())), opened))
            }
            // Another pod was faster. ESTALE makes the kernel look the name up again and open that file.
            Err(error) if error.code() == Errno::EEXIST.code() && flags.0 & O_EXCL == 0 => {
                locked(&self.volume.inodes).refuse(context.pid(), ino);
                Err(Errno::ESTALE)
            }
            Err(error) => Err(error),
        }
    }

    async fn unlink(&self, context: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<()> {
        let wanted = name_of(name);
        self.change(context, parent, |volume| async move { volume.unlink(parent.0, wanted).await }).await?;
        self.note_name(parent, name, None);
        Ok(())
    }

    async fn rmdir(&self, context: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<()> {
        let op = FileOp::Remove { parent: parent.0, name: name_of(name), directory: true };
        self.change(context, parent, |volume| async move { volume.commit(op).await }).await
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
        self.change(context, parent, |volume| async move { volume.rename(from, to, flags.is_empty()).await })
            .await
    }

    async fn open(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        flags: OpenFlags,
        _: bool,
    ) -> Result<OpenResponse> {
        let is_repeat = locked(&self.volume.inodes).take_repeat(context.pid());
        let (file, stat) =
            self.run(context, ino, |volume| async move { volume.open(ino.0, is_repeat).await }).await?;
        Ok(self.opened(file, &stat.inode, stat.size, flags))
    }

    async fn read(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
    ) -> Result<ReadResponse> {
        let file = self.handle(handle)?.file;
        let read = async { file.state.lock().await.read(offset, size).await };
        self.answer(context, ino, while_wanted(context.pid(), read).await).map(ReadResponse::new)
    }

    async fn write(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: WriteData,
        origin: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
    ) -> Result<u32> {
        let file = self.handle(handle)?.file;
        let size = data.len() as u32;
        let is_mapped = origin.contains(WriteFlags::FUSE_WRITE_CACHE);
        let position =
            if flags.0 & O_APPEND != 0 && !is_mapped { Position::End } else { Position::At(offset) };
        let write = async move |state: &mut OpenFile| {
            if is_mapped {
                state.note_mapping();
            }
            state.write(position, &data).await
        };
        if is_mapped {
            // The pages may come after the last `flush`, and the program does not wait for the `release`.
            Volume::edit_at_once(&file, write).await.map_err(errno)?;
            self.volume.outbox.commit_with_next(&file);
        } else {
            let locks = self.locks.clone();
            let edit = |volume: Arc<Volume>| async move {
                locks.check_write(ino.0).await?;
                volume.edit(&file, write).await
            };
            self.change(context, ino, edit).await?;
        }
        Ok(size)
    }

    async fn fallocate(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
    ) -> Result<()> {
        if !mode.is_empty() {
            return Err(Errno::EOPNOTSUPP);
        }
        let file = self.handle(handle)?.file;
        let extend = async move |state: &mut OpenFile| state.extend(offset.saturating_add(length)).await;
        self.change(context, ino, |volume| async move { volume.edit(&file, extend).await }).await
    }

    async fn flush(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
    ) -> Result<()> {
        let Handle { file, access } = self.handle(handle)?;
        let volume = self.volume.clone();
        let locks = self.locks.clone();
        let pid = context.pid();
        let close = async move {
            let closed = if access == Access::Write { volume.close(&file).await } else { Ok(()) };
            // The exit code of a process that leaves its files to the kernel says nothing of them.
            if let Err(error) = &closed
                && tokio::time::timeout(FATE_WITHIN, fate(pid)).await != Ok(Fate::Running)
            {
                volume.client.block(error.clone());
            }
            closed.and(locks.release_of_process(ino.0, owner.0).await)
        };
        self.answer(context, ino, self.abandoned.unless_dying(pid, close).await)
    }

    async fn fsync(&self, context: &RequestContext, ino: INodeNo, handle: FileHandle, _: bool) -> Result<()> {
        let file = self.handle(handle)?.file;
        self.change(context, ino, |volume| async move { volume.outbox.commit(&file).await }).await
    }

    async fn release(
        &self,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
    ) -> Result<()> {
        let Handle { file, access } = self.handle(handle)?;
        if access == Access::Write {
            // Nobody learns the outcome of this.
            self.volume.outbox.enter(&file, Urgency::Soon);
        }
        let released = self.locks.release_of_handle(handle.0).await;
        self.volume.remove_handle(handle.0);
        released.map_err(errno)
    }

    async fn getlk(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        _: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        kind: LockType,
    ) -> Result<Option<LockResponse>> {
        let lock = self.lock_of(LockFamily::Posix, owner, start..=end, kind, 0);
        let locks = self.locks.clone();
        Ok(self
            .run(context, ino, |_| async move { locks.conflict(ino.0, lock).await })
            .await?
            .map(lock_response))
    }

    async fn setlk(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        kind: LockType,
        pid: u32,
        non_blocking: bool,
    ) -> Result<()> {
        let lock = self.lock_of(LockFamily::Posix, owner, start..=end, kind, pid);
        self.lock(context, ino, handle, lock, non_blocking).await
    }

    async fn flock(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        kind: LockType,
        pid: u32,
        non_blocking: bool,
    ) -> Result<()> {
        let lock = self.lock_of(LockFamily::Flock, owner, 0..=u64::MAX, kind, pid);
        self.lock(context, ino, handle, lock, non_blocking).await
    }

    /// If the directory has been replaced, the kernel then looks its name up again.
    async fn opendir(&self, context: &RequestContext, ino: INodeNo, _: OpenFlags) -> Result<OpenResponse> {
        self.run(context, ino, |volume| async move { volume.client.describe(ino.0, Source::Replica).await })
            .await?;
        Ok(OpenResponse::new(FileHandle(rand::random()), FopenFlags::empty()))
    }

    async fn readdir(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        reply: DirEntListBuilder,
    ) -> Result<DirEntList> {
        let known = locked(&self.listings).remove(&handle.0).filter(|_| offset > 0);
        let listing = match known {
            Some(listing) => listing,
            None => self.run(context, ino, |volume| async move { volume.list(ino.0).await }).await?,
        };
        let page = page(&listing, offset, reply);
        locked(&self.listings).insert(handle.0, listing);
        Ok(page)
    }

    async fn releasedir(&self, _: INodeNo, handle: FileHandle, _: OpenFlags) -> Result<()> {
        locked(&self.listings).remove(&handle.0);
        Ok(())
    }

    /// Waits for all files that have been closed, in any directory.
    async fn fsyncdir(&self, context: &RequestContext, ino: INodeNo, _: FileHandle, _: bool) -> Result<()> {
        self.change(context, ino, |volume| async move {
            volume.outbox.flush().await.and(volume.client.check_unblocked())
        })
        .await
    }

    async fn statfs(&self, context: &RequestContext, ino: INodeNo) -> Result<StatfsResponse> {
        let Space { capacity, free_bytes: free, files, max_files } =
            self.run(context, ino, |volume| async move { volume.client.space().await }).await?;
        let (mut usage, block) = (StatfsResponse::default(), u64::from(BLOCK_BYTES));
        (usage.bsize, usage.frsize, usage.namelen) = (BLOCK_BYTES, BLOCK_BYTES, MAX_NAME_BYTES as u32);
        (usage.blocks, usage.bfree, usage.bavail) = (capacity / block, free / block, free / block);
        (usage.files, usage.ffree) = (max_files, max_files.saturating_sub(files));
        Ok(usage)
    }
}
