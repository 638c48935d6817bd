//! An open file: what has changed since it was loaded, and the operation that commits it.

use super::client::Client;
use super::content::Content;
use super::protocol::{Described, Notice, Source};
use crate::packs::SMALL_BYTES;
use crate::ranges::Ranges;
use crate::storage::now_ns;
use gaggle_sched::storage::{
    Attributes, Error, FileOp, Hash, INLINE_BYTES, Ino, Inode, Kind, MAX_FILE_BYTES, Operation, PIECE_BYTES,
    fingerprint, pieces_of,
};
use serde_bytes::ByteBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// `fstat` on an unchanged open file shows other pods' writes after this long, which `tail -f` needs.
const RELOAD_AFTER: Duration = Duration::from_secs(1);

/// What `stat` shows.
pub(super) struct Stat {
    pub inode: Inode,
    pub size: u64,
    pub links: u32,
}

impl From<Described> for Stat {
    fn from(Described { inode, links }: Described) -> Self {
        Self { size: inode.size(), inode, links }
    }
}

pub(super) enum Position {
    At(u64),
    /// The end as it is at the commit, wherever other pods have moved it.
    End,
}

#[derive(PartialEq)]
enum Change {
    None,
    /// From this offset on.
    Appended(u64),
    Rewritten,
    /// Written data has been lost. Nothing more is committed.
    Failed(Error),
}

/// What must be done again if another pod commits first.
#[derive(Default)]
struct Edits {
    written: Ranges,
    /// The least size to which the file was truncated.
    truncated: Option<u64>,
    /// The size to which it was last set.
    resized: u64,
    /// Some were whole pages of a memory mapping.
    is_mapped: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Loaded {
    Never,
    At(Instant),
    /// An append has been committed, at an offset that only the leader knows.
    Outdated,
}

#[derive(Clone, Copy, PartialEq)]
enum Life {
    /// Its creation may still be in the outbox.
    New,
    Committed,
    /// It has no name any more, so its data stays local.
    Unlinked,
}

pub(super) struct OpenFile {
    client: Arc<Client>,
    /// As loaded or last committed, without its extents.
    committed: Stat,
    /// The fingerprint of those extents.
    base: u64,
    loaded: Loaded,
    life: Life,
    content: Content,
    change: Change,
    edits: Edits,
    /// To be committed with the content.
    attributes: Attributes,
    /// The size up to which the volume was seen to have room.
    allowed: u64,
    /// Content from another pod has been loaded, so the kernel's cached pages may be outdated.
    has_foreign_content: bool,
}

impl OpenFile {
    pub(crate) fn unloaded(client: Arc<Client>, ino: Ino) -> Self {
        Self {
            content: Content::new(client.clone(), ino, Vec::new()),
            client,
            committed: Stat { inode: Inode::new(ino, Kind::File, 0, 0), size: 0, links: 1 },
            base: fingerprint(&[]),
            loaded: Loaded::Never,
            life: Life::Committed,
            change: Change::None,
            edits: Edits::default(),
            attributes: Attributes::default(),
            allowed: 0,
            has_foreign_content: false,
        }
    }

    pub(crate) fn load_new(&mut self, inode: Inode) {
        self.load(Described { inode, links: 1 });
        self.life = Life::New;
    }

    /// Opens a file that has been removed since it was looked up.
    pub(crate) fn load_removed(&mut self, last_seen: Described) {
        if self.loaded == Loaded::Never {
            self.load(last_seen);
        }
        self.set_links(0);
    }

    fn load(&mut self, Described { mut inode, links }: Described) {
        let extents = std::mem::take(&mut inode.extents);
        let base = fingerprint(&extents);
        if base != self.base || self.loaded == Loaded::Outdated {
            self.has_foreign_content |= self.loaded != Loaded::Never;
            self.content = Content::new(self.client.clone(), inode.ino, extents);
            self.edits = Edits::default();
            self.allowed = 0;
        }
        self.committed = Stat { inode, size: self.content.size(), links };
        self.base = base;
        self.loaded = Loaded::At(Instant::now());
        self.life = Life::Committed;
    }

    pub(crate) fn set_links(&mut self, links: u32) {
        self.committed.links = links;
        if links == 0 {
            self.life = Life::Unlinked;
        }
    }

    pub(crate) fn take_foreign_content(&mut self) -> bool {
        std::mem::take(&mut self.has_foreign_content)
    }

    pub(crate) fn has_changed_content(&self) -> bool {
        self.change != Change::None
    }

    pub(super) fn is_new(&self) -> bool {
        self.life == Life::New
    }

