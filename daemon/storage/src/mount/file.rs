//! An open file: what has changed since it was loaded, and how that is committed. All its handles share this state.

use super::client::Client;
use super::content::Content;
use super::protocol::Query;
use crate::storage::now_ns;
use gaggle_sched::storage::{
    Attributes, Error, FileOp, Ino, Inode, Kind, MAX_FILE_BYTES, PIECE_BYTES, pieces_of,
};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// `fstat` on an unchanged open file shows other pods' writes after this long, which `tail -f` needs.
const RELOAD_AFTER: Duration = Duration::from_secs(1);

/// An inode's attributes and size.
pub struct Stat {
    pub inode: Inode,
    pub size: u64,
}

impl From<Inode> for Stat {
    fn from(inode: Inode) -> Self {
        Self { size: inode.size(), inode }
    }
}

pub enum Position {
    At(u64),
    /// The end as it is at the commit, wherever other pods have moved it.
    End,
}

#[derive(PartialEq)]
enum Change {
    None,
    /// From this segment on.
    Appended(usize),
    Rewritten,
    /// Written data has been lost. Nothing more is committed.
    Failed(Error),
}

pub struct OpenFile {
    client: Arc<Client>,
    /// As loaded, without its extents.
    committed: Stat,
    loaded: Option<Instant>,
    pub content: Content,
    change: Change,
    /// To be committed with the content.
    attributes: Attributes,
    /// The size up to which the volume was seen to have room.
    allowed: u64,
    /// It has no name any more, so its data stays local.
    pub unlinked: bool,
}

impl OpenFile {
    pub fn unloaded(client: Arc<Client>, ino: Ino) -> Self {
        Self {
            content: Content::new(client.clone(), Vec::new()),
            client,
            committed: Inode::new(ino, Kind::File, 0, 0).into(),
            loaded: None,
            change: Change::None,
            attributes: Attributes::default(),
            allowed: 0,
            unlinked: false,
        }
    }

    pub fn load(&mut self, mut inode: Inode) {
        let content = Content::new(self.client.clone(), std::mem::take(&mut inode.extents));
        let empty = Self::unloaded(self.client.clone(), inode.ino);
        *self = Self {
            committed: Stat { size: content.size(), inode },
            content,
            loaded: Some(Instant::now()),
            ..empty
        };
    }

    fn is_local(&self) -> bool {
        self.change != Change::None || self.unlinked
    }

    /// Loads the newest committed state, unless there are local changes.
    pub async fn reload(&mut self) -> Result<(), Error> {
        if !self.is_local() {
            let inode: Inode = self.client.ask(Query::Open(self.committed.inode.ino)).await?;
            if self.loaded.replace(Instant::now()).is_none() || inode.version != self.committed.inode.version
            {
                self.load(inode);
            }
        }
        Ok(())
    }

    pub async fn stat(&mut self) -> Result<Stat, Error> {
        if self.loaded.is_none_or(|at| at.elapsed() > RELOAD_AFTER) {
            match self.reload().await {
                Err(Error::Stale) if self.loaded.is_some() => self.loaded = Some(Instant::now()),
                reloaded => reloaded?,
            }
        }
        let mut inode = self.committed.inode.clone();
        self.attributes.apply_to(&mut inode);
        Ok(Stat { inode, size: self.content.size() })
    }

    pub async fn write(&mut self, position: Position, bytes: &[u8]) -> Result<(), Error> {
        self.check_intact()?;
        let offset = if let Position::At(offset) = position { offset } else { self.content.size() };
        let size = self.content.size().max(offset.saturating_add(bytes.len() as u64));
        if size > self.allowed || self.content.is_stored_at(offset) {
            self.reserve(size).await?;
        }
        match (position, &self.change) {
            (Position::End, Change::None) => self.change = Change::Appended(self.content.start_segment()),
            (Position::End, _) => {}
            (Position::At(_), _) => self.change = Change::Rewritten,
        }
        self.attributes.mtime_ns = Some(now_ns());
        for index in self.content.write(offset, bytes).await.map_err(|error| self.fail(error))? {
            if !self.unlinked {
                self.content.store(index).await.map_err(|error| self.fail(error))?;
            }
        }
        Ok(())
    }

    pub async fn resize(&mut self, size: u64) -> Result<(), Error> {
        self.check_intact()?;
        if size > self.content.size() {
            self.reserve(size).await?;
        }
        (self.change, self.attributes.mtime_ns) = (Change::Rewritten, Some(now_ns()));
        self.content.resize(size).await.map_err(|error| self.fail(error))
    }

    /// Checks for room before the write, so that the writer gets ENOSPC there and not only from `close`.
    async fn reserve(&mut self, size: u64) -> Result<(), Error> {
        if size > MAX_FILE_BYTES {
            return Err(Error::TooLarge);
        }
        let free: u64 = self.client.ask(Query::Room(size.saturating_sub(self.committed.size))).await?;
        self.allowed = (self.committed.size + free).min(size + u64::from(PIECE_BYTES)).min(MAX_FILE_BYTES);
        Ok(())
    }

    pub async fn set_attributes(&mut self, attributes: Attributes) -> Result<(), Error> {
        if !self.is_local() {
            let op = FileOp::SetAttributes { ino: self.committed.inode.ino, attributes: attributes.clone() };
            self.send(op).await?;
        }
        if self.is_local() {
            self.attributes = attributes.over(&self.attributes);
        }
        Ok(())
    }

    pub async fn commit(&mut self) -> Result<(), Error> {
        self.check_intact()?;
        let (ino, attributes) = (self.committed.inode.ino, self.attributes.clone());
        let committed = async {
            let op = match self.change {
                _ if self.unlinked => return Ok(()),
                Change::None | Change::Failed(_) => return Ok(()),
                Change::Appended(first) => {
                    FileOp::Append { ino, extents: self.content.store_from(first).await?, attributes }
                }
                Change::Rewritten => {
                    FileOp::SetContent { ino, extents: self.content.store_from(0).await?, attributes }
                }
            };
            self.send(op).await
        };
        committed.await.map_err(|error| self.fail(error))
    }

    async fn send(&mut self, op: FileOp) -> Result<(), Error> {
        let new = pieces_of(op.extents())
            .map(|(hash, _)| hash)
            .filter(|hash| self.content.new.contains(hash))
            .collect();
        match self.client.commit(op, new).await {
            Ok(Some(inode)) => self.load(inode),
            // Another pod has removed or replaced it. As on a local disk, the writer does not notice.
            Ok(None) | Err(Error::Stale) => self.unlinked = true,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn check_intact(&self) -> Result<(), Error> {
        if let Change::Failed(error) = &self.change { Err(error.clone()) } else { Ok(()) }
    }

    fn fail(&mut self, error: Error) -> Error {
        self.change = Change::Failed(error.clone());
        self.client.fail(error)
    }
}
