//! What a run needs from a cluster's volumes.

use super::upkeep::MapVolume;
use crate::plan::of_entry;
use anyhow::Result;
use async_trait::async_trait;
use futures::stream::LocalBoxStream;
use gaggle_base::listing::Entry;
use gaggle_client_base::volume::{Local, Progress, below, printable};
use std::collections::BTreeSet;
use std::fmt;
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// A path in a shared volume or a claim.
#[derive(Clone)]
pub(crate) struct Location {
    pub volume: String,
    pub path: PathBuf,
}

/// Local files, and the place that they are copied to.
pub(crate) type Tree = (Location, Vec<Local>);

/// What is to be uploaded. A store may defer new `inputs`, since pods can wait for them.
pub(crate) struct Trees {
    pub inputs: Vec<Tree>,
    pub others: Vec<Tree>,
}

/// Holds deferred uploads back while room is short.
#[async_trait(?Send)]
pub(crate) trait Gate {
    /// Returns once the input of this index may be sent. The indexes come in order.
    async fn pass(&self, input: usize);

    /// Tries to make room for a file that was refused. Returns whether it is worth sending again.
    async fn relieve(&self, bytes: u64) -> bool;
}

/// Uploads that a store has left for later: the index among the `inputs` that each is part of, in order, and a stream that
/// yields the position of each in that list once it is sent.
pub(crate) type Deferred<'a> = (Vec<usize>, LocalBoxStream<'a, Result<usize>>);

/// The limit of a volume and what it holds, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Room {
    pub capacity: u64,
    /// `None` if the volume has yet to be created.
    pub used: Option<u64>,
}

#[async_trait(?Send)]
pub(crate) trait Store {
    /// Must come once, before other volumes than the run's own are read.
    async fn mount(&self, _volumes: BTreeSet<&str>) -> Result<()> {
        Ok(())
    }

    async fn is_writable(&self) -> Result<bool>;

    /// Returns once too few nodes are left for a write. An election does not count.
    async fn majority_lost(&self) {
        std::future::pending().await
    }

    /// Whether a download is worth repeating, because it failed in an outage that is over now. The other methods repeat
    /// themselves.
    async fn has_recovered_from(&self, _: &anyhow::Error) -> bool {
        false
    }

    /// Of the run's volume, also if it has yet to be created. `None` if the store knows no limit, or if these bytes are few
    /// beside it.
    async fn room_for(&self, _bytes: u64) -> Result<Option<Room>> {
        Ok(None)
    }

    /// Set if files may be removed from the run's volume while it works.
    fn map_volume(&self) -> Option<MapVolume<'_>> {
        None
    }

    /// Notes who has submitted a Workflow of this recipe.
    async fn record_run(&self, _name: &str, _recipe: &str) -> Result<()> {
        Ok(())
    }

    /// Whether `--in-place` is possible.
    fn can_serve(&self) -> bool {
        false
    }

    /// The entry at this path, then those up to `depth` levels below it, parents first. Empty if the path does not
    /// exist. Hashes and link targets may be missing until [`Self::complete`].
    async fn list(&self, at: &Location, depth: u32) -> Result<Vec<Entry>>;

    /// As [`Self::list`] to any depth, for these names in the directory. It may return others too.
    async fn list_named(&self, at: &Location, _names: &[&str]) -> Result<Vec<Entry>> {
        self.list(at, u32::MAX).await
    }

    /// The paths of the files, at or below these names in the directory, that only nodes have which are off.
    async fn unreadable(&self, _at: &Location, _names: &[&str]) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Adds hashes and link targets to entries that were listed at this path.
    async fn complete(&self, _at: &Location, _entries: &mut [Entry]) -> Result<()> {
        Ok(())
    }

    /// For each entry that was listed at this path, a hash that changes when its content does.
    async fn versions(&self, _at: &Location, entries: &[Entry]) -> Result<Vec<String>> {
        Ok(entries.iter().map(of_entry).collect())
    }

    async fn read(&self, at: &Location, part: Option<Range<u64>>) -> Result<Vec<u8>>;

    /// `entry` is this file's, and is complete.
    async fn download(&self, at: &Location, entry: &Entry, to: &mut dyn Write) -> Result<()>;

    /// Replaces the file in one step. It may evict cached files, and wait for room.
    async fn write(&self, at: &Location, content: Vec<u8>) -> Result<()>;

    /// As [`Self::write`], but fails at once if there is no room.
    async fn try_write(&self, at: &Location, content: Vec<u8>) -> Result<()> {
        self.write(at, content).await
    }

    /// Replaces the file by a symbolic link.
    async fn link(&self, at: &Location, target: &[u8]) -> Result<()>;

    /// Removes whatever is at this path.
    async fn remove(&self, at: &Location) -> Result<()>;

    /// Copies the files that are not there yet.
    async fn upload<'s>(
        &'s self,
        trees: Trees,
        progress: Rc<Progress>,
        gate: Rc<dyn Gate + 's>,
    ) -> Result<Deferred<'s>>;
}

impl Location {
    pub(crate) fn root(volume: &str) -> Self {
        Self { volume: volume.into(), path: PathBuf::new() }
    }

    pub(crate) fn join(&self, relative: impl AsRef<Path>) -> Self {
        Self { volume: self.volume.clone(), path: below(&self.path, relative.as_ref()) }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.volume, printable(&self.path))
    }
}
