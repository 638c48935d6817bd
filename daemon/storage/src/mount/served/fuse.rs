//! The answer to each FUSE request for a served volume.

use super::file::OpenFile;
use super::local::LocalFile;
use super::{Passed, Volume};
use crate::mount::caller::while_wanted;
use crate::mount::file::Stat;
use crate::mount::fuse::Session;
use crate::mount::fuse::convert::{file_attr, page};
use crate::mount::read_mode::{ReadMode, ReadModes, is_root_file};
use crate::served;
use crate::storage::locked;
use fuser::asynchronous::{
    AsyncFilesystem, AttrResponse, DirEntList, DirEntListBuilder, EntryResponse, OpenResponse, ReadResponse,
    RequestContext, Result,
};
use fuser::{
    Errno, FileAttr, FileHandle, FopenFlags, Forget, Generation, INodeNo, InitFlags, KernelConfig, LockOwner,
    MountOption, OpenAccMode, OpenFlags,
};
use gaggle_base::served::{Attributes, CHUNK_BYTES, Failure, child};
use gaggle_sched::storage::{Ino, Inode, Kind, ROOT};
use serde_bytes::ByteBuf;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long the kernel may cache a directory's name. That of a file is looked up each time, to find its newest version.
const DIRECTORY_TTL: Duration = Duration::from_secs(1);
/// The attributes of an inode never change.
const ATTRIBUTES_TTL: Duration = Duration::from_secs(3600);
/// What the kernel reads around a page fault or beyond a read crosses the network. A sequential reader has the
/// mount's own read-ahead.
const KERNEL_READ_AHEAD_BYTES: u32 = 32 << 10;
/// Files in passthrough mode stay open until the pod ends.
const MAX_PASSED_FILES: usize = 1024;

type Listing = Arc<Vec<(ByteBuf, Ino, Kind)>>;

struct Node {
    path: ByteBuf,
    attributes: Attributes,
    lookups: u64,
    /// It was opened without passthrough. The kernel allows an inode only one mode at a time.
    is_cached: bool,
}

enum Mode {
    Passthrough(OpenResponse),
    Cached(Option<LocalFile>),
}

struct FileSystem {
    volume: Arc<Volume>,
    read_modes: ReadModes,
    /// The inodes that the kernel knows.
    nodes: Mutex<HashMap<Ino, Node>>,
    files: Mutex<HashMap<u64, Arc<OpenFile<Volume>>>>,
    listings: Mutex<HashMap<u64, Listing>>,
    /// See [`Session::has_ended`].
    _served: Arc<()>,
}

/// Blocks. To be called within a tokio runtime.
pub(crate) fn mount(volume: Arc<Volume>, point: &Path) -> io::Result<Session> {
    let source = volume.client.source();
    let root = Node {
        path: ByteBuf::new(),
        attributes: Attributes::directory(),
        lookups: u64::MAX,
        is_cached: false,
    };
    Session::start(source, Some(MountOption::RO), point, |served| FileSystem {
        volume,
        read_modes: ReadModes::default(),
        nodes: HashMap::from([(ROOT, root)]).into(),
        files: Mutex::default(),
        listings: Mutex::default(),
        _served: served,
    })
}

fn ino_of(path: &[u8], attributes: &Attributes) -> Ino {
    let hash = blake3::Hasher::new().update(&attributes.version.0).update(path).finalize();
    hash.as_bytes()[..8].iter().fold(0, |ino, byte| ino << 8 | u64::from(*byte)) >> 1 | 2
}

fn kind(attributes: &Attributes) -> Kind {
    if attributes.is_directory { Kind::Directory } else { Kind::File }
}

fn describe(ino: Ino, attributes: &Attributes, mode: ReadMode) -> FileAttr {
    let inode = Inode::new(ino, kind(attributes), attributes.mode(), attributes.mtime_ns);
    file_attr(Stat { inode, size: attributes.size, links: 1 }, mode)
}

impl FileSystem {
    fn node(&self, ino: INodeNo) -> Result<(ByteBuf, Attributes)> {
        locked(&self.nodes).get(&ino.0).map(|node| (node.path.clone(), node.attributes)).ok_or(Errno::ESTALE)
    }

