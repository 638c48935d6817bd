//! One mounted volume: its handles, and the operations on files and names.

use super::client::Client;
use super::file::{OpenFile, Stat};
use super::inodes::Inodes;
use super::lease::{self, Lease};
use super::open::{EarlyStore, OpenFiles, SharedFile};
use super::outbox::{Outbox, Urgency};
use super::protocol::{Described, PAGE, Query, Reserved, Source};
use crate::storage::locked;
use gaggle_sched::storage::{
    Attributes, Durability, Error, FileOp, Ino, Inode, Kind, Name, Operation, Rejection,
};
use std::collections::HashMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// The kernel releases handles after their process has ended. One that is still open after this time belongs to a
/// program on the host.
const RELEASED_WITHIN: Duration = Duration::from_secs(10);

pub(super) type Listing = Vec<(Name, Ino, Kind)>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

#[derive(Clone)]
pub(super) struct Handle {
    pub file: Arc<SharedFile>,
    pub access: Access,
}

pub(super) struct Volume {
    pub client: Arc<Client>,
    pub(crate) outbox: Outbox,
    pub files: Arc<OpenFiles>,
    pub(crate) inodes: Mutex<Inodes>,
    handles: Mutex<HashMap<u64, Handle>>,
    durability: OnceCell<Durability>,
    /// Held while a creation under the lease enters the outbox, which puts it before the lease's end.
    lease: Mutex<Lease>,
}