    /// The content of a new file that will be one small piece.
    pub(crate) async fn new_small_content(&mut self) -> Result<Option<ByteBuf>, Error> {
        let size = self.content.size();
        match self.is_new() && (INLINE_BYTES as u64 + 1..=SMALL_BYTES as u64).contains(&size) {
            true => Ok(Some(self.content.read(0, size as u32).await?.into())),
            false => Ok(None),
        }
    }

    /// Loads the newest committed state, unless the content has local changes. Pending attributes are kept.
    pub(super) async fn reload(&mut self, source: Source) -> Result<(), Error> {
        if self.has_changed_content() || self.life == Life::Unlinked {
            return Ok(());
        }
        match self.client.describe(self.committed.inode.ino, source).await {
            Err(Error::Stale) if self.life == Life::New => self.loaded = Loaded::At(Instant::now()),
            described => self.load(described?),
        }
        Ok(())
    }

    /// As [`OpenFile::reload`], for a file that stays usable when it has been removed.
    pub(crate) async fn refresh(&mut self, source: Source) -> Result<(), Error> {
        match self.reload(source).await {
            Err(Error::Stale) if self.loaded != Loaded::Never => self.set_links(0),
            reloaded => reloaded?,
        }
        Ok(())
    }

    async fn refresh_if_outdated(&mut self) -> Result<(), Error> {
        if self.loaded == Loaded::Outdated { self.refresh(Source::Replica).await } else { Ok(()) }
    }

    pub(super) async fn stat(&mut self) -> Result<Stat, Error> {
        match self.loaded {
            Loaded::At(at) if at.elapsed() < RELOAD_AFTER => {}
            Loaded::Outdated => self.refresh(Source::Replica).await?,
            _ => self.refresh(Source::Leader).await?,
        }
        let mut inode = self.committed.inode.clone();
        self.attributes.apply_to(&mut inode);
        Ok(Stat { inode, size: self.content.size(), links: self.committed.links })
    }

    pub(super) async fn read(&mut self, offset: u64, size: u32) -> Result<Vec<u8>, Error> {
        self.refresh_if_outdated().await?;
        let bytes = self.content.read(offset, size).await?;
        self.content.read_ahead(offset..offset + bytes.len() as u64);
        Ok(bytes)
    }

    pub(super) async fn write(&mut self, position: Position, bytes: &[u8]) -> Result<(), Error> {
        self.check_writable().await?;
        let offset = if let Position::At(offset) = position { offset } else { self.content.size() };
        let end = offset.saturating_add(bytes.len() as u64);
        let size = self.content.size().max(end);
        if size > self.allowed || self.content.is_stored_at(offset) {
            self.reserve(size).await?;
        }
        match (position, &self.change) {
            (Position::End, Change::None) => {
                self.content.start_segment();
                self.change = Change::Appended(offset);
            }
            (Position::End, _) => {}
            (Position::At(_), _) => self.change = Change::Rewritten,
        }
        self.edits.written.insert(offset..end);
        self.attributes.mtime_ns = Some(now_ns());
        for index in self.content.write(offset, bytes).await.map_err(|error| self.fail(error))? {
            if self.life != Life::Unlinked {
                self.content.store(index).await.map_err(|error| self.fail(error))?;
            }
        }
        Ok(())
    }

    pub(crate) fn note_mapping(&mut self) {
        self.edits.is_mapped = true;
    }

    pub(super) async fn resize(&mut self, size: u64) -> Result<(), Error> {
        self.check_writable().await?;
        if size > self.content.size() {
            self.reserve(size).await?;
        } else if size < self.content.size() || size == 0 {
            self.edits.truncated = Some(self.edits.truncated.map_or(size, |earlier| earlier.min(size)));
            self.edits.written.truncate(size);
        }
        self.edits.resized = size;
        self.change = Change::Rewritten;
        self.attributes.mtime_ns = Some(now_ns());
        self.content.resize(size).await.map_err(|error| self.fail(error))
    }

    /// Makes the file at least this large.
    pub(super) async fn extend(&mut self, size: u64) -> Result<(), Error> {
        self.check_writable().await?;
        if size > self.content.size() { self.resize(size).await } else { Ok(()) }
    }

    /// For a file opened with `O_TRUNC`: whatever is written replaces the whole content.
    pub(crate) fn note_truncation(&mut self) {
        self.edits.truncated = Some(0);
    }