    fn read_mode(&self, path: &[u8], attributes: &Attributes) -> ReadMode {
        self.read_modes.choose(is_root_file(path), attributes.size)
    }

    /// Opens an inode in passthrough mode if it is in that mode or can be. Otherwise gives the descriptor back.
    fn pass_through(
        &self,
        context: &RequestContext,
        ino: Ino,
        handle: FileHandle,
        mut local: Option<LocalFile>,
    ) -> Mode {
        let mut nodes = locked(&self.nodes);
        let Some(node) = nodes.get_mut(&ino) else { return Mode::Cached(local) };
        let mut passed = locked(&self.volume.passed);
        // A server would never learn of a change.
        let is_task = self.volume.block.is_some();
        if is_task
            && !node.is_cached
            && !passed.contains_key(&ino)
            && passed.len() < MAX_PASSED_FILES
            && let Some(backing) = local.as_ref().and_then(|local| context.open_backing(&local.file).ok())
            && let Some(local) = local.take()
        {
            passed.insert(ino, Passed { path: node.path.clone(), local, backing });
        }
        match passed.get(&ino) {
            Some(file) => {
                Mode::Passthrough(OpenResponse::passthrough(handle, FopenFlags::empty(), &file.backing))
            }
            None => {
                node.is_cached = true;
                Mode::Cached(local)
            }
        }
    }

    /// Runs a request about a path for as long as the calling process lives.
    async fn run<T>(
        &self,
        context: &RequestContext,
        path: &[u8],
        work: impl Future<Output = std::result::Result<T, Failure>>,
    ) -> Result<T> {
        match while_wanted(context.pid(), work).await.ok_or(Errno::EINTR)? {
            Ok(done) => Ok(done),
            Err(Failure::NotFound) => Err(Errno::ENOENT),
            Err(Failure::Denied) => Err(Errno::EACCES),
            Err(failure) => {
                self.volume.fail(path, &failure).await;
                Err(if failure == Failure::Changed { Errno::ESTALE } else { Errno::EIO })
            }
        }
    }
}

impl AsyncFilesystem for FileSystem {
    async fn init(&self, config: &mut KernelConfig) -> io::Result<()> {
        // A kernel whose own limit is lower keeps that.
        _ = config.set_max_readahead(KERNEL_READ_AHEAD_BYTES);
        self.read_modes.negotiate(config);
        // Linux has it from 6.9 on. Without it, no backing file can be opened.
        if config.add_capabilities(InitFlags::FUSE_PASSTHROUGH).is_ok() {
            config.set_max_stack_depth(1).map_err(|_| io::Error::other("FUSE refuses a stack depth of 1"))?;
        }
        Ok(())
    }

