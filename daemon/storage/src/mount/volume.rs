//! One mounted volume: its open files and the operations on names.

use super::client::Client;
use super::file::{OpenFile, Stat};
use super::protocol::{PAGE, Query};
use crate::storage::locked;
use gaggle_sched::storage::{Attributes, Error, FileOp, Ino, Inode, Kind, Name};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;

/// The kernel releases handles after their process has ended. One that is still open after this time belongs to a
/// program on the host.
const RELEASED_WITHIN: Duration = Duration::from_secs(10);

type Shared = Arc<tokio::sync::Mutex<OpenFile>>;
pub type Listing = Vec<(Name, Ino, Kind)>;

pub struct Volume {
    pub client: Arc<Client>,
    /// With their numbers of handles.
    files: Mutex<HashMap<Ino, (usize, Shared)>>,
}

impl Volume {
    pub fn start(client: Client, commit_every: Duration) -> Arc<Self> {
        let volume = Arc::new(Self { client: Arc::new(client), files: Mutex::default() });
        let weak = Arc::downgrade(&volume);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(commit_every).await;
                let Some(volume) = weak.upgrade() else { return };
                volume.commit_all().await;
            }
        });
        volume
    }

    async fn commit_all(&self) {
        let files: Vec<Shared> = locked(&self.files).values().map(|(_, file)| file.clone()).collect();
        for file in files {
            // A failure stays with the file for its next call, and with the client for the drain.
            let _ = file.lock().await.commit().await;
        }
    }

    /// Called when the pod's containers have ended.
    pub async fn drain(&self) -> Result<(), Error> {
        let since = Instant::now();
        while !locked(&self.files).is_empty() && since.elapsed() < RELEASED_WITHIN {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.commit_all().await;
        self.client.confirm().await
    }

    /// Locks a file if it is open.
    pub async fn file(&self, ino: Ino) -> Result<OwnedMutexGuard<OpenFile>, Error> {
        let file = locked(&self.files).get(&ino).ok_or(Error::Stale)?.1.clone();
        Ok(file.lock_owned().await)
    }

    fn add_handle(&self, ino: Ino) -> Shared {
        let mut files = locked(&self.files);
        let unloaded = || (0, Arc::new(OpenFile::unloaded(self.client.clone(), ino).into()));
        let (handles, file) = files.entry(ino).or_insert_with(unloaded);
        *handles += 1;
        file.clone()
    }

    pub fn remove_handle(&self, ino: Ino) {
        let mut files = locked(&self.files);
        match files.get_mut(&ino) {
            Some((handles @ 2.., _)) => *handles -= 1,
            _ => drop(files.remove(&ino)),
        }
    }

    pub async fn open(&self, ino: Ino) -> Result<Stat, Error> {
        let mut file = self.add_handle(ino).lock_owned().await;
        let opened = async {
            file.reload().await?;
            file.stat().await
        };
        opened.await.inspect_err(|_| self.remove_handle(ino))
    }

    pub async fn create_and_open(&self, parent: Ino, name: Name, inode: Inode) -> Result<Stat, Error> {
        let ino = inode.ino;
        let mut file = self.add_handle(ino).lock_owned().await;
        let inode = self.create(parent, name, inode).await.inspect_err(|_| self.remove_handle(ino))?;
        file.load(inode.clone());
        Ok(inode.into())
    }

    pub async fn create(&self, parent: Ino, name: Name, inode: Inode) -> Result<Inode, Error> {
        let created =
            self.client.commit(FileOp::Create { parent, name, inode: inode.clone() }, Vec::new()).await?;
        Ok(created.unwrap_or(inode))
    }

    pub async fn lookup(&self, parent: Ino, name: Name) -> Result<Stat, Error> {
        let inode: Inode = self.client.ask(Query::Lookup(parent, name)).await?;
        match self.file(inode.ino).await {
            Ok(mut file) => file.stat().await,
            Err(_) => Ok(inode.into()),
        }
    }

    pub async fn stat(&self, ino: Ino) -> Result<Stat, Error> {
        match self.file(ino).await {
            Ok(mut file) => file.stat().await,
            Err(_) => self.client.ask::<Inode>(Query::Stat(ino)).await.map(Stat::from),
        }
    }

    /// A new `size` needs the file to be open.
    pub async fn change(&self, ino: Ino, size: Option<u64>, attributes: Attributes) -> Result<Stat, Error> {
        let Ok(mut file) = self.file(ino).await else {
            let changed = self.client.commit(FileOp::SetAttributes { ino, attributes }, Vec::new()).await?;
            return changed.map(Stat::from).ok_or(Error::Stale);
        };
        if let Some(size) = size {
            file.resize(size).await?;
        }
        file.set_attributes(attributes).await?;
        file.stat().await
    }

    /// A change of size without a handle that would commit it when it is closed.
    pub async fn truncate(&self, ino: Ino, size: u64, attributes: Attributes) -> Result<Stat, Error> {
        self.open(ino).await?;
        let changed = self.change(ino, Some(size), attributes).await;
        let committed = self.commit(ino).await;
        self.remove_handle(ino);
        committed.and(changed)
    }

    pub async fn commit(&self, ino: Ino) -> Result<(), Error> {
        self.file(ino).await?.commit().await
    }

    /// The inode of this name, if it is open here.
    async fn open_ino(&self, (parent, name): &(Ino, Name)) -> Option<Ino> {
        if locked(&self.files).is_empty() {
            return None;
        }
        let inode: Inode = self.client.ask(Query::Lookup(*parent, name.clone())).await.ok()?;
        locked(&self.files).contains_key(&inode.ino).then_some(inode.ino)
    }

    pub async fn unlink(&self, entry: (Ino, Name)) -> Result<(), Error> {
        let open = self.open_ino(&entry).await;
        self.client
            .commit(FileOp::Remove { parent: entry.0, name: entry.1, directory: false }, Vec::new())
            .await?;
        if let Some(ino) = open
            && self.client.ask::<Inode>(Query::Stat(ino)).await == Err(Error::Stale)
            && let Ok(mut file) = self.file(ino).await
        {
            file.unlinked = true;
        }
        Ok(())
    }

    pub async fn rename(&self, from: (Ino, Name), to: (Ino, Name), replace: bool) -> Result<(), Error> {
        // A program that renames before it closes expects the content under the new name.
        if let Some(ino) = self.open_ino(&from).await
            && let Ok(mut file) = self.file(ino).await
        {
            file.commit().await?;
        }
        self.client.commit(FileOp::Rename { from, to, replace }, Vec::new()).await.map(drop)
    }

    pub async fn list(&self, ino: Ino) -> Result<Listing, Error> {
        let parent = self.stat(ino).await?.inode.parent;
        let mut entries =
            vec![(Name::from("."), ino, Kind::Directory), (Name::from(".."), parent, Kind::Directory)];
        let mut after = Some(Name::new());
        while let Some(name) = after {
            let page: Listing = self.client.ask(Query::List(ino, name)).await?;
            after = page.get(PAGE - 1).map(|(name, ..)| name.clone());
            entries.extend(page);
        }
        Ok(entries)
    }
}