impl Volume {
    pub(super) fn start(client: Client, commit_every: Duration) -> Arc<Self> {
        let client = Arc::new(client);
        let files = Arc::new(OpenFiles::default());
        let volume = Arc::new(Self {
            outbox: Outbox::start(client.clone(), files.clone()),
            client,
            files,
            inodes: Mutex::default(),
            handles: Mutex::default(),
            durability: OnceCell::new(),
            lease: Mutex::default(),
        });
        let weak = Arc::downgrade(&volume);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(commit_every).await;
                let Some(volume) = weak.upgrade() else { return };
                // A failure stays with the file for its next call, and with the client for the drain.
                volume.enter_all(Urgency::Now);
                let _ = volume.outbox.flush().await;
            }
        });
        volume
    }

    /// Puts the changes of all files into the outbox.
    pub(crate) fn enter_all(&self, urgency: Urgency) {
        for file in self.files.all() {
            self.outbox.enter(&file, urgency);
        }
    }

    /// Called when the pod's containers have ended. Succeeds if all that they wrote is in the cluster's state.
    pub(super) async fn drain(&self) -> Result<(), Error> {
        let since = Instant::now();
        while !locked(&self.handles).is_empty() && since.elapsed() < RELEASED_WITHIN {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.enter_all(Urgency::Now);
        self.outbox.flush().await?;
        if self.client.has_committed() {
            self.commit(FileOp::Confirm).await?;
        }
        self.client.check_intact()
    }

    pub(super) async fn commit(&self, op: FileOp) -> Result<(), Error> {
        Ok(self.run(Operation::File(op)).await?)
    }

    /// Ends the lease first, or two mounts could each wait for the other's.
    async fn run(&self, operation: Operation) -> Result<(), Rejection> {
        if let Some(id) = locked(&self.lease).interrupt() {
            self.outbox.post(Operation::EndLease(id));
        }
        self.outbox.run(operation).await
    }

    pub(crate) fn add_handle(&self, file: Arc<SharedFile>, access: Access) -> u64 {
        let number = rand::random();
        locked(&self.handles).insert(number, Handle { file, access });
        number
    }

    pub(super) fn handle(&self, number: u64) -> Result<Handle, Error> {
        locked(&self.handles).get(&number).cloned().ok_or_else(|| Error::Io("the file is not open".into()))
    }

    pub(crate) fn remove_handle(&self, number: u64) {
        locked(&self.handles).remove(&number);
    }

    fn has_writer(&self, ino: Ino) -> bool {
        locked(&self.handles).values().any(|handle| handle.file.ino == ino && handle.access == Access::Write)
    }

    /// With `accept_removed`, a file that has been removed since its lookup is opened as it was then.
    pub(super) async fn open(
        &self,
        ino: Ino,
        accept_removed: bool,
    ) -> Result<(Arc<SharedFile>, Stat), Error> {
        let file = self.files.get_or_add(&self.client, ino);
        let mut state = file.state.lock().await;
        match state.reload(Source::Leader).await {
            Err(Error::Stale) if accept_removed => {
                state.load_removed(locked(&self.inodes).last_seen(ino).ok_or(Error::Stale)?)
            }
            reloaded => reloaded?,
        }
        let stat = state.stat().await?;
        drop(state);
        Ok((file, stat))
    }

    /// Creates a regular file. Its creation is committed with its content, or shortly.
    pub(crate) async fn create_and_open(
        self: &Arc<Self>,
        parent: Ino,
        name: Name,
        mut inode: Inode,
    ) -> Result<(Arc<SharedFile>, Inode), Error> {
        self.client.check_unblocked()?;
        let ino = inode.ino;
        let file = self.files.get_or_add(&self.client, ino);
        let mut state = file.state.clone().lock_owned().await;
        let mut enter = |directory: &Inode| {
            inode.inherit(directory);
            locked(&self.files.reserved).insert((parent, name.clone()), ino);
            self.outbox.create(file.clone(), parent, name.clone(), inode.clone());
        };
        let asked = Instant::now();
        let lease = locked(&self.lease).note_creation(parent, asked);
        if locked(&self.lease).on(parent, asked).map(&mut enter).is_none() {
            let query = Query::Reserve { mount: self.client.id, ino, parent, name: name.clone(), lease };
            let Reserved { directory, is_leased } = self.client.ask(query).await?;
            enter(&directory);
            if is_leased {
                self.begin_lease(ino, directory, asked);
            }
        }
        locked(&self.lease).touch(parent, inode.mtime_ns);
        state.load_new(inode.clone());
        Ok((file, inode))
    }

    fn begin_lease(self: &Arc<Self>, id: u64, directory: Inode, asked: Instant) {
        if let Some(earlier) = locked(&self.lease).begin(id, directory, asked) {
            self.outbox.post(Operation::EndLease(earlier));
        }
        let volume = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep_until((asked + lease::USED_FOR).into()).await;
            if locked(&volume.lease).expire(id) {
                volume.outbox.post(Operation::EndLease(id));
            }
        });
    }

    pub(super) async fn create(&self, parent: Ino, name: Name, inode: Inode) -> Result<Described, Error> {
        self.commit(FileOp::Create { parent, name, inode: inode.clone() }).await?;
        match self.client.describe(inode.ino, Source::Replica).await {
            Err(Error::Stale) => Ok(Described { inode, links: 1 }),
            described => described,
        }
    }

    /// Runs a change of an open file's content or attributes.
    pub(super) async fn edit<T>(
        &self,
        file: &SharedFile,
        change: impl AsyncFnOnce(&mut OpenFile) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.outbox.make_way(file).await?;
        Self::edit_at_once(file, change).await
    }

    /// As [`Volume::edit`], for a change that has no place in the order of operations.
    pub(crate) async fn edit_at_once<T>(
        file: &SharedFile,
        change: impl AsyncFnOnce(&mut OpenFile) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut state = file.state.lock().await;
        let changed = change(&mut state).await?;
        file.is_changed.store(true, SeqCst);
        Ok(changed)
    }

    async fn durability(&self) -> Result<&Durability, Error> {
        self.durability.get_or_try_init(|| self.client.ask(Query::Durability)).await
    }

    /// Commits a file as `close` does.
    pub(super) async fn close(&self, file: &Arc<SharedFile>) -> Result<(), Error> {
        match self.durability().await? {
            Durability::Close => self.outbox.commit(file).await,
            Durability::Fsync => {
                // If the outbox holds the file, it reports a failure itself.
                file.state.try_lock().map_or(Ok(()), |state| state.check_intact())?;
                self.outbox.commit_soon(file).await
            }
        }
    }

    /// The file of this name, if it is open here.
    async fn open_file(&self, parent: Ino, name: &Name) -> Option<Arc<SharedFile>> {
        if let Some(file) = self.reserved(parent, name) {
            return Some(file);
        } else if locked(&self.handles).is_empty() {
            return None;
        }
        let found: Described =
            self.client.ask(Query::Find(parent, name.clone(), Source::Replica)).await.ok()?;
        self.files.get(found.inode.ino)
    }

    fn reserved(&self, parent: Ino, name: &Name) -> Option<Arc<SharedFile>> {
        let ino = *locked(&self.files.reserved).get(&(parent, name.clone()))?;
        self.files.get(ino)
    }

    /// Returns the committed inode, and what the pod sees of it.
    pub(crate) async fn lookup(&self, parent: Ino, name: Name) -> Result<(Described, Stat), Error> {
        if let Some(file) = self.reserved(parent, &name) {
            let stat = file.state.lock().await.stat().await?;
            return Ok((Described { inode: stat.inode.clone(), links: 1 }, stat));
        }
        let source =
            locked(&self.lease).on(parent, Instant::now()).map_or(Source::Replica, |_| Source::Lease);
        let found: Described = self.client.ask(Query::Find(parent, name, source)).await?;
        let stat = self.with_local_changes(found.clone()).await;
        Ok((found, stat))
    }

    async fn with_local_changes(&self, committed: Described) -> Stat {
        let Some(file) = self.files.get(committed.inode.ino) else { return committed.into() };
        let mut state = file.state.lock().await;
        match state.stat().await {
            Ok(stat) if stat.links > 0 => {
                state.set_links(committed.links);
                Stat { links: committed.links, ..stat }
            }
            _ => committed.into(),
        }
    }

    /// A removed inode is shown as it was last seen.
    pub(super) async fn stat(&self, ino: Ino) -> Result<Stat, Error> {
        // The kernel asks for a directory's attributes after each creation in it.
        if let Some(inode) = locked(&self.lease).on(ino, Instant::now()).cloned() {
            return Ok(Described { inode, links: 1 }.into());
        }
        let stat = match self.files.get(ino) {
            Some(file) => file.state.lock().await.stat().await,
            None => self.client.describe(ino, Source::Replica).await.map(Stat::from),
        };
        match stat {
            Err(Error::Stale) => locked(&self.inodes).last_seen(ino).map(Stat::from).ok_or(Error::Stale),
            stat => stat,
        }
    }

    /// Changes the size or attributes. `writer` is the open file on which that was asked.
    pub(crate) async fn set_attributes(
        &self,
        ino: Ino,
        writer: Option<Arc<SharedFile>>,
        size: Option<u64>,
        attributes: Attributes,
    ) -> Result<Stat, Error> {
        let is_through_writer = writer.is_some();
        let file = match writer.or_else(|| self.files.get(ino).filter(|_| size.is_none())) {
            Some(file) => file,
            None if size.is_some() || self.defers_attributes(ino).await? => self.open(ino, false).await?.0,
            None => {
                self.commit(FileOp::SetAttributes { ino, attributes }).await?;
                return self.stat(ino).await;
            }
        };
        let sets_time = attributes.mtime_ns.is_some() && size.is_none();
        let change = async move |state: &mut OpenFile| {
            if let Some(size) = size {
                state.resize(size).await?;
            }
            state.set_attributes(attributes)?;
            Ok((state.stat().await?, state.has_changed_content() || state.is_new()))
        };
        let (stat, is_unfinished) = self.edit(&file, change).await?;
        let can_wait_for_close =
            is_unfinished && (is_through_writer || (size.is_none() && self.has_writer(ino)));
        if can_wait_for_close && sets_time {
            self.store_early(&file).await?;
        }
        if !can_wait_for_close {
            self.close(&file).await?;
            // The kernel sends `O_TRUNC` on an existing file as a truncation without the new handle.
            if size == Some(0) && self.has_writer(ino) {
                file.state.lock().await.note_truncation();
            }
        }
        Ok(stat)
    }

    /// Archivers set a file's owner, mode and time after closing it. If `close` does not wait for a commit, nor do those.
    async fn defers_attributes(&self, ino: Ino) -> Result<bool, Error> {
        Ok(*self.durability().await? == Durability::Fsync && self.stat(ino).await?.inode.kind == Kind::File)
    }

    /// A program that sets a new file's time has written all of it, and will soon wait in `close`.
    async fn store_early(&self, file: &SharedFile) -> Result<(), Error> {
        if self.durability.get() != Some(&Durability::Close) {
            return Ok(());
        }
        let Some(bytes) = file.state.lock().await.new_small_content().await? else { return Ok(()) };
        locked(&file.early).get_or_insert_with(|| {
            let client = self.client.clone();
            let query = Query::StoreSmall(file.ino, vec![bytes.clone()]);
            EarlyStore { bytes, stored: tokio::spawn(async move { client.ask(query).await }) }
        });
        Ok(())
    }

    pub(crate) async fn unlink(&self, parent: Ino, name: Name) -> Result<(), Error> {
        let open = self.open_file(parent, &name).await;
        self.commit(FileOp::Remove { parent, name, directory: false }).await?;
        if let Some(file) = open {
            let links = match self.client.describe(file.ino, Source::Replica).await {
                Err(Error::Stale) => 0,
                described => described?.links,
            };
            file.state.lock().await.set_links(links);
        }
        Ok(())
    }

    /// A program that gives a file another name before it closes it expects the content under that name.
    async fn commit_if_open(&self, file: Option<Arc<SharedFile>>) -> Result<(), Error> {
        match file {
            Some(file) if file.is_changed.load(SeqCst) => self.outbox.commit(&file).await,
            _ => Ok(()),
        }
    }

    pub(super) async fn rename(
        &self,
        from: (Ino, Name),
        to: (Ino, Name),
        replace: bool,
    ) -> Result<(), Error> {
        self.commit_if_open(self.open_file(from.0, &from.1).await).await?;
        self.commit(FileOp::Rename { from, to, replace }).await
    }

    pub(super) async fn link(&self, ino: Ino, parent: Ino, name: Name) -> Result<(Described, Stat), Error> {
        self.commit_if_open(self.files.get(ino)).await?;
        self.run(Operation::Link { ino, parent, name }).await?;
        let linked = match self.client.describe(ino, Source::Replica).await {
            Err(Error::Stale) => locked(&self.inodes).last_seen(ino).ok_or(Error::NotFound)?,
            described => described?,
        };
        Ok((linked.clone(), self.with_local_changes(linked).await))
    }

    /// A directory that has been removed is empty.
    pub(super) async fn list(&self, ino: Ino) -> Result<Listing, Error> {
        let parent = self.stat(ino).await?.inode.parent;
        let mut reserved: HashMap<Name, Ino> = locked(&self.files.reserved)
            .iter()
            .filter(|((directory, _), _)| *directory == ino)
            .map(|((_, name), file)| (name.clone(), *file))
            .collect();
        let mut entries =
            vec![(Name::from("."), ino, Kind::Directory), (Name::from(".."), parent, Kind::Directory)];
        let mut after = Some(Name::new());
        while let Some(name) = after {
            let page: Listing = match self.client.ask(Query::List(ino, name)).await {
                Err(Error::Stale) => break,
                page => page?,
            };
            after = page.get(PAGE - 1).map(|(name, ..)| name.clone());
            entries.extend(page);
        }
        for (name, ..) in &entries {
            reserved.remove(name);
        }
        entries.extend(reserved.into_iter().map(|(name, file)| (name, file, Kind::File)));
        Ok(entries)
    }
}