    async fn lookup(&self, context: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<EntryResponse> {
        let path = child(&self.node(parent)?.0, name.as_bytes());
        let attributes = self.run(context, &path, served::stat(&*self.volume, &path)).await?;
        let ino = ino_of(&path, &attributes);
        let described = describe(ino, &attributes, self.read_mode(&path, &attributes));
        locked(&self.nodes)
            .entry(ino)
            .or_insert(Node { path, attributes, lookups: 0, is_cached: false })
            .lookups += 1;
        let ttl = match attributes {
            // uproot opens a file again for each of its baskets.
            Attributes { is_fixed: true, .. } => ATTRIBUTES_TTL,
            Attributes { is_directory: true, .. } => DIRECTORY_TTL,
            _ => Duration::ZERO,
        };
        Ok(EntryResponse::new(ttl, ttl, described, Generation(0)))
    }

    async fn forget(&self, forgets: &[Forget]) {
        let mut nodes = locked(&self.nodes);
        for forget in forgets {
            let Some(node) = nodes.get_mut(&forget.ino().0) else { continue };
            node.lookups = node.lookups.saturating_sub(forget.nlookup());
            if node.lookups == 0 {
                nodes.remove(&forget.ino().0);
            }
        }
    }

    async fn getattr(&self, _: &RequestContext, ino: INodeNo, _: Option<FileHandle>) -> Result<AttrResponse> {
        let (path, attributes) = self.node(ino)?;
        Ok(AttrResponse::new(
            ATTRIBUTES_TTL,
            describe(ino.0, &attributes, self.read_mode(&path, &attributes)),
        ))
    }

    async fn open(
        &self,
        context: &RequestContext,
        ino: INodeNo,
        flags: OpenFlags,
        _: bool,
    ) -> Result<OpenResponse> {
        if flags.acc_mode() != OpenAccMode::O_RDONLY {
            return Err(Errno::EROFS);
        }
        let (path, attributes) = self.node(ino)?;
        let mut local = None;
        // A smaller file takes fewer requests without a descriptor.
        if attributes.size > CHUNK_BYTES && !locked(&self.volume.passed).contains_key(&ino.0) {
            let request = LocalFile::request(&*self.volume, &path, &attributes);
            local = while_wanted(context.pid(), request).await.ok_or(Errno::EINTR)?;
        }
        let handle = FileHandle(rand::random());
        let (opened, local) = match self.pass_through(context, ino.0, handle, local) {
            Mode::Passthrough(opened) => (opened, None),
            Mode::Cached(local) => {
                // What the kernel reads ahead in a local file does not cross the network.
                let mode =
                    if local.is_some() { ReadMode::Cached } else { self.read_mode(&path, &attributes) };
                let flags = FopenFlags::FOPEN_KEEP_CACHE | FopenFlags::FOPEN_NOFLUSH | mode.open_flags();
                (OpenResponse::new(handle, flags), local)
            }
        };
        locked(&self.files)
            .insert(handle.0, OpenFile::new(self.volume.clone(), path, attributes, local).into());
        Ok(opened)
    }

    async fn read(
        &self,
        context: &RequestContext,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
    ) -> Result<ReadResponse> {
        let file = locked(&self.files).get(&handle.0).cloned().ok_or(Errno::EBADF)?;
        let read = async {
            file.read(offset, size).await.map_err(|failure| match failure {
                Failure::NotFound | Failure::Denied => Failure::Changed,
                other => other,
            })
        };
        self.run(context, &file.path, read).await.map(ReadResponse::new)
    }

    async fn flush(&self, _: &RequestContext, ino: INodeNo, _: FileHandle, _: LockOwner) -> Result<()> {
        let changed = locked(&self.volume.passed)
            .get(&ino.0)
            .filter(|file| file.local.has_changed())
            .map(|file| file.path.clone());
        let Some(path) = changed else { return Ok(()) };
        self.volume.fail(&path, &Failure::Changed).await;
        Err(Errno::ESTALE)
    }

    async fn release(
        &self,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
    ) -> Result<()> {
        locked(&self.files).remove(&handle.0);
        Ok(())
    }

    async fn opendir(&self, context: &RequestContext, ino: INodeNo, _: OpenFlags) -> Result<OpenResponse> {
        let (path, attributes) = self.node(ino)?;
        let entries = self.run(context, &path, served::list(&*self.volume, &path)).await?;
        let parent = &path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)];
        let above = if parent.is_empty() { ROOT } else { ino_of(parent, &attributes) };
        let dots =
            [(".", ino.0), ("..", above)].map(|(name, ino)| (ByteBuf::from(name), ino, Kind::Directory));
        let entries = entries.into_iter().map(|(name, attributes)| {
            let ino = ino_of(&child(&path, &name), &attributes);
            (name, ino, kind(&attributes))
        });
        let handle = rand::random();
        locked(&self.listings).insert(handle, Arc::new(dots.into_iter().chain(entries).collect()));
        Ok(OpenResponse::new(FileHandle(handle), FopenFlags::empty()))
    }

    async fn readdir(
        &self,
        _: &RequestContext,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        reply: DirEntListBuilder,
    ) -> Result<DirEntList> {
        Ok(page(locked(&self.listings).get(&handle.0).ok_or(Errno::EBADF)?, offset, reply))
    }

    async fn releasedir(&self, _: INodeNo, handle: FileHandle, _: OpenFlags) -> Result<()> {
        locked(&self.listings).remove(&handle.0);
        Ok(())
    }
}