    /// Checks for room before the write, so that the writer gets ENOSPC there and not only from `close`.
    async fn reserve(&mut self, size: u64) -> Result<(), Error> {
        if size > MAX_FILE_BYTES {
            return Err(Error::TooLarge);
        }
        let free = self.client.room(size.saturating_sub(self.committed.size)).await?;
        self.allowed = (self.committed.size + free).min(size + u64::from(PIECE_BYTES)).min(MAX_FILE_BYTES);
        Ok(())
    }

    pub(crate) fn set_attributes(&mut self, attributes: Attributes) -> Result<(), Error> {
        self.check_intact()?;
        self.client.check_unblocked()?;
        self.attributes = attributes.over(&self.attributes);
        Ok(())
    }

    /// The operation that commits the changes, if there are any. See [`Content::seal`] for `pack`.
    pub(super) async fn prepare(&mut self, pack: &mut Vec<ByteBuf>) -> Result<Option<Operation>, Error> {
        let ino = self.committed.inode.ino;
        let attributes = self.attributes.clone();
        Ok(Some(match self.change {
            Change::Failed(ref error) => return Err(error.clone()),
            _ if self.life == Life::Unlinked => return Ok(None),
            Change::None if attributes == Attributes::default() => return Ok(None),
            Change::None => Operation::File(FileOp::SetAttributes { ino, attributes }),
            Change::Appended(offset) => Operation::File(FileOp::Append {
                ino,
                extents: self.content.seal(offset, pack).await?,
                attributes,
            }),
            Change::Rewritten => {
                self.content.arrange(&self.edits.written, self.committed.size).await?;
                Operation::Replace {
                    ino,
                    base: self.base,
                    extents: self.content.seal(0, pack).await?,
                    attributes,
                }
            }
        }))
    }

    /// The pieces of the operation that no record names yet.
    pub(crate) fn new_pieces(&self, operation: &Operation) -> Vec<Hash> {
        pieces_of(operation.extents())
            .map(|(hash, _)| hash)
            .filter(|hash| self.content.new.contains(hash))
            .collect()
    }

    /// The prepared operation has been committed.
    pub(super) fn finish(&mut self, operation: &Operation) {
        match operation {
            Operation::Replace { extents, .. } => self.base = fingerprint(extents),
            Operation::File(FileOp::Append { .. }) => self.loaded = Loaded::Outdated,
            _ => {}
        }
        std::mem::take(&mut self.attributes).apply_to(&mut self.committed.inode);
        self.committed.size = self.content.size();
        self.content.new.clear();
        self.content.note_pieces();
        self.change = Change::None;
        self.edits = Edits::default();
        self.life = Life::Committed;
        self.allowed = 0;
    }

    /// Another pod has committed first: makes the local changes again, on its version.
    pub(crate) async fn rebase(&mut self) -> Result<(), Error> {
        let ino = self.committed.inode.ino;
        let newest = self.client.describe(ino, Source::Replica).await?.inode;
        let base = fingerprint(&newest.extents);
        let mut merged = Content::new(self.client.clone(), ino, newest.extents);
        let size = merged.size();
        let written: Vec<_> = self.edits.written.within(0..u64::MAX).collect();
        if self.edits.truncated.is_some() && self.committed.size == 0 {
            // Truncating an empty file removed nothing. Unless both wrote the same part, each wrote its own.
            let mut overlaps = false;
            for range in &written {
                overlaps = overlaps || !merged.is_blank(range.start..range.end.min(size)).await?;
            }
            self.edits.truncated = self.edits.truncated.filter(|_| overlaps);
        }
        if let Some(truncated) = self.edits.truncated.filter(|truncated| *truncated < size) {
            merged.resize(truncated).await?;
            self.client.notify(Notice::Overwritten(ino));
        }
        if self.edits.is_mapped {
            self.client.notify(Notice::MappedTwice(ino));
        }
        merged.resize(merged.size().max(self.edits.resized)).await?;
        for range in written.into_iter().rev() {
            merged.copy_from(&mut self.content, range).await?;
        }
        merged.new.extend(self.content.new.iter().copied());
        self.content = merged;
        self.base = base;
        self.committed.size = size;
        self.has_foreign_content = true;
        Ok(())
    }

    async fn check_writable(&mut self) -> Result<(), Error> {
        self.check_intact()?;
        self.client.check_unblocked()?;
        self.refresh_if_outdated().await
    }

    pub(crate) fn check_intact(&self) -> Result<(), Error> {
        if let Change::Failed(error) = &self.change { Err(error.clone()) } else { Ok(()) }
    }

    pub(super) fn fail(&mut self, error: Error) -> Error {
        self.change = Change::Failed(error.clone());
        self.client.fail(error)
    }
}
